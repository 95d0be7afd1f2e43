/*
 * stall.c
 *		Keeps commits that wait for the standbys from filling the server.
 *
 * Once its record is written, a commit can only wait, even if its client has gone. An application that gives up on each request
 * and sends the next would soon use up max_connections. So when a commit has waited for STALL_MS, new commits are held before
 * their records, where they can still roll back. The waiting commits also keep their locks, so many abandoned requests never get
 * that far. Every statement that begins during a stall therefore ends when its client has gone.
 *
 * A stall is not a state that somebody must end. It is derived from the processes that are waiting at this moment, so it is
 * over as soon as they have been confirmed, released or ended. The hold permits nothing: a commit that passes it waits as usual.
 */
#include "postgres.h"

#include <poll.h>
#include <signal.h>

#include "access/xact.h"
#include "libpq/auth.h"
#include "libpq/libpq-be.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "port/atomics.h"
#include "postmaster/autovacuum.h"
#include "replication/walsender.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "storage/proc.h"
#include "storage/shmem.h"
#include "tcop/tcopprot.h"
#include "utils/timestamp.h"

#include "base/common.h"
#include "base/lease.h"
#include "fence/lapse.h"
#include "fence/quorum.h"
#include "fence/stall.h"

#define STALL_MS 3000
/*
 * A held commit observes statement_timeout only once the standbys have confirmed nothing for this long. So a short outage causes no
 * error, and neither do standbys that work through the WAL of a bulk load.
 */
#define SHORT_OUTAGE_MS 5000
#define RECHECK_MS 50
#define CLIENT_CHECK_MS 250
/* Asks a backend to check its client. PostgreSQL's servers do not use this signal, and a process without a handler ignores it. */
#define CLIENT_CHECK_SIGNAL SIGWINCH

/* All times are by CLOCK_BOOTTIME. */
typedef struct StallShared
{
	/* No stall can begin before this time. It spares almost every commit a scan of the processes. */
	pg_atomic_uint64 clear_until_ns;
	/* The position that the standbys had confirmed at the last scan, and when a scan first saw it. */
	pg_atomic_uint64 confirmed;
	pg_atomic_uint64 confirmed_ns;
	char		padding[PG_CACHE_LINE_SIZE];

	/* The earliest time at which each committing process can have begun to wait, or 0, by the index of its PGPROC. */
	pg_atomic_uint64 began_ns[FLEXIBLE_ARRAY_MEMBER];
} StallShared;

static StallShared *shared = NULL;
static bool clock_is_running = false;
static ClientAuthentication_hook_type previous_authentication = NULL;

/* The start time of a statement that must finish even without its client. */
static volatile TimestampTz spared_statement = 0;

/* Returns MaxBackends, which before version 15 is not yet set when a library requests shared memory. */
static int
max_backends(void)
{
#if PG_VERSION_NUM >= 150000
	return MaxBackends;
#else
	return MaxConnections + autovacuum_max_workers + 1 + max_worker_processes + max_wal_senders;
#endif
}

Size
pg_replica_stall_size(void)
{
	return add_size(offsetof(StallShared, began_ns), mul_size(max_backends(), sizeof(pg_atomic_uint64)));
}

/* The caller holds AddinShmemInitLock. */
void
pg_replica_stall_attach(void)
{
	bool		found;

	shared = ShmemInitStruct("pg_replica stall", pg_replica_stall_size(), &found);
	if (found)
		return;
	pg_atomic_init_u64(&shared->clear_until_ns, 0);
	pg_atomic_init_u64(&shared->confirmed, InvalidXLogRecPtr);
	pg_atomic_init_u64(&shared->confirmed_ns, 0);
	for (int i = 0; i < max_backends(); i++)
		pg_atomic_init_u64(&shared->began_ns[i], 0);
}

/* ---- how long commits have waited ---- */

static pg_atomic_uint64 *
own_clock(void)
{
	return &shared->began_ns[MyProc - ProcGlobal->allProcs];
}

void
pg_replica_start_commit_clock(void)
{
	clock_is_running = true;
	pg_atomic_write_u64(own_clock(), pg_replica_boottime_ns());
}

void
pg_replica_restart_commit_clock(void)
{
	if (clock_is_running)
		pg_replica_start_commit_clock();
}

void
pg_replica_stop_commit_clock(void)
{
	if (clock_is_running)
		pg_atomic_write_u64(own_clock(), 0);
	clock_is_running = false;
}

static void
note_progress(uint64 now_ns)
{
	XLogRecPtr	confirmed = pg_replica_confirmed_lsn();

	if (confirmed == pg_atomic_read_u64(&shared->confirmed))
		return;
	/* The exchange is a barrier, so whoever finds the new position also finds its time. */
	(void) pg_atomic_exchange_u64(&shared->confirmed_ns, now_ns);
	pg_atomic_write_u64(&shared->confirmed, confirmed);
}

/*
 * Also renews clear_until_ns. No hook marks the start of a wait for the standbys, so the scan restarts the clock of each commit that
 * is doing something else: queuing behind a NOTIFY, flushing to a slow disk, or waiting for replay under remote_apply. Such a
 * delay says nothing about the standbys. Each status request of the agent is a scan, so little of that time is ever counted.
 */
int64
pg_replica_oldest_wait_ms(void)
{
	uint64		now_ns = pg_replica_boottime_ns();
	uint64		earliest_ns = now_ns;
	bool		has_waiter = false;

	note_progress(now_ns);
	for (int i = 0; i < MaxBackends; i++)
	{
		uint64		began_ns = pg_atomic_read_u64(&shared->began_ns[i]);

		if (began_ns == 0)
			continue;
		if (pg_replica_waits_for_flush(&ProcGlobal->allProcs[i]))
		{
			has_waiter = true;
			earliest_ns = Min(earliest_ns, began_ns);
		}
		else if (began_ns < now_ns)
			(void) pg_atomic_compare_exchange_u64(&shared->began_ns[i], &began_ns, now_ns);
	}
	pg_atomic_write_u64(&shared->clear_until_ns, earliest_ns + STALL_MS * NANOS_PER_MILLI);
	return has_waiter ? (int64) ((now_ns - earliest_ns) / NANOS_PER_MILLI) : -1;
}

/* Workers are not held. Their number is limited, and nobody abandons their requests. */
bool
pg_replica_is_stalled(void)
{
	return MyProcPort != NULL && pg_replica_boottime_ns() >= pg_atomic_read_u64(&shared->clear_until_ns) &&
		pg_replica_oldest_wait_ms() >= STALL_MS;
}

/* ---- the hold ---- */

/* Unlike a read, POLLRDHUP also sees an end that follows unread messages, such as the client's Terminate. */
static bool
client_has_gone(void)
{
	struct pollfd client = {MyProcPort->sock, POLLRDHUP, 0};

	return poll(&client, 1, 0) > 0;
}

void
pg_replica_await_end_of_stall(void)
{
	int64		stall_ms;

	ereport(NOTICE,
			(errmsg("pg_replica: this commit is held, because the standbys are not confirming earlier commits"),
			 errdetail("It continues when they do. Until then, a cancel, a timeout or a disconnection rolls the transaction back."),
			 errhint("Run pg_replica doctor to find the cause.")));
	while ((stall_ms = pg_replica_oldest_wait_ms()) >= STALL_MS && INTERRUPTS_CAN_BE_PROCESSED())
	{
		if (stall_ms >= SHORT_OUTAGE_MS &&
			pg_replica_boottime_ns() >= pg_atomic_read_u64(&shared->confirmed_ns) + SHORT_OUTAGE_MS * NANOS_PER_MILLI)
			pg_replica_check_statement_timeout();
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, RECHECK_MS, WAIT_EVENT_SYNC_REP);
		ResetLatch(MyLatch);
		if (client_has_gone())
			ClientConnectionLost = InterruptPending = true;
		CHECK_FOR_INTERRUPTS();
	}
	/* Set the latch again, because the loop may have consumed a wakeup that was meant for the caller. */
	SetLatch(MyLatch);
}

/* ---- abandoned statements ---- */

void
pg_replica_spare_statement(void)
{
	spared_statement = GetCurrentStatementStartTimestamp();
}

/*
 * Ends the session if its client has gone, and its statement is younger than the oldest waiting commit. An older statement, such as
 * a CREATE INDEX whose terminal was closed, runs on as it would without a stall.
 */
static void
on_client_check(SIGNAL_ARGS)
{
	int			saved_errno = errno;
	int64		stalled_ns = (int64) (pg_replica_boottime_ns() - pg_atomic_read_u64(&shared->clear_until_ns));
	TimestampTz began = GetCurrentStatementStartTimestamp();

	if (stalled_ns >= 0 && began != spared_statement && !proc_exit_inprogress &&
		(GetCurrentTimestamp() - began) / 1000 <= STALL_MS + stalled_ns / NANOS_PER_MILLI && client_has_gone())
	{
		ClientConnectionLost = InterruptPending = true;
		SetLatch(MyLatch);
	}
	errno = saved_errno;
}

/*
 * A backend cannot start such checks by itself, because it locks a statement's tables before any hook runs.
 * client_connection_check_interval would also apply outside a stall, and version 13 lacks it.
 */
long
pg_replica_check_clients(void)
{
	int64		wait_ms = Max(pg_replica_oldest_wait_ms(), 0);

	if (wait_ms < STALL_MS)
		return STALL_MS - wait_ms;
	/* The clients' backends come first. */
	for (int i = 0; i < MaxConnections; i++)
	{
		volatile PGPROC *proc = &ProcGlobal->allProcs[i];
		pid_t		pid = proc->pid;

		if (pid > 0 && proc->wait_event_info != WAIT_EVENT_CLIENT_READ && proc->wait_event_info != WAIT_EVENT_SYNC_REP)
			(void) kill(pid, CLIENT_CHECK_SIGNAL);
	}
	return CLIENT_CHECK_MS;
}

static void
authenticated(Port *port, int status)
{
	if (previous_authentication)
		previous_authentication(port, status);
	if (status == STATUS_OK && !am_walsender)
		pqsignal(CLIENT_CHECK_SIGNAL, on_client_check);
}

void
pg_replica_install_stall(void)
{
	previous_authentication = ClientAuthentication_hook;
	ClientAuthentication_hook = authenticated;
}
