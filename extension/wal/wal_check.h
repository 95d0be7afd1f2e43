/*
 * wal_check.h
 *		Verifies a stream of WAL, in pieces of any size.
 */
#ifndef PG_REPLICA_WAL_CHECK_H
#define PG_REPLICA_WAL_CHECK_H

#include "access/xlog_internal.h"
#include "access/xlogreader.h"
#include "access/xlogrecord.h"

/* The longest record whose checksum is sure to be verified before any part of it is sent. */
#define LONGEST_HELD_RECORD (8 * 1024 * 1024)

typedef struct WalCheck
{
	XLogRecPtr	next;			/* the position of the next byte */
	XLogRecPtr	verified;		/* the WAL before this is sound, or cannot be judged */
	XLogRecPtr	skip_until;		/* the end of the segment, if the rest of it is not checked */
	XLogLongPageHeaderData page;	/* the header of the current page */

	XLogRecPtr	previous;		/* where the last complete record begins, if that is known */
	XLogRecPtr	begin;			/* where the current record begins; invalid if that is before the stream */
	uint32		done;			/* how many of its bytes have passed; 0 between records */
	XLogRecord	record;			/* its header */
	pg_crc32c	crc;
	bool		is_in_step;		/* false until a page header has shown where the records are */
} WalCheck;

#pragma GCC visibility push(hidden)

extern TimeLineID pg_replica_current_timeline(void);
extern void pg_replica_begin_wal_check(WalCheck *check, XLogRecPtr start);

/* Returns what is wrong with the record at check->verified, or NULL. */
extern const char *pg_replica_check_wal(WalCheck *check, const char *bytes, size_t length);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_WAL_CHECK_H */
