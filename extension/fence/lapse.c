/*
 * lapse.c
 *		Makes a process wait for the renewal of a lease that has lapsed.
 *
 * A lease has lapsed if it has timed out but is still open. The usual cause is a short pause or network outage, and a renewal
 * follows. So the fence waits before it refuses: until the lease is renewed or closed, or for pg_replica.lease_wait.
 *
 * Nothing here decides whether a write is allowed. A wait only repeats pg_replica_fence_state() and returns its last result,
 * so a mistake about when to wait costs time or causes an error, but cannot acknowledge a commit.
 *
 * Waiters sleep on their latches. With a condition variable, the supervisor would need a spinlock that a frozen waiter may hold.
 */
#include "postgres.h"

#include <fcntl.h>
#include <signal.h>
#include <unistd.h>

#include "access/xact.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "port/atomics.h"
#include "postmaster/bgworker.h"
#include "replication/walsender.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "storage/lock.h"
#include "storage/proc.h"
#include "storage/shmem.h"
#include "utils/pidfile.h"
#include "utils/timeout.h"
#include "utils/timestamp.h"

#include "base/common.h"
#include "base/lease.h"
#include "base/settings.h"
#include "fence/fence_state.h"
#include "fence/lapse.h"

/* How often a waiter polls the conditions that set no latch: its time limits and the postmaster's lock file. */
#define RECHECK_MS 100

#if PG_VERSION_NUM >= 170000
#define holds_lock(tag, mode) LockHeldByMe(tag, mode, false)
#else
#define holds_lock(tag, mode) LockHeldByMe(tag, mode)
#endif

static pg_atomic_uint32 *has_waiters = NULL;
static uint32 wait_event = PG_WAIT_EXTENSION;

Size
pg_replica_lapse_size(void)
{
	return sizeof(pg_atomic_uint32);
}

/* The caller holds AddinShmemInitLock. */
void
pg_replica_lapse_attach(void)
{
	bool		found;

	has_waiters = ShmemInitStruct("pg_replica lapse", pg_replica_lapse_size(), &found);
	if (!found)
		pg_atomic_init_u32(has_waiters, 0);
#if PG_VERSION_NUM >= 170000
	/*
	 * Register the wait event now. That can throw, so it cannot be left to the first wait, which may follow a commit.
	 */
	wait_event = WaitEventExtensionNew("PgReplicaLease");
#endif
}

/*
 * Wakes every process if any is waiting. Lapses are rare and every process tolerates a spurious wakeup, so no list of
 * waiters is kept.
 */
void
pg_replica_wake_lease_waiters(void)
{
	if (pg_atomic_exchange_u32(has_waiters, 0) == 0)
		return;
	for (int i = 0; i < MaxBackends; i++)
		if (ProcGlobal->allProcs[i].pid != 0)
			SetLatch(&ProcGlobal->allProcs[i].procLatch);
}

/* ---- who waits ---- */

static bool
is_worker_of(const char *library)
{
	return MyBgworkerEntry != NULL && strcmp(MyBgworkerEntry->bgw_library_name, library) == 0;
}

bool
pg_replica_is_foreign_worker(void)
{
	return MyBgworkerEntry != NULL && !is_worker_of("postgres") && !is_worker_of("pg_replica");
}

/*
 * Reads the postmaster's lock file, for processes in which CHECK_FOR_INTERRUPTS() would miss a shutdown. Many workers block
 * SIGTERM or only set a private flag, an exiting backend ignores it, and WAL senders do not get it. Safe in a signal handler.
 */
bool
pg_replica_server_is_stopping(void)
{
	char		text[3 * MAXPGPATH];
	int			fd = open("postmaster.pid", O_RDONLY);
	ssize_t		length;
	const char *line = text;

	if (fd < 0)
		return false;
	length = read(fd, text, sizeof(text) - 1);
	close(fd);
	text[Max(length, 0)] = '\0';
	for (int number = 1; number < LOCK_FILE_LINE_PM_STATUS; number++)
	{
		line = strchr(line, '\n');
		if (line == NULL)
			return false;
		line++;
	}
	return strncmp(line, PM_STATUS_STOPPING, strlen(PM_STATUS_STOPPING)) == 0;
}

/*
 * True if another process waits for a lock that this one holds. The lock table is read without its locks, and nothing is
 * allocated, because this can run after a commit. Entries are reused but never unmapped, so a race only gives a wrong answer.
 */
static bool
blocks_another_process(void)
{
	for (int i = 0; i < MaxBackends; i++)
	{
		volatile PGPROC *proc = &ProcGlobal->allProcs[i];
		const LOCK *awaited = proc->waitLock;
		LOCKMODE	wanted = proc->waitLockMode;

		if (awaited == NULL)
			continue;
		for (LOCKMODE mode = AccessShareLock; mode <= AccessExclusiveLock; mode++)
			if (DoLockModesConflict(mode, wanted) && holds_lock(&awaited->tag, mode))
				return true;
	}
	return false;
}

bool
pg_replica_may_await_lease(void)
{
	/* The renewal comes from the agent, so the agent must never wait for it. */
	if (is_worker_of("pg_replica") || pg_replica_marker_key_matches(pg_replica_marker_key))
		return false;

	/*
	 * Another extension's worker waits longer, because it has no other server to turn to, and one error may end it for
	 * good. It waits until this server opens again or stops, unless the promotion marker is blocked, possibly by the
	 * worker's own locks or xmin. Once clients have stopped waiting, it also gives way to any process that waits for
	 * its locks, because reads must continue without a majority.
	 */
	if (pg_replica_is_foreign_worker())
		return (pg_replica_lease_read().open || !pg_replica_lease_allows_repair()) && !pg_replica_server_is_stopping() &&
			(pg_replica_lease_wait_left_ms() > 0 || !blocks_another_process());
	if (pg_replica_lease_wait_left_ms() == 0)
		return false;
	return !((am_walsender || proc_exit_inprogress) && pg_replica_server_is_stopping());
}

/* ---- the wait ---- */

/*
 * Raises the error of statement_timeout if that has passed. PostgreSQL stops the statement's timer before it commits,
 * so a wait at that point has to watch the time itself.
 */
void
pg_replica_check_statement_timeout(void)
{
	TimestampTz start = Max(GetCurrentStatementStartTimestamp(), get_timeout_start_time(STATEMENT_TIMEOUT));

	if (MyProcPort == NULL || am_walsender || InterruptHoldoffCount != 0 || QueryCancelHoldoffCount != 0)
		return;
	if (StatementTimeout > 0 && !get_timeout_active(STATEMENT_TIMEOUT) &&
		TimestampDifferenceExceeds(start, GetCurrentTimestamp(), StatementTimeout))
		ereport(ERROR,
				(errcode(ERRCODE_QUERY_CANCELED),
				 errmsg("canceling statement due to statement timeout")));
}

/*
 * Waits for a renewal, but not past `limit_ns` by CLOCK_BOOTTIME, and returns the last state. Does not throw while
 * interrupts are held off.
 */
FenceState
pg_replica_await_lease_until(FenceState state, uint64 limit_ns)
{
	while (state != FENCE_CLEAR && pg_replica_may_await_lease() && !ProcDiePending && pg_replica_boottime_ns() < limit_ns)
	{
		/* The exchange is a barrier: either the supervisor sees the flag, or this process sees the changed lease. */
		(void) pg_atomic_exchange_u32(has_waiters, 1);
		if (pg_replica_fence_state(false) != FENCE_CLEAR &&
			(WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_POSTMASTER_DEATH, RECHECK_MS, wait_event) & WL_POSTMASTER_DEATH))
			break;
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
		pg_replica_check_statement_timeout();
		state = pg_replica_fence_state(false);
	}
	/* Set the latch again, because the loop may have consumed a wakeup that was meant for the caller. */
	SetLatch(MyLatch);
	return state;
}

/* Waits while the transaction can still roll back, so a cancel or a timeout raises its usual error. */
FenceState
pg_replica_await_lease(FenceState state)
{
	sigset_t	cancel;
	sigset_t	before;

	if (state == FENCE_CLEAR || !pg_replica_may_await_lease())
		return state;

	/*
	 * Allow cancels during the wait. In quorum mode, sync_wait.c has already blocked them for this commit. After an
	 * error it would unblock them anyway.
	 */
	sigemptyset(&cancel);
	sigaddset(&cancel, SIGINT);
	sigprocmask(SIG_UNBLOCK, &cancel, &before);
	state = pg_replica_await_lease_until(state, PG_UINT64_MAX);
	sigprocmask(SIG_SETMASK, &before, NULL);
	CHECK_FOR_INTERRUPTS();
	return state;
}

/* Waits when the commit record is written, and never throws. Termination ends the wait, but a cancel does not. */
FenceState
pg_replica_await_lease_to_reply(FenceState state, bool statement_is_done)
{
	if (state == FENCE_CLEAR || !pg_replica_may_await_lease())
		return state;
	HOLD_INTERRUPTS();
	state = pg_replica_await_lease_until(state, PG_UINT64_MAX);
	/*
	 * Discard a pending cancel. It could replace the result with an error, and the client would repeat committed work.
	 */
	if (statement_is_done && MyProcPort != NULL)
	{
		disable_timeout(STATEMENT_TIMEOUT, false);
		QueryCancelPending = false;
	}
	RESUME_INTERRUPTS();
	return state;
}
