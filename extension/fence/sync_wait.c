/*
 * sync_wait.c
 *		Quorum mode: no commit is acknowledged before standbys have confirmed it.
 *
 * PostgreSQL waits for synchronous standbys after flushing the commit record, when the commit can no longer fail. If
 * the wait is interrupted it reports success: with a warning after a cancel or timeout, and silently when
 * synchronous_standby_names is cleared. A failover can lose such a commit. Three measures prevent this for COMMIT,
 * PREPARE TRANSACTION, COMMIT PREPARED and ROLLBACK PREPARED:
 *
 * - Before the wait, synchronous_commit is raised to `on` for the transaction. A list that requires fewer standbys than
 *   the cluster has promised is rejected while the transaction can still roll back.
 * - During the wait, SIGINT is blocked, which covers query cancel, statement_timeout and lock_timeout. Termination is
 *   deferred (termination.c). A shutdown, the sweep and postmaster death still end the wait, and close the connection.
 * - After the wait, the confirmed position is read from shared memory. If the commit is unconfirmed for any reason, the
 *   connection closes and the client must treat the outcome as unknown.
 *
 * In PostgreSQL 13 to 19, RecordTransactionCommit() and EndPrepare() wait before the XACT_EVENT_COMMIT and
 * XACT_EVENT_PREPARE callbacks run. A prepared transaction is finished under its own XID, which no callback sees, so it
 * is handled around the utility statement.
 *
 * None of this applies in asynchronous mode, or to the commits that quorum.c does not cover.
 */
#include "postgres.h"

#include <signal.h>

#include "access/transam.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "executor/instrument.h"
#include "miscadmin.h"
#include "nodes/parsenodes.h"
#include "port/atomics.h"
#include "replication/syncrep.h"
#include "replication/walsender.h"
#include "storage/ipc.h"
#include "storage/pg_shmem.h"
#include "tcop/dest.h"
#include "tcop/pquery.h"
#include "tcop/utility.h"
#include "utils/guc.h"
#include "utils/timeout.h"
#include "utils/timestamp.h"
#include "utils/varlena.h"

#include "base/common.h"
#include "base/fault_points.h"
#include "base/lease.h"
#include "base/settings.h"
#include "fence/fence.h"
#include "fence/fence_state.h"
#include "fence/lost_commits.h"
#include "fence/quorum.h"
#include "fence/repair.h"
#include "fence/stall.h"
#include "fence/sync_wait.h"
#include "fence/termination.h"

/* How long to wait for a list that this backend has read to take effect. */
#define LIST_TIMEOUT_MS 2000

static ProcessUtility_hook_type previous_process_utility = NULL;

/* State of the commit in progress. */
static bool must_be_confirmed = false;
static int	required_at_start = 0;

/*
 * True if the commit began in asynchronous mode. That mode may end before its record is written, for example while it
 * waits behind another NOTIFY.
 */
static bool may_be_promised = false;

/* True if the transaction had no ID when its commit began. */
static bool began_without_id = false;

/* How many WAL records this process had written by then. */
static int64 records_at_start = 0;

/* True while this process finishes a prepared transaction, which the abort of its own transaction does not undo. */
static bool is_finishing_prepared = false;

/* Whether cancels are held back, whether this module blocked SIGINT to do so, and whether one was already pending. */
static bool cancel_is_held = false;
static bool unblock_cancel = false;
static bool cancel_came_before = false;

/* The set that holds only SIGINT. */
static sigset_t interrupt;

/* Warn once per session, because an application that lowers synchronous_commit does so in every transaction. */
static bool raise_was_reported = false;

/* The value that the checkpointer had published when this process last read its configuration. */
static uint64 promise_at_reading = 0;

/* ---- the promise ---- */

/*
 * A committing backend does not reload its configuration, so it learns through shared memory that the cluster has ended
 * the promise. The checkpointer publishes this, because it wakes the waiters when the list becomes empty, and does so
 * after reading all settings.
 */
void
pg_replica_assign_required_standbys(int value, void *extra)
{
	/*
	 * The syslogger, and the statistics collector in 13 and 14, detach from shared memory but still reload the
	 * configuration.
	 */
	if (UsedShmemSegAddr == NULL)
		return;
	if (MyBackendType == B_CHECKPOINTER && value >= 0)
		pg_replica_publish_promise(value);
	promise_at_reading = pg_replica_published_promise();
}

/*
 * Returns how many standbys the cluster had promised when this process read its configuration. A missing value means
 * that the agent has not written one yet, or that someone else rewrote the files, which does not end the promise. A later
 * promise does not count, because this process has not read the list that came with it.
 */
static int
promised_standbys(void)
{
	if (pg_replica_required_standbys >= 0)
		return pg_replica_required_standbys;
	return (int) Min((uint32) promise_at_reading, (uint32) pg_replica_published_promise());
}

/*
 * True if the cluster has ended the promise under which this commit began. The checkpointer must have published 0 since
 * this process read its configuration, because a stuck one may not have seen the promise yet.
 */
static bool
promise_has_ended(void)
{
	uint64		promise = pg_replica_published_promise();

	return required_at_start > 0 && (uint32) promise == 0 && promise != promise_at_reading;
}

/* ---- before the commit ---- */

static bool
needs_quorum_wait(void)
{
	return pg_replica_in_quorum_mode() && pg_replica_commit_is_covered();
}

/* How many standbys a commit waits for, according to this backend's copy of synchronous_standby_names. */
static int
standbys_asked_for(void)
{
	return SyncRepConfig != NULL ? SyncRepConfig->num_sync : 0;
}

/*
 * Refuses the commit if the list asks for fewer standbys than were promised. ALTER SYSTEM cannot cause that, but files
 * can be edited by hand.
 */
static void
check_standby_list(void)
{
	int			asked_for = standbys_asked_for();
	int			promised = promised_standbys();

	if (asked_for >= promised)
		return;
	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("cannot commit: synchronous_standby_names asks for fewer standbys than the cluster requires"),
			 errdetail("It asks for %d, but the cluster requires %d.", asked_for, promised),
			 errhint("pg_replica sets synchronous_standby_names itself. Remove it from the configuration files and from "
					 "the server's command line, then reload the configuration.")));
}

/* Sets synchronous_commit for this transaction only, so that SHOW still reports the session's value. */
static void
set_synchronous_commit(const char *value)
{
	(void) set_config_option("synchronous_commit", value, PGC_USERSET, PGC_S_SESSION, GUC_ACTION_LOCAL, true, ERROR,
							 false);
}

/* Overrides a lower level set by a role, a database, a function or the client. */
static void
raise_synchronous_commit(void)
{
	if (!raise_was_reported)
		ereport(WARNING,
				(errmsg("pg_replica: this session's synchronous_commit = %s is treated as \"on\" for transactions that write",
						GetConfigOption("synchronous_commit", false, false)),
				 errdetail("In quorum mode no commit is acknowledged before standbys have it on disk. This is reported "
						   "once per session."),
				 errhint("If a failover may lose these commits, a superuser can set pg_replica.honor_synchronous_commit for "
						 "this role or database.")));
	raise_was_reported = true;
	set_synchronous_commit("on");
	if (synchronous_commit < SYNCHRONOUS_COMMIT_ON)
		elog(ERROR, "synchronous_commit could not be raised");
}

/*
 * Blocks cancels until release_cancel(). A cancel or termination that is already pending still aborts the transaction here,
 * since nothing is committed yet.
 */
static void
hold_cancel(void)
{
	sigset_t	before;

	sigprocmask(SIG_BLOCK, &interrupt, &before);
	unblock_cancel = !sigismember(&before, SIGINT);
	cancel_is_held = true;
	CHECK_FOR_INTERRUPTS();
	/*
	 * Set aside a cancel that is still pending, or it would end the wait. The check above does nothing while interrupts
	 * are held off.
	 */
	cancel_came_before = QueryCancelPending;
	QueryCancelPending = false;
}

static void
begin(void)
{
	check_standby_list();
	if (synchronous_commit < SYNCHRONOUS_COMMIT_ON)
		raise_synchronous_commit();
	required_at_start = Max(promised_standbys(), (int) (uint32) pg_replica_published_promise());
	must_be_confirmed = required_at_start > 0 || (SyncRepStandbyNames != NULL && SyncRepStandbyNames[0] != '\0');
	pg_replica_defer_termination();
	hold_cancel();
	pg_replica_start_commit_clock();
	FAULT_POINT("cancel_held");
}

/* Begins a commit that is not promised, because it is relaxed, is not a client's, or begins in asynchronous mode. */
static void
begin_unpromised(void)
{
	may_be_promised = pg_replica_commit_is_covered();
	if (may_be_promised)
		pg_replica_defer_termination();
	else if (pg_replica_commit_is_relaxed() && pg_replica_in_quorum_mode() && !pg_replica_is_housekeeping())
	{
		pg_replica_note_relaxed_commit();
		/* Under remote_write, it waits too. */
		pg_replica_start_commit_clock();
	}
}

/* ---- after the commit ---- */

/* Unblocks cancels. Returns true if one was discarded, because it arrived when there was nothing left to cancel. */
static bool
release_cancel(bool statement_is_done)
{
	bool		was_pending;
	bool		came;

	if (!cancel_is_held)
		return false;
	/* A pending SIGINT reaches PostgreSQL's own handler before sigprocmask() returns. That only sets flags. */
	was_pending = QueryCancelPending;
	if (unblock_cancel)
		sigprocmask(SIG_UNBLOCK, &interrupt, NULL);
	came = cancel_came_before || (QueryCancelPending && !was_pending);
	cancel_is_held = false;
	cancel_came_before = false;
	if (!came)
		return false;
	if (!statement_is_done)
	{
		QueryCancelPending = true;
		InterruptPending = true;
		return false;
	}

	/*
	 * Discard a cancel aimed at a statement that succeeded. It could still replace the result with an error (logging
	 * checks for interrupts), and the client would repeat committed work.
	 */
	QueryCancelPending = was_pending;
	(void) get_timeout_indicator(LOCK_TIMEOUT, true);
	(void) get_timeout_indicator(STATEMENT_TIMEOUT, true);
	return true;
}

/*
 * Repeats the wait. PostgreSQL returns immediately until the checkpointer enables waiting, and the checkpointer may
 * read the first list slightly later than this backend.
 */
static void
wait_again(XLogRecPtr lsn)
{
	uint64		give_up_at = pg_replica_boottime_ns() + LIST_TIMEOUT_MS * NANOS_PER_MILLI;

	while (!ProcDiePending)
	{
		SyncRepWaitForLSN(lsn, false);
		if (pg_replica_is_confirmed(lsn) || promise_has_ended() || pg_replica_boottime_ns() >= give_up_at)
			return;
		pg_usleep(1000);
	}
}

/*
 * Handles a wait that ended before `lsn` was confirmed. The exact LSN of a PREPARE is not available, so `lsn` may be
 * past the one that PostgreSQL waited for. Also, a late recovery-conflict cancel arrives by another signal.
 */
static void
require_confirmation(XLogRecPtr lsn)
{
	wait_again(lsn);
	if (pg_replica_is_confirmed(lsn))
		return;
	/* The cluster has ended the promise in the meantime, so the list was removed on purpose. */
	if (promise_has_ended())
		return;
	if (!ProcDiePending)
		ereport(WARNING,
				(errcode(ERRCODE_TRANSACTION_RESOLUTION_UNKNOWN),
				 errmsg("pg_replica: the commit is not confirmed by the standbys and is not acknowledged"),
				 errdetail("It has been written locally, but a failover may lose it."),
				 errhint("Reconnect and check whether the transaction took effect before retrying it. Run the check in a "
						 "transaction that writes, because its commit also waits for this one to be confirmed.")));
	pg_replica_suppress_acknowledgement("a commit was not confirmed by the standbys");
}

static void
warn_of_late_cancel(void)
{
	ereport(WARNING,
			(errmsg("pg_replica: cancel request came too late: the commit was waiting for a standby"),
			 errdetail("The transaction is committed and confirmed."),
			 errhint("To abandon such a wait, close the connection. The outcome of the transaction is then unknown.")));
}

/*
 * Ends a commit's wait: disconnects the client unless `lsn` is confirmed or needs no confirmation, and unblocks
 * cancels. Interrupts must be held off.
 */
static void
finish(XLogRecPtr lsn, bool statement_is_done)
{
	bool		dropped;

	/* The commit is visible by now, so a termination has nothing left to reveal. */
	pg_replica_resume_termination(lsn);
	if (may_be_promised && (uint32) pg_replica_published_promise() > 0)
	{
		required_at_start = 0;
		must_be_confirmed = true;
	}
	if (must_be_confirmed && !pg_replica_is_confirmed(lsn))
		require_confirmation(lsn);
	must_be_confirmed = may_be_promised = false;
	pg_replica_stop_commit_clock();
	dropped = release_cancel(statement_is_done);
	if (dropped && !ProcDiePending)
		warn_of_late_cancel();
}

/* Returns a position at or slightly past the record's end, but never beyond what is being sent to the standbys. */
static XLogRecPtr
end_of_finished(void)
{
	XLogRecPtr	flushed = pg_replica_flushed_lsn();

	return XactLastRecEnd != 0 ? Min(XactLastRecEnd, flushed) : flushed;
}

/* Called after this backend has finished a prepared transaction, which is not its own transaction. */
static void
finish_prepared(bool statement_is_done)
{
	HOLD_INTERRUPTS();
	finish(end_of_finished(), statement_is_done);
	is_finishing_prepared = false;
	RESUME_INTERRUPTS();
}

/* Returns the end of the last record that was inserted. The insert position lies past it if a page header follows. */
static XLogRecPtr
end_of_inserted(void)
{
	XLogRecPtr	next = GetXLogInsertRecPtr();

	if (XLogSegmentOffset(next, wal_segment_size) == SizeOfXLogLongPHD)
		return next - SizeOfXLogLongPHD;
	return next % XLOG_BLCKSZ == SizeOfXLogShortPHD ? next - SizeOfXLogShortPHD : next;
}

/*
 * Handles DML that changed no row, such as INSERT .. ON CONFLICT DO NOTHING. The row that it found may come from a commit that
 * was cut short or relaxed, and must survive a failover too. Only a relaxed commit can be visible before it is flushed.
 */
static void
confirm_visible_commits(void)
{
	if (pg_replica_has_relaxed_commits())
		XLogFlush(end_of_inserted());
	HOLD_INTERRUPTS();
	finish(pg_replica_flushed_lsn(), false);
	RESUME_INTERRUPTS();
}

/*
 * Handles a transaction whose first write came after our check, from the callback of a library that was loaded earlier, such as
 * Citus. Nothing has protected PostgreSQL's own wait, so finish() must check its result.
 */
static void
note_late_write(void)
{
	/* NOTIFY takes its ID late too, but writes only the commit record, for which PostgreSQL does not wait either. */
	if (pgWalUsage.wal_records - records_at_start <= 1)
		return;
	if (proc_exit_inprogress || !pg_replica_commit_is_covered())
		return;
	may_be_promised = true;
	/* The session may have turned synchronous_commit off, and only flushed WAL is sent. */
	if (pg_replica_in_quorum_mode())
		XLogFlush(XactLastCommitEnd);
}

void
pg_replica_sync_wait_event(XactEvent event)
{
	switch (event)
	{
		case XACT_EVENT_PRE_COMMIT:
		case XACT_EVENT_PRE_PREPARE:
			must_be_confirmed = may_be_promised = false;
			pg_replica_hold_commit(event);
			began_without_id = !TransactionIdIsValid(GetTopTransactionIdIfAny());
			if (began_without_id)
			{
				records_at_start = pgWalUsage.wal_records;
				if (pg_replica_changes_rows() && !proc_exit_inprogress && !RecoveryInProgress() && needs_quorum_wait())
				{
					begin();
					confirm_visible_commits();
				}
				return;
			}
			if (!needs_quorum_wait())
			{
				if (XactLastRecEnd != 0 && !proc_exit_inprogress)
					begin_unpromised();
				return;
			}
			/*
			 * An exiting session drops its temporary tables. No client sees that commit, and an exiting process ignores
			 * signals, so waiting for a lost standby would hold a connection slot and block shutdown.
			 */
			if (proc_exit_inprogress)
			{
				set_synchronous_commit("local");
				return;
			}
			begin();
			/* PostgreSQL does not wait for a transaction that wrote temporary or unlogged tables only. */
			if (event == XACT_EVENT_PRE_COMMIT && XactLastRecEnd == 0)
			{
				if (pg_replica_changes_rows())
					confirm_visible_commits();
				must_be_confirmed = false;
			}
			return;

		case XACT_EVENT_COMMIT:
			if (began_without_id && unlikely(TransactionIdIsValid(GetTopTransactionIdIfAny())))
				note_late_write();

			/*
			 * The statement counts as done only outside a portal. A procedure, or a utility statement that commits
			 * internally, still has work that can be canceled.
			 */
			if (must_be_confirmed || may_be_promised || cancel_is_held)
				finish(XactLastCommitEnd, ActivePortal == NULL);
			else
				pg_replica_stop_commit_clock();
			return;

		case XACT_EVENT_PREPARE:
			finish(pg_replica_flushed_lsn(), ActivePortal == NULL);
			return;

		case XACT_EVENT_ABORT:
			must_be_confirmed = may_be_promised = false;
			pg_replica_resume_termination(is_finishing_prepared ? pg_replica_flushed_lsn() : InvalidXLogRecPtr);
			is_finishing_prepared = false;
			pg_replica_stop_commit_clock();
			(void) release_cancel(false);
			return;

		default:
			return;
	}
}

/* ---- utility statements ---- */

static bool
names_this_library(char *value)
{
	List	   *names = NIL;
	ListCell   *cell;

	if (!SplitGUCList(value, ',', &names))
		return false;
	foreach(cell, names)
	{
		const char *name = (const char *) lfirst(cell);
		const char *slash = strrchr(name, '/');

		if (slash != NULL)
			name = slash + 1;
		if (strcmp(name, "pg_replica") == 0 || strcmp(name, "pg_replica.so") == 0)
			return true;
	}
	return false;
}

/*
 * Refuses to remove pg_replica from shared_preload_libraries. The server would restart unfenced, and a replaced primary
 * would become a second primary.
 */
static void
check_preload_libraries(VariableSetStmt *set)
{
	if (set->kind != VAR_SET_VALUE || pg_strcasecmp(set->name, "shared_preload_libraries") != 0 ||
		names_this_library(pstrdup(ExtractSetVariableArgs(set))))
		return;
	ereport(ERROR,
			(errcode(ERRCODE_CANT_CHANGE_RUNTIME_PARAM),
			 errmsg("cannot remove pg_replica from \"shared_preload_libraries\" while it manages this server"),
			 errhint("Include it in the list, and quote each library separately: ALTER SYSTEM SET shared_preload_libraries "
					 "= 'pg_replica', 'pg_stat_statements'.")));
}

/*
 * Refuses ALTER SYSTEM on pg_replica.required_standbys and, in quorum mode, on synchronous_standby_names, except from
 * the agent. Clearing that list would acknowledge every waiting commit.
 */
static void
check_alter_system(const AlterSystemStmt *statement)
{
	const char *name = statement->setstmt->name;
	bool		own = name != NULL && pg_strcasecmp(name, "pg_replica.required_standbys") == 0;
	bool		list = name == NULL || pg_strcasecmp(name, "synchronous_standby_names") == 0;

	if (!own && !(list && pg_replica_in_quorum_mode()))
		return;
	if (pg_replica_is_marker_session())
		return;
	if (name == NULL)
		ereport(ERROR,
				(errcode(ERRCODE_CANT_CHANGE_RUNTIME_PARAM),
				 errmsg("cannot reset all settings in quorum mode"),
				 errdetail("pg_replica keeps its list of synchronous standbys in postgresql.auto.conf."),
				 errhint("Reset the settings individually.")));
	ereport(ERROR,
			(errcode(ERRCODE_CANT_CHANGE_RUNTIME_PARAM),
			 errmsg("cannot change \"%s\": pg_replica sets it", name),
			 errdetail("In quorum mode it decides which commits survive a failover."),
			 errhint("The list is derived from the cluster's members. Remove a node that is permanently down, or leave "
					 "quorum mode with: pg_replica config set pg_replica.synchronous=async")));
}

/*
 * Finishes a prepared transaction while the marker is blocked (repair.c). PostgreSQL would wait for the standbys before it
 * releases the transaction's locks and ID, but no standby streams until the marker is written. So the wait comes afterwards.
 */
static void
finish_prepared_as_repair(UTILITY_PARAMETERS)
{
	int			nest_level = NewGUCNestLevel();

	(void) set_config_option("synchronous_commit", "local", PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, ERROR, false);
	(previous_process_utility ? previous_process_utility : standard_ProcessUtility) (UTILITY_ARGUMENTS);
	AtEOXact_GUC(true, nest_level);
	if (!pg_replica_in_quorum_mode() && standbys_asked_for() == 0)
		return;
	if (!pg_replica_repair_await_open())
	{
		pg_replica_suppress_acknowledgement("a repair was not confirmed by the standbys");
		return;
	}
	begin();
	finish_prepared(true);
}

static void
process_utility(UTILITY_PARAMETERS)
{
	/*
	 * Inspect the statement first, because the standard function may free the tree of a transaction statement. After a
	 * savepoint, PostgreSQL rejects it without aborting the transaction, so nothing would end what begin() starts.
	 */
	bool		finishes = pg_replica_finishes_prepared(statement->utilityStmt) && !IsSubTransaction();

	if (IsA(statement->utilityStmt, AlterSystemStmt))
	{
#if PG_VERSION_NUM >= 170000
		/* allow_alter_system = off does not apply to the agent, which needs ALTER SYSTEM to follow and to fail over. */
		if (pg_replica_is_marker_session())
			AllowAlterSystem = true;
#endif
		check_alter_system((const AlterSystemStmt *) statement->utilityStmt);
		check_preload_libraries(((const AlterSystemStmt *) statement->utilityStmt)->setstmt);
	}
	if (finishes && pg_replica_is_repairing())
	{
		finish_prepared_as_repair(UTILITY_ARGUMENTS);
		return;
	}
	/*
	 * This is not held during a stall: its coordinator has already decided, and max_prepared_transactions limits the waiters.
	 * An error from here on aborts the transaction, and the callback for that releases the cancel.
	 */
	is_finishing_prepared = finishes && !RecoveryInProgress();
	if (finishes && needs_quorum_wait())
		begin();
	else if (finishes)
		begin_unpromised();
	(previous_process_utility ? previous_process_utility : standard_ProcessUtility) (UTILITY_ARGUMENTS);
	if (finishes)
		finish_prepared(true);
}

void
pg_replica_install_sync_wait(void)
{
	sigemptyset(&interrupt);
	sigaddset(&interrupt, SIGINT);
	previous_process_utility = ProcessUtility_hook;
	ProcessUtility_hook = process_utility;
}
