/*
 * send_guard.c
 *		Keeps a physical WAL sender from sending damaged WAL.
 *
 * A WAL receiver writes and confirms whatever arrives, and after each reconnection it fetches its current segment again. One bad
 * disk could thus overwrite every good copy. This file sits between a sender and its socket, and passes on only what wal_check.c
 * has verified. At damaged WAL the stream ends with an error, and the agent learns which slot it used.
 */
#include "postgres.h"

#include <sys/stat.h>

#include "libpq/auth.h"
#include "libpq/libpq.h"
#include "port/pg_bswap.h"
#include "replication/slot.h"
#include "replication/walsender.h"
#include "replication/walsender_private.h"
#include "storage/shmem.h"
#include "storage/spin.h"
#include "utils/memutils.h"

#include "base/common.h"
#include "base/json_writer.h"
#include "wal/send_guard.h"
#include "wal/wal_check.h"

/* A data message ('w') begins with its position, the end of the server's WAL, and the time. */
#define START_OFFSET 1
#define WAL_END_OFFSET (START_OFFSET + sizeof(uint64))
#define HEADER_SIZE (START_OFFSET + 3 * sizeof(uint64))

/* MAX_SEND_SIZE in walsender.c */
#define MAX_MESSAGE_SIZE (16 * XLOG_BLCKSZ)

/* Where the last stream of a slot has ended. The slot's user writes this under the slot's mutex. */
typedef struct DamagedWal
{
	NameData	slot_name;		/* differs from the slot's name if that slot has been dropped */
	XLogRecPtr	lsn;			/* invalid if there is no damage */
	bool		is_recent;		/* crash recovery would need this segment */
} DamagedWal;

/* One for each element of ReplicationSlotCtl->replication_slots. */
static DamagedWal *damages = NULL;

static ClientAuthentication_hook_type previous_authentication = NULL;
static const PQcommMethods *previous_methods = NULL;
static PQcommMethods methods;

/* The physical stream of the current START_REPLICATION. */
static bool is_physical = false;
static XLogRecPtr stream_start = InvalidXLogRecPtr;
static WalCheck check;

/* Room for a message's header, followed by the WAL from `held_from` on, which has not been sent. */
static StringInfoData held;
static XLogRecPtr held_from;

/* ---- telling the agent ---- */

Size
pg_replica_damaged_wal_size(void)
{
	return mul_size(Max(max_replication_slots, 1), sizeof(DamagedWal));
}

/* The caller holds AddinShmemInitLock. */
void
pg_replica_damaged_wal_attach(void)
{
	bool		found;

	damages = ShmemInitStruct("pg_replica damaged WAL", pg_replica_damaged_wal_size(), &found);
	if (!found)
		memset(damages, 0, pg_replica_damaged_wal_size());
}

/* DamagedWal in src/control/server/damaged-wal.ts */
void
pg_replica_append_damaged_wal(StringInfo json)
{
	json_open(json, "damagedWal", '[');
	for (int i = 0; i < max_replication_slots; i++)
	{
		ReplicationSlot *slot = &ReplicationSlotCtl->replication_slots[i];
		DamagedWal	damage;
		bool		is_current;

		SpinLockAcquire(&slot->mutex);
		damage = damages[i];
		is_current = slot->in_use && strcmp(NameStr(slot->data.name), NameStr(damage.slot_name)) == 0;
		SpinLockRelease(&slot->mutex);
		if (!is_current || XLogRecPtrIsInvalid(damage.lsn))
			continue;
		json_open(json, NULL, '{');
		json_append_text(json, "slotName", NameStr(damage.slot_name));
		json_append_lsn(json, "lsn", damage.lsn);
		json_append_flag(json, "isRecent", damage.is_recent);
		appendStringInfoChar(json, '}');
	}
	appendStringInfoChar(json, ']');
}

/* NULL if the stream has no slot. */
static DamagedWal *
own_damage(void)
{
	ptrdiff_t	index = MyReplicationSlot == NULL ? -1 : MyReplicationSlot - ReplicationSlotCtl->replication_slots;

	return index >= 0 && index < max_replication_slots ? &damages[index] : NULL;
}

static void
set_damage(XLogRecPtr lsn)
{
	DamagedWal *damage = own_damage();
	bool		is_recent = lsn / wal_segment_size >= GetRedoRecPtr() / wal_segment_size;

	if (damage == NULL)
		return;
	SpinLockAcquire(&MyReplicationSlot->mutex);
	*damage = (DamagedWal)
	{
		MyReplicationSlot->data.name, lsn, is_recent
	};
	SpinLockRelease(&MyReplicationSlot->mutex);
}

/*
 * Called while PostgreSQL reports an error of its own. Returns true if the primary has lost a segment that its crash recovery
 * would need. Older segments are removed normally, and so is the last one of an ended timeline.
 */
static bool
is_segment_lost(XLogRecPtr lsn)
{
	int			code = geterrcode();
	XLogSegNo	segment = lsn / wal_segment_size;
	XLogRecPtr	redo;
	TimeLineID	timeline;
	char		path[MAXPGPATH];
	struct stat file;
	bool		is_lost;

	if ((code != ERRCODE_UNDEFINED_FILE && code != ERRCODE_DATA_CORRUPTED && code != ERRCODE_IO_ERROR) ||
		RecoveryInProgress() || lsn >= pg_replica_flushed_lsn())
		return false;
	XLogFilePath(path, pg_replica_current_timeline(), segment, wal_segment_size);
	is_lost = code == ERRCODE_IO_ERROR || (stat(path, &file) == 0 ? file.st_size < wal_segment_size : errno == ENOENT);
	/* Ask afterwards, because a checkpoint may just have removed the file. */
	GetOldestRestartPoint(&redo, &timeline);
	return is_lost && timeline == pg_replica_current_timeline() && segment >= redo / wal_segment_size;
}

/* ---- sending ---- */

static XLogRecPtr
read_position(const char *field)
{
	uint64		value;

	memcpy(&value, field, sizeof(value));
	return pg_ntoh64(value);
}

/* Sends the held WAL before `end`. Each header is written over bytes that have been sent. */
static void
release(const char *header, XLogRecPtr end)
{
	char	   *message = held.data;

	while (held_from < end)
	{
		size_t		count = Min(end, TYPEALIGN_DOWN(XLOG_BLCKSZ, held_from + MAX_MESSAGE_SIZE)) - held_from;
		uint64		start = pg_hton64(held_from);

		memcpy(message, header, HEADER_SIZE);
		memcpy(message + START_OFFSET, &start, sizeof(start));
		previous_methods->putmessage_noblock('d', message, HEADER_SIZE + count);
		message += count;
		held_from += count;
	}
	held.len -= message - held.data;
	if (message != held.data)
		memmove(held.data, message, held.len);
}

static void
begin_stream(const char *first_message)
{
	if (held.data == NULL)
	{
		MemoryContext previous = MemoryContextSwitchTo(TopMemoryContext);

		initStringInfo(&held);
		MemoryContextSwitchTo(previous);
	}
	resetStringInfo(&held);
	appendBinaryStringInfo(&held, first_message, HEADER_SIZE);
	stream_start = held_from = read_position(first_message + START_OFFSET);
	pg_replica_begin_wal_check(&check, stream_start);
}

static void
report_damage(const char *problem)
{
	set_damage(check.verified);
	is_physical = false;
	ereport(ERROR,
			(errcode(ERRCODE_DATA_CORRUPTED),
			 errmsg("cannot send the WAL after %X/%X because it is damaged on this server",
					(uint32) (check.verified >> 32), (uint32) check.verified),
			 errdetail_internal("%s", problem),
			 errhint("Check the storage of this server's WAL, and run \"pg_replica doctor\".")));
}

static void
send_verified(const char *message, size_t length)
{
	DamagedWal *damage = own_damage();
	const char *problem;
	bool		is_at_wal_end;

	if (XLogRecPtrIsInvalid(stream_start))
		begin_stream(message);
	appendBinaryStringInfo(&held, message + HEADER_SIZE, length - HEADER_SIZE);
	problem = pg_replica_check_wal(&check, message + HEADER_SIZE, length - HEADER_SIZE);
	is_at_wal_end = check.next >= read_position(message + WAL_END_OFFSET);

	/* A primary flushes up to the end of a record or a page. A standby has whatever its upstream has sent. */
	if (problem == NULL && check.done > 0 && check.next % XLOG_BLCKSZ > SizeOfXLogLongPHD && !am_cascading_walsender)
		problem = "A record is longer than the WAL that was written.";

	/*
	 * An incomplete record waits for the next message. If there is none yet, it is sent as it is, because a shutdown waits until
	 * the client has confirmed everything. Its end is still verified, so no client gets the whole of a damaged record.
	 */
	if (problem == NULL && (is_at_wal_end || held.len > HEADER_SIZE + LONGEST_HELD_RECORD + MAX_MESSAGE_SIZE))
		release(message, check.next);
	else
		release(message, Min(check.verified, check.next));
	if (problem != NULL)
		report_damage(problem);
	if (damage != NULL && !XLogRecPtrIsInvalid(damage->lsn) && check.verified > Max(damage->lsn, stream_start))
		set_damage(InvalidXLogRecPtr);
}

static void
put_message_noblock(char type, const char *body, size_t length)
{
	if (is_physical && type == 'd' && length > HEADER_SIZE && body[0] == 'w')
		send_verified(body, length);
	else
		previous_methods->putmessage_noblock(type, body, length);
}

static int
put_message(char type, const char *body, size_t length)
{
	/* CopyBothResponse */
	if (type == 'W')
	{
		is_physical = MyReplicationSlot == NULL || SlotIsPhysical(MyReplicationSlot);
		stream_start = InvalidXLogRecPtr;
	}
	/* ErrorResponse or ReadyForQuery */
	else if (is_physical && (type == 'E' || type == 'Z'))
	{
		is_physical = false;
		if (type == 'E' && own_damage() != NULL && is_segment_lost(MyWalSnd->sentPtr))
			set_damage(MyWalSnd->sentPtr);
	}
	return previous_methods->putmessage(type, body, length);
}

static void
authenticated(Port *port, int status)
{
	if (previous_authentication)
		previous_authentication(port, status);
	if (!am_walsender)
		return;
	previous_methods = PqCommMethods;
	methods = *PqCommMethods;
	methods.putmessage = put_message;
	methods.putmessage_noblock = put_message_noblock;
	PqCommMethods = &methods;
}

void
pg_replica_install_send_guard(void)
{
	previous_authentication = ClientAuthentication_hook;
	ClientAuthentication_hook = authenticated;
}
