/*
 * wal_check.c
 *		Verifies a stream of WAL, in pieces of any size.
 *
 * PostgreSQL's own reader needs whole records, and reads them from the files. This one sees each byte once, as it is sent. It
 * rejects only what replay would reject too, because a false alarm would stop replication.
 */
#include "postgres.h"

#include <fcntl.h>
#include <unistd.h>

#include "access/xlog.h"
#if PG_VERSION_NUM >= 150000
#include "access/xlogrecovery.h"
#endif
#include "catalog/pg_control.h"
#include "storage/fd.h"
#include "utils/memutils.h"

#include "wal/wal_check.h"

/* Only validates page headers. */
static XLogReaderState *reader = NULL;

/* The timeline that this server writes or replays. */
TimeLineID
pg_replica_current_timeline(void)
{
	TimeLineID	timeline;

	if (RecoveryInProgress())
	{
		(void) GetXLogReplayRecPtr(&timeline);
		return timeline;
	}
#if PG_VERSION_NUM >= 150000
	return GetWALInsertionTimeLine();
#else
	return ThisTimeLineID;
#endif
}

static uint32
page_header_size(XLogRecPtr position)
{
	return XLogSegmentOffset(position, wal_segment_size) < XLOG_BLCKSZ ? SizeOfXLogLongPHD : SizeOfXLogShortPHD;
}

static uint32
continued_bytes(XLogPageHeader page)
{
	return (page->xlp_info & XLP_FIRST_IS_CONTRECORD) ? page->xlp_rem_len : 0;
}

static uint32
bytes_left(const WalCheck *check)
{
	return check->done == 0 ? 0 : check->record.xl_tot_len - check->done;
}

/* Resumes the checks at the next segment boundary, which may be the current position. */
static void
skip_rest_of_segment(WalCheck *check)
{
	check->skip_until = TYPEALIGN64(wal_segment_size, check->next);
	check->previous = InvalidXLogRecPtr;
	check->is_in_step = false;
}

/*
 * Reads the beginning of the record that continues on the stream's first page from the previous segment, so that its checksum
 * can be verified. Returns false if that beginning is gone or does not fit.
 */
static bool
read_beginning(WalCheck *check, XLogRecPtr start)
{
	XLogRecPtr	limit = start - Min(wal_segment_size, LONGEST_HELD_RECORD);
	XLogRecPtr	at = start;
	PGAlignedXLogBlock block;
	XLogPageHeader page = (XLogPageHeader) block.data;
	WalCheck	earlier;
	char		path[MAXPGPATH];
	bool		ok;
	int			fd;

	XLogFilePath(path, check->page.std.xlp_tli, start / wal_segment_size - 1, wal_segment_size);
	fd = OpenTransientFile(path, O_RDONLY | PG_BINARY);
	if (fd < 0)
		return false;
	do
	{
		at -= XLOG_BLCKSZ;
		ok = at >= limit && pread(fd, page, XLOG_BLCKSZ, XLogSegmentOffset(at, wal_segment_size)) == XLOG_BLCKSZ;
	} while (ok && continued_bytes(page) >= XLOG_BLCKSZ - page_header_size(at));

	/* With `verified` behind the first page, this does not look further back itself. */
	earlier = (WalCheck)
	{
		.next = at
	};
	for (; ok && at < start; at += XLOG_BLCKSZ)
		ok = pread(fd, page, XLOG_BLCKSZ, XLogSegmentOffset(at, wal_segment_size)) == XLOG_BLCKSZ &&
			pg_replica_check_wal(&earlier, block.data, XLOG_BLCKSZ) == NULL;
	CloseTransientFile(fd);
	if (!ok || XLogRecPtrIsInvalid(earlier.begin) || bytes_left(&earlier) != check->page.std.xlp_rem_len)
		return false;
	check->previous = earlier.previous;
	check->begin = earlier.begin;
	check->done = earlier.done;
	check->record = earlier.record;
	check->crc = earlier.crc;
	return true;
}

/*
 * Passes over the last `left` bytes of a record whose beginning is unknown. If they could be the end of a bare header, they
 * are read as such, because a segment switch can straddle two segments.
 */
static void
begin_inside_record(WalCheck *check, uint32 left)
{
	check->begin = InvalidXLogRecPtr;
	check->done = left < SizeOfXLogRecord ? SizeOfXLogRecord - left : SizeOfXLogRecord;
	check->record = (XLogRecord)
	{
		.xl_tot_len = check->done + left
	};
}

static const char *
check_page_header(WalCheck *check, XLogRecPtr address)
{
	XLogPageHeader page = &check->page.std;
	TimeLineID	earlier_timeline = reader->latestPageTLI;

	if (XLogPageHeaderSize(page) != page_header_size(address) || !XLogReaderValidatePageHeader(reader, address, (char *) page) ||
		(page->xlp_tli != earlier_timeline && page->xlp_tli > pg_replica_current_timeline()))
		return "A page header is invalid.";
	/* After a crash, PostgreSQL writes new records in place of the missing rest of an unfinished one. */
	if (page->xlp_info & XLP_FIRST_IS_OVERWRITE_CONTRECORD)
		check->done = 0;
	else if (!check->is_in_step && continued_bytes(page) > 0 && !(check->verified == address && read_beginning(check, address)))
		begin_inside_record(check, continued_bytes(page));
	check->is_in_step = true;
	return continued_bytes(page) == bytes_left(check) ? NULL : "A page does not continue the one before it.";
}

static const char *
end_record(WalCheck *check)
{
	XLogRecord *record = &check->record;

	/* Without a checksum, it counts as verified only with the next record, which a run of zeros would also reach. */
	if (!XLogRecPtrIsInvalid(check->begin))
	{
		COMP_CRC32C(check->crc, record, offsetof(XLogRecord, xl_crc));
		FIN_CRC32C(check->crc);
		if (!EQ_CRC32C(check->crc, record->xl_crc))
			return "A record has an incorrect checksum.";
		/* A record from the earlier use of a recycled segment has a correct checksum. */
		if (!XLogRecPtrIsInvalid(check->previous) && record->xl_prev != check->previous)
			return "A record does not link to the one before it.";
		check->verified = MAXALIGN64(check->next);
	}
	check->previous = check->begin;
	check->done = 0;
	if (record->xl_rmid == RM_XLOG_ID && (record->xl_info & ~XLR_INFO_MASK) == XLOG_SWITCH)
		skip_rest_of_segment(check);
	return NULL;
}

/* Takes bytes of one record, either of its header or of its data. */
static const char *
check_record_bytes(WalCheck *check, const char *bytes, uint32 count)
{
	if (check->done == 0)
	{
		check->begin = check->next - count;
		INIT_CRC32C(check->crc);
	}
	if (check->done < SizeOfXLogRecord)
		memcpy((char *) &check->record + check->done, bytes, count);
	else
		COMP_CRC32C(check->crc, bytes, count);
	check->done += count;
	if (check->done < sizeof(check->record.xl_tot_len))
		return NULL;
	if (check->record.xl_tot_len < SizeOfXLogRecord)
		return "A record has an invalid length.";
	return bytes_left(check) == 0 ? end_record(check) : NULL;
}

const char *
pg_replica_check_wal(WalCheck *check, const char *bytes, size_t length)
{
	const char *problem = NULL;

	while (length > 0 && problem == NULL)
	{
		uint32		offset = check->next % XLOG_BLCKSZ;
		uint32		header_size = page_header_size(check->next);
		uint32		count = Min(length, XLOG_BLCKSZ - offset);

		if (check->next < check->skip_until)
			check->verified = check->next += count;
		else if (offset < header_size)
		{
			count = Min(count, header_size - offset);
			memcpy((char *) &check->page + offset, bytes, count);
			check->next += count;
			if (offset + count == header_size)
				problem = check_page_header(check, check->next - header_size);
		}
		else if (check->done == 0 && offset != MAXALIGN(offset))
		{
			count = Min(count, MAXALIGN(offset) - offset);
			check->next += count;
		}
		else
		{
			count = Min(count, check->done < SizeOfXLogRecord ? SizeOfXLogRecord - check->done : bytes_left(check));
			check->next += count;
			problem = check_record_bytes(check, bytes, count);
		}
		bytes += count;
		length -= count;
	}
	return problem;
}

/*
 * PostgreSQL's clients all start at a segment boundary. Any other position may be in the padding after a segment switch, which
 * looks the same as zeroed WAL.
 */
void
pg_replica_begin_wal_check(WalCheck *check, XLogRecPtr start)
{
	if (reader == NULL)
	{
		MemoryContext previous = MemoryContextSwitchTo(TopMemoryContext);

		reader = XLogReaderAllocate(wal_segment_size, NULL, XL_ROUTINE(.page_read = NULL), NULL);
		MemoryContextSwitchTo(previous);
		if (reader == NULL)
			ereport(ERROR, (errcode(ERRCODE_OUT_OF_MEMORY), errmsg("out of memory")));
		reader->system_identifier = GetSystemIdentifier();
	}
	reader->latestPagePtr = InvalidXLogRecPtr;
	reader->latestPageTLI = 1;
	*check = (WalCheck)
	{
		.next = start, .verified = start
	};
	skip_rest_of_segment(check);
}
