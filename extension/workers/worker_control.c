/*
 * worker_control.c
 *		The commands of the control worker (src/postgres/access/worker-access.ts).
 *
 * None of them reads a catalog, starts a transaction or needs a transaction ID.
 */
#include "postgres.h"

#include <signal.h>

#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "access/xloginsert.h"
#if PG_VERSION_NUM >= 150000
#include "access/xlogrecovery.h"
#endif
#include "catalog/pg_control.h"
#include "common/controldata_utils.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "port/atomics.h"
#include "postmaster/bgwriter.h"
#include "postmaster/pgarch.h"
#include "replication/walreceiver.h"
#include "storage/buf_internals.h"
#include "storage/fd.h"
#include "storage/lwlock.h"
#include "storage/pmsignal.h"
#include "storage/proc.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/guc_tables.h"
#include "utils/json.h"
#include "utils/pg_lsn.h"

#include "base/json_writer.h"
#include "base/lease.h"
#include "base/settings.h"
#include "config/config_files.h"
#include "fence/arrivals.h"
#include "fence/marker_parking.h"
#include "wal/catalog_horizon.h"
#include "wal/slot_copies.h"
#include "workers/promotion_barrier.h"
#include "workers/status.h"
#include "workers/worker_command.h"
#include "workers/worker_control.h"

#define PROMOTION_WAIT_MS 20

#if PG_VERSION_NUM >= 190000
#define buffer_state(id) pg_atomic_read_u64(&GetBufferDescriptor(id)->state)
#else
#define buffer_state(id) pg_atomic_read_u32(&GetBufferDescriptor(id)->state)
#define CHECKPOINT_FAST CHECKPOINT_IMMEDIATE
#endif

static void
report_status(List *arguments, StringInfo result)
{
	pg_replica_append_status(result);
}

/* configure [NAME QUOTED_VALUE]...: like ALTER SYSTEM, with which it shares the lock, but for several settings at once. */
static void
configure(List *arguments, StringInfo result)
{
	LWLockAcquire(AutoFileLock, LW_EXCLUSIVE);
	pg_replica_edit_auto_conf(arguments);
	LWLockRelease(AutoFileLock);
}

static void
require_valid_setting(const char *name, const char *value)
{
	/* Before PostgreSQL 15, a misspelled parameter of this extension would be accepted as a placeholder. */
	if (strncmp(name, "pg_replica.", strlen("pg_replica.")) == 0 && pg_replica_find_setting(name) == NULL)
		ereport(ERROR,
				(errmsg("unrecognized configuration parameter \"%s\"", name)));
	if (GetConfigOptionFlags(name, true) & GUC_DISALLOW_IN_FILE)
		ereport(ERROR,
				(errmsg("parameter \"%s\" cannot be set in a configuration file", name)));
	(void) set_config_option(name, value, PGC_POSTMASTER, PGC_S_FILE, GUC_ACTION_SET, false, ERROR, false);
}

/* check-setting NAME VALUE: returns why a server start would reject the setting, or null. Changes nothing. */
static void
check_setting(List *arguments, StringInfo result)
{
	MemoryContext context = CurrentMemoryContext;

	PG_TRY();
	{
		require_valid_setting(linitial(arguments), lsecond(arguments));
	}
	PG_CATCH();
	{
		ErrorData  *error;
		const char *advice;

		MemoryContextSwitchTo(context);
		error = CopyErrorData();
		FlushErrorState();
		pg_replica_control_clean_up();
		advice = error->detail ? error->detail : error->hint;
		escape_json(result, advice ? psprintf("%s. %s", error->message, advice) : error->message);
	}
	PG_END_TRY();
}

static void
report_file_settings(List *arguments, StringInfo result)
{
	pg_replica_append_file_settings(result);
}

static void
report_loaded_settings(List *arguments, StringInfo result)
{
	pg_replica_append_loaded_settings(result);
}

/* reload [LSN]: with LSN, only if the standby is not streaming and has received exactly that much. Returns whether it did. */
static void
reload(List *arguments, StringInfo result)
{
	bool		wanted = arguments == NIL ||
		(!pg_replica_is_streaming() &&
		 GetWalRcvFlushRecPtr(NULL, NULL) == DatumGetLSN(DirectFunctionCall1(pg_lsn_in, CStringGetDatum(linitial(arguments)))));

	if (wanted && kill(PostmasterPid, SIGHUP) != 0)
		ereport(ERROR,
				(errmsg("could not send signal to postmaster: %m")));
	appendStringInfoString(result, wanted ? "true" : "false");
}

/* Requests promotion, waits briefly for it, and returns the status. */
static void
promote(List *arguments, StringInfo result)
{
	if (RecoveryInProgress())
		(void) DirectFunctionCall2(pg_promote, BoolGetDatum(false), Int32GetDatum(1));
	for (int i = 0; i < PROMOTION_WAIT_MS && RecoveryInProgress(); i++)
		pg_usleep(1000);
	pg_replica_unblock_promotion();
	pg_replica_append_status(result);
}

static void
resume_replay(List *arguments, StringInfo result)
{
	SetRecoveryPause(false);
}

/*
 * RequestXLogStreaming() resets the received position only for another timeline.  Once it has, the startup process waits for
 * the next receiver to write the WAL again, instead of reading what is there.
 */
static void
refetch_wal(List *arguments, StringInfo result)
{
	SpinLockAcquire(&WalRcv->mutex);
	WalRcv->receivedTLI = 0;
	SpinLockRelease(&WalRcv->mutex);
}

/* Makes an idle startup process read pg_wal again. A reload does that too, but disturbs every other process. */
static void
wake_recovery(List *arguments, StringInfo result)
{
	if (RecoveryInProgress())
		WakeupRecovery();
}

/* Terminates the client sessions that are in a transaction, any of which can block replay. Returns their number. */
static void
terminate_readers(List *arguments, StringInfo result)
{
	int			count = 0;

	for (uint32 i = 0; i < ProcGlobal->allProcCount && RecoveryInProgress(); i++)
	{
		volatile PGPROC *proc = &ProcGlobal->allProcs[i];
#if PG_VERSION_NUM >= 170000
		LocalTransactionId transaction = proc->vxid.lxid;
#else
		LocalTransactionId transaction = proc->lxid;
#endif
		pid_t		pid = proc->pid;

		if (pid > 0 && proc->procgloballist == &ProcGlobal->freeProcs && OidIsValid(proc->databaseId) &&
			LocalTransactionIdIsValid(transaction) && kill(pid, SIGTERM) == 0)
			count++;
	}
	appendStringInfo(result, "%d", count);
}

static void
require_lease(void)
{
	bool		open;

	if (RecoveryInProgress() || !pg_replica_lease_valid(&open))
		ereport(ERROR,
				(errcode(ERRCODE_READ_ONLY_SQL_TRANSACTION),
				 errmsg("cannot write WAL because this node does not hold the primary lease")));
}

/* Writes and flushes a no-op record. It is marked unimportant, so it causes no checkpoint and no archive_timeout switch. */
static void
flush_record(List *arguments, StringInfo result)
{
	char		payload = 0;
	XLogRecPtr	end;

	require_lease();
	XLogBeginInsert();
	XLogRegisterData(&payload, sizeof(payload));
	XLogSetRecordFlags(XLOG_MARK_UNIMPORTANT);
	end = XLogInsert(RM_XLOG_ID, XLOG_NOOP);
	XLogFlush(end);
	json_append_lsn(result, NULL, end);
}

/* Does not wait. On a primary, the checkpoint is complete once the last redo position has reached the returned one. */
static void
request_checkpoint(List *arguments, StringInfo result)
{
	bool		in_recovery = RecoveryInProgress();

	json_append_lsn(result, NULL, in_recovery ? InvalidXLogRecPtr : GetXLogInsertRecPtr());
	RequestCheckpoint(CHECKPOINT_FAST | (in_recovery ? 0 : CHECKPOINT_FORCE));
}

/* `isIdle` is the condition under which PostgreSQL skips a timed checkpoint. Returns null if pg_control was being written. */
static void
report_last_checkpoint(List *arguments, StringInfo result)
{
	bool		crc_ok;
	ControlFileData *control = get_controlfile(DataDir, &crc_ok);

	if (!crc_ok)
		return;
	appendStringInfoChar(result, '{');
	json_append_lsn(result, "redoLsn", control->checkPointCopy.redo);
	json_append_flag(result, "isIdle", GetLastImportantRecPtr() == control->checkPoint);
	appendStringInfoChar(result, '}');
}

/*
 * Returns how many buffers the running checkpoint has yet to write. The statistics views show this only afterwards.
 * Returns -1 if the last write of one of them has failed, because the checkpointer's endless retries would look like progress.
 */
static void
report_checkpoint_progress(List *arguments, StringInfo result)
{
	int			count = 0;

	for (int i = 0; i < NBuffers && count >= 0; i++)
	{
		uint64		state = buffer_state(i);

		if (state & BM_CHECKPOINT_NEEDED)
			count = (state & BM_IO_ERROR) ? -1 : count + 1;
	}
	appendStringInfo(result, "%d", count);
}

/* hold-transactions MILLISECONDS */
static void
hold_transactions(List *arguments, StringInfo result)
{
	pg_replica_hold_transactions(pg_strtoint32(linitial(arguments)));
}

static void
wake_archiver(List *arguments, StringInfo result)
{
#if PG_VERSION_NUM >= 140000
	PgArchWakeup();
#else
	SendPostmasterSignal(PMSIGNAL_WAKEN_ARCHIVER);
#endif
}

void
pg_replica_control_clean_up(void)
{
	LWLockReleaseAll();
	pg_replica_end_slot_change();
	AtEOXact_Files(false);
}

const WorkerCommand pg_replica_control_commands[] = {
	{"status", 0, report_status},
	{"configure", 2, configure},
	{"check-setting", 2, check_setting},
	{"file-settings", 0, report_file_settings},
	{"loaded-settings", 0, report_loaded_settings},
	{"reload", 0, reload},
	{"promote", 0, promote},
	{"resume-replay", 0, resume_replay},
	{"refetch-wal", 0, refetch_wal},
	{"wake-recovery", 0, wake_recovery},
	{"terminate-readers", 0, terminate_readers},
	{"flush-record", 0, flush_record},
	{"request-checkpoint", 0, request_checkpoint},
	{"checkpoint-progress", 0, report_checkpoint_progress},
	{"hold-transactions", 1, hold_transactions},
	{"last-checkpoint", 0, report_last_checkpoint},
	{"list-slots", 0, pg_replica_list_slots},
	{"write-slot", 9, pg_replica_write_slot},
	{"drop-slot", 1, pg_replica_drop_slot},
	{"log-snapshot", 1, pg_replica_log_snapshot},
	{"end-old-readers", 0, pg_replica_end_old_readers},
	{"wake-archiver", 0, wake_archiver},
	{"use-database", 2, pg_replica_use_database},
	{NULL}
};
