/*
 * sync_wait.c
 *		Quorum mode: no commit is acknowledged before standbys have confirmed it.
 *
 * PostgreSQL lets a commit wait for its synchronous standbys after the commit record is on the local disk. There it can
 * no longer fail, so when the wait is broken off PostgreSQL warns and then reports success: after a query cancel or a
 * timeout, and with no warning at all when synchronous_standby_names is emptied. After a failover such a commit is gone.
 * Three things are done about it here, for PREPARE TRANSACTION, COMMIT PREPARED and ROLLBACK PREPARED as for COMMIT:
 *
 *	- Before: synchronous_commit is raised to `on` for this transaction, and a list of standbys that asks for fewer
 *	  than the cluster has promised is refused while the transaction can still be rolled back.
 *	- During: SIGINT is blocked. Query cancel, statement_timeout and lock_timeout all come as that signal. The wait
 *	  goes on; termination, shutdown and the postmaster's death end it, and PostgreSQL closes the connection then.
 *	- After: what was confirmed is read from shared memory. A commit that is not confirmed, whatever the reason, is
 *	  not acknowledged: the connection closes, and the client must treat the outcome as unknown.
 *
 * XACT_EVENT_COMMIT and XACT_EVENT_PREPARE come after the wait (PostgreSQL 13 to 18): RecordTransactionCommit() and
 * EndPrepare() wait, the callbacks run later. A prepared transaction is finished under its own xid, which no callback
 * sees: that is done around the utility statement, and for a subscription's worker at the commit around it.
 *
 * Who is left alone: everybody in asynchronous mode; autovacuum, which answers nobody; the agent's own sessions, which
 * have to work while a standby is missing.
 */
#include "pg_replica.h"

#include <signal.h>

#include "access/transam.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "miscadmin.h"
#include "nodes/parsenodes.h"
#include "postmaster/autovacuum.h"
#include "replication/logicalworker.h"
#include "replication/syncrep.h"
#include "replication/walsender.h"
#include "replication/walsender_private.h"
#include "storage/ipc.h"
#include "storage/lwlock.h"
#include "storage/pg_shmem.h"
#include "tcop/dest.h"
#include "tcop/pquery.h"
#include "tcop/utility.h"
#include "utils/guc.h"
#include "utils/timeout.h"
#include "utils/timestamp.h"
#include "utils/varlena.h"

#if PG_VERSION_NUM >= 170000
#define is_autovacuum_worker() AmAutoVacuumWorkerProcess()
#else
#define is_autovacuum_worker() IsAutoVacuumWorkerProcess()
#endif

#if PG_VERSION_NUM >= 150000
#define flushed_lsn() GetFlushRecPtr(NULL)
#else
#define flushed_lsn() GetFlushRecPtr()
#endif

/* How long a list that this backend has read may take to be in force. */
#define LIST_PATIENCE_MS 2000

static ProcessUtility_hook_type previous_process_utility = NULL;

/* The commit that is under way. */
static bool must_be_confirmed = false;
static int required_at_start = 0;

/* It began in asynchronous mode, which may end before its record is written: it may queue behind another NOTIFY. */
static bool may_be_promised = false;

/* Whether cancels are held back, whether this module blocked SIGINT to do so, and whether one was already pending. */
static bool cancel_is_held = false;
static bool unblock_cancel = false;
static bool cancel_came_before = false;

/* One line a session: an application that lowers it does so in each transaction. */
static bool raise_was_logged = false;

/* What the checkpointer had published when this process read its configuration last. */
static uint64 promise_at_reading = 0;

/* ---- the promise ---- */

/*
 * A backend in the middle of a commit does not read its configuration, so it is told through shared memory when the
 * cluster ends the promise. By the checkpointer: it is the one that wakes who waits when the list becomes empty, and it
 * does so after it has read all settings.
 */
void
pg_replica_assign_required_standbys(int value, void *extra)
{
	/* The system logger, and the statistics collector of versions 13 and 14, let go of it, and read their configuration too. */
	if (UsedShmemSegAddr == NULL)
		return;
	if (MyBackendType == B_CHECKPOINTER && value >= 0)
		pg_replica_publish_promise(value);
	promise_at_reading = pg_replica_published_promise();
}

/*
 * How many standbys the cluster has promised. The agent always says a number, 0 too; when there is none, somebody has
 * written the files anew without it, and that ends no promise.
 */
int
pg_replica_promised_standbys(void)
{
	return pg_replica_required_standbys >= 0 ? pg_replica_required_standbys
		: (int) (uint32) pg_replica_published_promise();
}

/* Not the same as "the checkpointer has 0": one that hangs has not heard of the promise yet. */
static bool
promise_has_ended(void)
{
	uint64		promise = pg_replica_published_promise();

	return required_at_start > 0 && (uint32) promise == 0 && promise != promise_at_reading;
}

/* ---- before the commit ---- */

static bool
answers_somebody(void)
{
	return !is_autovacuum_worker() && !pg_replica_is_marker_session();
}

static bool
concerns_this_session(void)
{
	return pg_replica_quorum_mode() && answers_somebody();
}

/* According to this backend's copy of synchronous_standby_names. */
static int
standbys_asked_for(void)
{
	return SyncRepConfig != NULL ? SyncRepConfig->num_sync : 0;
}

/* Files can be edited by hand; ALTER SYSTEM is refused below. */
static void
check_standby_list(void)
{
	int			asked_for = standbys_asked_for();
	int			promised = pg_replica_promised_standbys();

	if (asked_for >= promised)
		return;
	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("cannot commit: synchronous_standby_names asks for fewer standbys than the cluster requires"),
			 errdetail("It asks for %d, but the cluster requires %d.", asked_for, promised),
			 errhint("pg_replica sets synchronous_standby_names itself. Remove it from the configuration files and from "
					 "the server's command line, then reload the configuration.")));
}

/* For this transaction only, so that SHOW stays true. */
static void
set_synchronous_commit(const char *value)
{
	(void) set_config_option("synchronous_commit", value, PGC_USERSET, PGC_S_SESSION, GUC_ACTION_LOCAL, true, ERROR,
							 false);
}

/* A role, a database, a function or the client asked for less. */
static void
raise_synchronous_commit(void)
{
	if (!raise_was_logged)
		ereport(LOG,
				(errmsg("pg_replica: this session's synchronous_commit = %s is treated as \"on\" for transactions that write",
						GetConfigOption("synchronous_commit", false, false)),
				 errdetail("In quorum mode no commit is acknowledged before standbys have it on disk. This is logged once "
						   "per session.")));
	raise_was_logged = true;
	set_synchronous_commit("on");
	if (synchronous_commit < SYNCHRONOUS_COMMIT_ON)
		elog(ERROR, "synchronous_commit could not be raised");
}

static void
only_interrupt(sigset_t *set)
{
	sigemptyset(set);
	sigaddset(set, SIGINT);
}

/* A cancel that has come already still ends the transaction here: nothing is committed yet. */
static void
hold_cancel(void)
{
	sigset_t	interrupt;
	sigset_t	before;

	only_interrupt(&interrupt);
	sigprocmask(SIG_BLOCK, &interrupt, &before);
	unblock_cancel = !sigismember(&before, SIGINT);
	cancel_is_held = true;
	CHECK_FOR_INTERRUPTS();
	/* Where interrupts are held off that did nothing, and the wait would see the flag. */
	cancel_came_before = QueryCancelPending;
	QueryCancelPending = false;
}

static void
begin(void)
{
	check_standby_list();
	if (synchronous_commit < SYNCHRONOUS_COMMIT_ON)
		raise_synchronous_commit();
	required_at_start = Max(pg_replica_promised_standbys(), (int) (uint32) pg_replica_published_promise());
	must_be_confirmed = required_at_start > 0 || (SyncRepStandbyNames != NULL && SyncRepStandbyNames[0] != '\0');
	hold_cancel();
	FAULT_POINT("cancel_held");
}

/* ---- after the commit ---- */

/* True: a cancel came, and nothing is left that it could end. */
static bool
release_cancel(bool statement_is_done)
{
	struct timespec now = {0, 0};
	sigset_t	interrupt;
	sigset_t	pending;
	bool		came = cancel_came_before;
	bool		drop;

	if (!cancel_is_held)
		return false;
	only_interrupt(&interrupt);
	sigpending(&pending);
	came = came || sigismember(&pending, SIGINT);
	drop = came && statement_is_done;
	if (drop)
	{
		/*
		 * It was aimed at a statement that has succeeded. Let through, it could still replace that statement's result by
		 * an error (writing a log line checks for interrupts), and the client would repeat what is done.
		 */
		if (unblock_cancel)
			(void) sigtimedwait(&interrupt, NULL, &now);
		(void) get_timeout_indicator(LOCK_TIMEOUT, true);
		(void) get_timeout_indicator(STATEMENT_TIMEOUT, true);
	}
	else if (cancel_came_before)
	{
		QueryCancelPending = true;
		InterruptPending = true;
	}
	cancel_is_held = false;
	cancel_came_before = false;
	/* What is pending and not dropped reaches PostgreSQL's own handler here. */
	if (unblock_cancel)
		sigprocmask(SIG_UNBLOCK, &interrupt, NULL);
	return drop;
}

/* The position only grows, and who has waited for it has seen it: mostly nobody has to be kept from writing it. */
static bool
is_confirmed(XLogRecPtr lsn)
{
	XLogRecPtr	confirmed;

#ifdef PG_HAVE_8BYTE_SINGLE_COPY_ATOMICITY
	if (*(volatile XLogRecPtr *) &WalSndCtl->lsn[SYNC_REP_WAIT_FLUSH] >= lsn)
		return true;
#endif
	LWLockAcquire(SyncRepLock, LW_SHARED);
	confirmed = WalSndCtl->lsn[SYNC_REP_WAIT_FLUSH];
	LWLockRelease(SyncRepLock);
	return confirmed >= lsn;
}

/*
 * Waits once more. It returns at once when there is nothing to wait for, and that may be so for a moment only: the
 * checkpointer, which makes waiting begin, reads a first list at about the same time as this backend, or a little later.
 */
static void
wait_again(XLogRecPtr lsn)
{
	uint64		give_up_at = pg_replica_boottime_ns() + LIST_PATIENCE_MS * NANOS_PER_MILLI;

	while (!ProcDiePending)
	{
		SyncRepWaitForLSN(lsn, false);
		if (is_confirmed(lsn) || promise_has_ended() || pg_replica_boottime_ns() >= give_up_at)
			return;
		pg_usleep(1000);
	}
}

/*
 * PostgreSQL's wait is over, and not because of a confirmation of this. The lsn of a PREPARE is not told, so it may lie past
 * the one that PostgreSQL waited for; and a recovery conflict's late cancel comes by another signal.
 */
static void
insist(XLogRecPtr lsn)
{
	wait_again(lsn);
	if (is_confirmed(lsn))
		return;
	/* The cluster has ended its promise meanwhile: the list went away with its consent. */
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
			 errhint("To abandon such a wait, close the connection or use pg_terminate_backend(). The outcome of the "
					 "transaction is then unknown.")));
}

/* Interrupts are held off. `lsn` is not read when nobody has to confirm. */
static void
finish(XLogRecPtr lsn, bool statement_is_done)
{
	bool		dropped;

	if (may_be_promised && (uint32) pg_replica_published_promise() > 0)
	{
		required_at_start = 0;
		must_be_confirmed = true;
	}
	if (must_be_confirmed && !is_confirmed(lsn))
		insist(lsn);
	must_be_confirmed = may_be_promised = false;
	dropped = release_cancel(statement_is_done);
	if (dropped && !ProcDiePending)
		warn_of_late_cancel();
}

/* The record's end, or a little past it, but nothing that is not on its way to the standbys. */
static XLogRecPtr
end_of_finished(void)
{
	XLogRecPtr	flushed = flushed_lsn();

	return XactLastRecEnd != 0 ? Min(XactLastRecEnd, flushed) : flushed;
}

/* A prepared transaction has been finished: by this backend, but not as its own. */
static void
finish_prepared(bool statement_is_done)
{
	HOLD_INTERRUPTS();
	finish(end_of_finished(), statement_is_done);
	RESUME_INTERRUPTS();
}

/*
 * A subscription's worker finishes prepared transactions without a statement, and runs with synchronous_commit = off, so
 * it has not waited for them. This is the commit around that: it has no xid of its own, but has written WAL. It comes
 * before the worker tells its publisher.
 *
 * The first thing that it tells is how far the workers before it have come, and one of them may have been ended while it
 * waited. So its first commit, before it connects, waits for all that is there.
 */
static void
confirm_work_of_subscription(void)
{
	static bool has_begun = false;

	if ((has_begun && XactLastRecEnd == 0) || !concerns_this_session())
		return;
	begin();
	finish_prepared(false);
	has_begun = true;
}

/*
 * It was to change rows and has not: INSERT .. ON CONFLICT DO NOTHING has found one, for example. That may be the one whose
 * commit was not confirmed, and whose client, disconnected then, is back to repeat it: "there already" must be true after a
 * failover as well. What can be seen has been flushed.
 */
static void
confirm_what_was_found(void)
{
	HOLD_INTERRUPTS();
	finish(flushed_lsn(), false);
	RESUME_INTERRUPTS();
}

void
pg_replica_sync_wait_event(XactEvent event)
{
	switch (event)
	{
		case XACT_EVENT_PRE_COMMIT:
		case XACT_EVENT_PRE_PREPARE:
			must_be_confirmed = may_be_promised = false;
			if (!TransactionIdIsValid(GetTopTransactionIdIfAny()))
			{
				if (IsLogicalWorker())
					confirm_work_of_subscription();
				else if (pg_replica_changes_rows() && !proc_exit_inprogress && !RecoveryInProgress() && concerns_this_session())
				{
					begin();
					confirm_what_was_found();
				}
				return;
			}
			if (!concerns_this_session())
			{
				may_be_promised = XactLastRecEnd != 0 && !proc_exit_inprogress && answers_somebody();
				return;
			}
			/*
			 * A session that ends drops its temporary tables. Nobody is told, and a process that is ending heeds no signal:
			 * waiting for a standby that is gone, it would keep its connection's place, and the server from stopping.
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
					confirm_what_was_found();
				must_be_confirmed = false;
			}
			return;

		case XACT_EVENT_COMMIT:
			/* Inside a procedure, or a utility that commits on its way, there is more to cancel. */
			finish(XactLastCommitEnd, ActivePortal == NULL);
			return;

		case XACT_EVENT_PREPARE:
			finish(flushed_lsn(), ActivePortal == NULL);
			return;

		case XACT_EVENT_ABORT:
			must_be_confirmed = may_be_promised = false;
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

/* After the next start this server would have no fence: a primary that was replaced meanwhile would be a second one. */
static void
keep_library(VariableSetStmt *set)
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

/* Emptying the list acknowledges all who wait; who may do that is the cluster, by its committed durability set. */
static void
check_alter_system(const AlterSystemStmt *statement)
{
	const char *name = statement->setstmt->name;
	bool		own = name != NULL && pg_strcasecmp(name, "pg_replica.required_standbys") == 0;
	bool		list = name == NULL || pg_strcasecmp(name, "synchronous_standby_names") == 0;

	if (!own && !(list && pg_replica_quorum_mode()))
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
					 "quorum mode by setting pg_replica.synchronous = async on every node.")));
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
	if (!pg_replica_quorum_mode() && standbys_asked_for() == 0)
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
	/* The standard function may free the tree of a transaction statement. */
	bool		finishes = pg_replica_finishes_prepared(statement->utilityStmt);

	if (IsA(statement->utilityStmt, AlterSystemStmt))
	{
#if PG_VERSION_NUM >= 170000
		/* An operator who keeps people from ALTER SYSTEM does not mean the agent, which follows and fails over by it. */
		if (pg_replica_is_marker_session())
			AllowAlterSystem = true;
#endif
		check_alter_system((const AlterSystemStmt *) statement->utilityStmt);
		keep_library(((const AlterSystemStmt *) statement->utilityStmt)->setstmt);
	}
	if (finishes && pg_replica_is_repairing())
	{
		finish_prepared_as_repair(UTILITY_ARGUMENTS);
		return;
	}
	/* An error from here on aborts the transaction, and the callback for that releases the cancel. */
	if (finishes && concerns_this_session())
		begin();
	else if (finishes)
		may_be_promised = answers_somebody();
	(previous_process_utility ? previous_process_utility : standard_ProcessUtility) (UTILITY_ARGUMENTS);
	if (finishes)
		finish_prepared(true);
}

void
pg_replica_install_sync_wait(void)
{
	previous_process_utility = ProcessUtility_hook;
	ProcessUtility_hook = process_utility;
}
