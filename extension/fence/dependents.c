/*
 * dependents.c
 *		Tracks the sessions that depend on the lease, decides when they may read, and ends them on a fenced server.
 *
 * A client that has found a writable primary trusts it: that its rows are current, and that nobody else has its advisory locks.
 * Both are true only under the lease, because a primary that is cut off cannot know whether it has been replaced. Such a session
 * is a "dependent". In quorum mode its reads wait for the lease, as its writes do. In both modes the supervisor's "sweep" ends
 * it once the server is fenced, that is, when the lease has ended and clients no longer wait for a renewal. A session that
 * begins on a fenced server is told that it is on a standby, and reads freely.
 *
 * The sweep, like a shutdown, also ends commits that wait for a standby (termination.c). Such a commit is "cut short": PostgreSQL
 * makes it visible and delivers its notifications, although no standby may have it.
 *
 * For example, a primary is cut off while a payment commits, and its successor never gets that payment. No dependent may see it:
 *
 * - Dependents from before the sweep get no further answer, even if the signal has not reached them yet.
 * - Later dependents exist only if the lease was renewed after all. Their reads wait until the standbys have confirmed
 *   the payment.
 */
#include "postgres.h"

#include <signal.h>

#include "access/transam.h"
#include "access/xact.h"
#include "catalog/pg_class.h"
#include "libpq/libpq-be.h"
#include "miscadmin.h"
#include "nodes/parsenodes.h"
#include "pgstat.h"
#include "port/atomics.h"
#include "storage/ipc.h"
#include "storage/pmsignal.h"
#include "storage/proc.h"
#include "storage/shmem.h"
#include "utils/acl.h"
#include "utils/lsyscache.h"

#include "base/common.h"
#include "base/lease.h"
#include "fence/dependents.h"
#include "fence/fence_state.h"
#include "fence/lapse.h"
#include "fence/quorum.h"

/* How often a read checks whether the standbys have confirmed a commit that was cut short. */
#define CONFIRMATION_POLL_MS 10

typedef struct DependentsShared
{
	pg_atomic_uint32 sweeps;	/* how many have begun */
	pg_atomic_uint32 is_sweeping;	/* from a sweep's beginning until the lease returns */
	pg_atomic_uint32 cutting_short; /* how many commits are being cut short, and have yet to report their ends */
	pg_atomic_uint64 cut_short; /* the end of the last commit that was cut short, or 0 */

	/* Each dependent's PID, by the index of its PGPROC. Client backends have the first max_connections of those. */
	pg_atomic_uint32 pids[FLEXIBLE_ARRAY_MEMBER];
} DependentsShared;

typedef enum Dependence
{
	DEPENDENCE_EXEMPT,			/* also every process that has no client */
	DEPENDENCE_NOT_YET,			/* it has seen only a standby or a fenced server */
	DEPENDENCE_ON_LEASE
} Dependence;

static DependentsShared *shared = NULL;

static Dependence dependence = DEPENDENCE_EXEMPT;

/*
 * True for a member of pg_monitor that has so far read only catalogs and statistics. Its dependence is tracked, but has no effect.
 * A monitoring tool thus keeps working during a lapse, while an application with the same role gets no outdated row.
 */
static bool is_monitoring = false;

/* The count of sweeps and the token's version when this session became a dependent. */
static uint32 sweeps_at_start = 0;
static uint64 token_at_start = 0;

Size
pg_replica_dependents_size(void)
{
	return add_size(offsetof(DependentsShared, pids), mul_size(MaxConnections, sizeof(pg_atomic_uint32)));
}

/* The caller holds AddinShmemInitLock. */
void
pg_replica_dependents_attach(void)
{
	bool		found;

	shared = ShmemInitStruct("pg_replica dependents", pg_replica_dependents_size(), &found);
	if (found)
		return;
	pg_atomic_init_u32(&shared->sweeps, 0);
	pg_atomic_init_u32(&shared->is_sweeping, 0);
	pg_atomic_init_u32(&shared->cutting_short, 0);
	pg_atomic_init_u64(&shared->cut_short, InvalidXLogRecPtr);
	for (int i = 0; i < MaxConnections; i++)
		pg_atomic_init_u32(&shared->pids[i], 0);
}

/* ---- which sessions depend on the lease ---- */

static bool
is_dependent(void)
{
	return dependence == DEPENDENCE_ON_LEASE && !is_monitoring;
}

static void
set_dependence(Dependence value)
{
	ptrdiff_t	index = MyProc - ProcGlobal->allProcs;

	dependence = value;
	if (index < MaxConnections)
		(void) pg_atomic_exchange_u32(&shared->pids[index], is_dependent() ? MyProcPid : 0);
}

/* Makes this session a dependent if the server reports that it is writable, as it still does during a lapse. Never throws. */
void
pg_replica_update_dependence(void)
{
	if (likely(dependence != DEPENDENCE_NOT_YET))
		return;
	/* These are read first, so that a sweep that overlooks this session still ends it at its next answer. */
	sweeps_at_start = pg_atomic_read_u32(&shared->sweeps);
	token_at_start = pg_replica_token_version();
	pg_read_barrier();
	if (pg_replica_lease_is_open() || pg_replica_lease_wait_left_ms() > 0)
		set_dependence(DEPENDENCE_ON_LEASE);
}

/* Removes this session's PID, which an unrelated process may get later. Before version 17, the PGPROC keeps that PID too. */
static void
forget_session(int code, Datum arg)
{
	set_dependence(DEPENDENCE_EXEMPT);
}

/* Called when a client has authenticated, before its login can wait for the lease. A login that waits began on the primary too. */
void
pg_replica_begin_login(void)
{
	on_shmem_exit(forget_session, 0);
	set_dependence(DEPENDENCE_NOT_YET);
	pg_replica_update_dependence();
}

/* True for a session that never becomes a dependent, and so may read outdated rows. docs/reference/connections.md lists them. */
static bool
is_exempt(void)
{
	const char *name = MyProcPort->application_name != NULL ? MyProcPort->application_name : "";

	/*
	 * Exempt our own sessions, on which the renewal may depend, and pg_dump. A dump reads one snapshot, and ending it
	 * could waste hours.
	 */
	if (strncmp(name, "pg_replica", strlen("pg_replica")) == 0 || strcmp(name, "pg_dump") == 0)
		return true;
	/* Exempt a superuser only on a Unix socket or in psql, because many applications log in as one. */
	return superuser_arg(GetSessionUserId()) && (MyProcPort->laddr.addr.ss_family == AF_UNIX || strcmp(name, "psql") == 0);
}

/* Membership alone is not enough. From version 16 on, whoever creates a role is its member, without any of its rights. */
static bool
has_monitoring_role(void)
{
	Oid			role = GetSessionUserId();

	return !superuser_arg(role) && has_privs_of_role(role, get_role_oid("pg_monitor", false));
}

/*
 * Applies is_exempt() once the session's role is known. This is called before each commit, and acts on the first, which ends the
 * transaction that sets up the session.
 */
void
pg_replica_finish_login(void)
{
	static bool has_logged_in = false;

	if (likely(has_logged_in) || dependence == DEPENDENCE_EXEMPT)
		return;
	has_logged_in = true;
	if (is_exempt())
		set_dependence(DEPENDENCE_EXEMPT);
	else if (has_monitoring_role())
	{
		is_monitoring = true;
		set_dependence(dependence);
	}
}

/* Treats this session as an application's, as if from its login. A sweep that has spared it ends it at its next answer. */
void
pg_replica_end_monitoring(void)
{
	if (likely(!is_monitoring))
		return;
	is_monitoring = false;
	set_dependence(dependence);
}

/* Called with a statement's range table, before the check of its start. A view's tables are in that list too. */
void
pg_replica_note_relations(const List *range_table)
{
	ListCell   *cell;

	if (likely(!is_monitoring))
		return;
	foreach(cell, range_table)
	{
		const RangeTblEntry *entry = lfirst(cell);

		if (entry->rtekind == RTE_RELATION && entry->relid >= FirstNormalObjectId && entry->relkind != RELKIND_VIEW)
			pg_replica_end_monitoring();
	}
}

/* Called before a function runs. A session that elects a leader with an advisory lock may never read a table. */
void
pg_replica_note_function(Oid function)
{
	const char *name;

	if (likely(!is_monitoring) || function >= FirstNormalObjectId)
		return;
	name = get_func_name(function);
	if (name != NULL && strstr(name, "_advisory_") != NULL && strstr(name, "_unlock") == NULL)
		pg_replica_end_monitoring();
}

/* ---- when a dependent may read ---- */

/* True if a sweep has begun since this session became a dependent. */
bool
pg_replica_session_was_ended(void)
{
	return is_dependent() && pg_atomic_read_u32(&shared->sweeps) != sweeps_at_start;
}

bool
pg_replica_reads_need_lease(void)
{
	return is_dependent() && pg_replica_in_quorum_mode();
}

/* Announces that this process's commit may become visible unconfirmed. Safe in a signal handler. */
void
pg_replica_begin_cut_short(void)
{
	pg_atomic_fetch_add_u32(&shared->cutting_short, 1);
}

/* Replaces that announcement with the commit's end, which is invalid after an abort. The recorded position only advances. */
void
pg_replica_end_cut_short(XLogRecPtr end)
{
	uint64		known = pg_atomic_read_u64(&shared->cut_short);

	/* Nothing was promised for a commit in asynchronous mode. */
	if ((uint32) pg_replica_published_promise() == 0)
		end = InvalidXLogRecPtr;
	/* A failed exchange updates `known`. */
	while (known < end && !pg_atomic_compare_exchange_u64(&shared->cut_short, &known, end))
		;
	pg_atomic_fetch_sub_u32(&shared->cutting_short, 1);
}

/* True if a commit that was cut short may be visible, and a failover could still lose it. */
static bool
has_unconfirmed_commit(void)
{
	XLogRecPtr	end;

	if ((uint32) pg_replica_published_promise() == 0)
		return false;
	if (pg_atomic_read_u32(&shared->cutting_short) > 0)
		return true;
	pg_read_barrier();
	end = pg_atomic_read_u64(&shared->cut_short);
	return end != InvalidXLogRecPtr && !pg_replica_is_confirmed(end);
}

/*
 * Waits until a session whose reads need the lease may be answered. Returns false if the session must end instead. `state` is
 * what the caller has just found. Does not throw while interrupts are held off.
 */
bool
pg_replica_await_readable(FenceState state)
{
	for (;;)
	{
		if (unlikely(state != FENCE_CLEAR))
			state = pg_replica_await_lease(state);
		/* Also give up if the postmaster has died, because that too ends the commits that wait for a standby. */
		if (state != FENCE_CLEAR || pg_replica_session_was_ended() || pg_replica_token_version() != token_at_start ||
			!PostmasterIsAlive())
			return false;
		if (likely(!has_unconfirmed_commit()))
			return true;
		if (ProcDiePending)
			return false;
		pgstat_report_wait_start(WAIT_EVENT_SYNC_REP);
		pg_usleep(CONFIRMATION_POLL_MS * 1000L);
		pgstat_report_wait_end();
		CHECK_FOR_INTERRUPTS();
		state = pg_replica_fence_state(false);
	}
}

/* ---- the sweep ---- */

#if PG_VERSION_NUM >= 140000
#define transaction_id_of(proc) ((proc)->xid)
#define flags_of(proc) ((proc)->statusFlags)
#else
#define transaction_id_of(proc) (ProcGlobal->allPgXact[(proc)->pgprocno].xid)
#define flags_of(proc) (ProcGlobal->allPgXact[(proc)->pgprocno].vacuumFlags)
#endif
/*
 * Do not use isRegularBackend, which replaces isBackgroundWorker in version 18, because replication connections can
 * also run SQL.
 */
#define is_background_worker(proc) ((proc)->procgloballist == &ProcGlobal->bgworkerFreeProcs)

/* Stops all answers to the present dependents. Returns the horizon for pg_replica_sweep(), which is the next transaction ID. */
TransactionId
pg_replica_begin_sweep(void)
{
	pg_atomic_write_u32(&shared->is_sweeping, true);
	pg_atomic_fetch_add_u32(&shared->sweeps, 1);
#if PG_VERSION_NUM >= 140000
	return ReadNextTransactionId();
#else
	return ReadNewTransactionId();
#endif
}

void
pg_replica_end_sweep(void)
{
	if (pg_replica_is_sweeping())
		pg_atomic_write_u32(&shared->is_sweeping, false);
}

bool
pg_replica_is_sweeping(void)
{
	return pg_atomic_read_u32(&shared->is_sweeping);
}

/*
 * True for a client whose transaction ID precedes `horizon`. Such a transaction can no longer commit, but still holds its locks.
 * Later IDs belong to transactions on temporary tables, which a fenced server allows.
 */
static bool
has_written_before(volatile PGPROC *proc, TransactionId horizon)
{
	TransactionId xid = transaction_id_of(proc);

	return !is_background_worker(proc) && !(flags_of(proc) & PROC_IS_AUTOVACUUM) && TransactionIdIsValid(xid) &&
		TransactionIdPrecedes(xid, horizon);
}

/*
 * Terminates every dependent, and every other client whose transaction has written. The process array is read without locks, as in
 * pg_terminate_backend(). Returns the number of sessions signaled.
 */
int
pg_replica_sweep(TransactionId horizon)
{
	int			count = 0;

	for (int i = 0; i < ProcGlobal->allProcCount; i++)
	{
		volatile PGPROC *proc = &ProcGlobal->allProcs[i];
		pid_t		pid = proc->pid;
		bool		is_listed = i < MaxConnections && pg_atomic_read_u32(&shared->pids[i]) == pid;

		if (pid <= 0 || pid == MyProcPid || !(is_listed || has_written_before(proc, horizon)))
			continue;
		if (kill(pid, SIGTERM) == 0)
			count++;
	}
	return count;
}
