/*
 * database_copies.c
 *		Keeps a standby from replaying the copy of a database a second time.
 *
 * The WAL of a file copy names only two directories. Replay empties the target and copies whatever the source has by then.
 * If that is repeated after a crash, a new database gets the later changes of its template. A database that was moved to
 * another tablespace loses its files, because the source is gone.
 *
 * A primary is safe, because it takes a checkpoint before it commits the copy and unlocks the source. A standby is free to
 * skip that checkpoint, so we make replay wait for a restartpoint there.
 */
#include "postgres.h"

#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "catalog/pg_control.h"
#include "commands/dbcommands_xlog.h"
#include "miscadmin.h"
#include "postmaster/bgwriter.h"

#include "wal/database_copies.h"
#include "wal/redo.h"

#if PG_VERSION_NUM < 150000
#define XLOG_DBASE_CREATE_FILE_COPY XLOG_DBASE_CREATE
#endif
#if PG_VERSION_NUM < 190000
#define CHECKPOINT_FAST CHECKPOINT_IMMEDIATE
#endif

static RedoFunction previous_database_redo = NULL;
static RedoFunction previous_xlog_redo = NULL;

/* The end of the last copy that a restart would replay again. */
static XLogRecPtr copy_end = InvalidXLogRecPtr;

static void
database_redo(XLogReaderState *record)
{
	previous_database_redo(record);
	/* Crash recovery has no restartpoints, and meets no copy whose source has changed. */
	if (InArchiveRecovery && IsUnderPostmaster && pg_replica_record_is(record, XLOG_DBASE_CREATE_FILE_COPY))
		copy_end = record->EndRecPtr;
}

static void
checkpoint_redo(XLogReaderState *record)
{
	CheckPoint	checkpoint;

	previous_xlog_redo(record);
	if (copy_end == InvalidXLogRecPtr || !pg_replica_record_is(record, XLOG_CHECKPOINT_ONLINE))
		return;
	/* A checkpoint that began before the last copy may be the one that an earlier copy has waited for. */
	RequestCheckpoint(CHECKPOINT_FAST | CHECKPOINT_FORCE | CHECKPOINT_WAIT);
	memcpy(&checkpoint, XLogRecGetData(record), sizeof(checkpoint));
	if (checkpoint.redo >= copy_end)
		copy_end = InvalidXLogRecPtr;
}

void
pg_replica_install_database_copies(void)
{
	previous_database_redo = pg_replica_replace_redo(RM_DBASE_ID, database_redo);
	previous_xlog_redo = pg_replica_replace_redo(RM_XLOG_ID, checkpoint_redo);
}
