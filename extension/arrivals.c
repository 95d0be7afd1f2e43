/*
 * arrivals.c
 *		Clients that connect to a server which is about to open as primary wait for that.
 *
 * Told that the server is read-only, they would hang up, try the other hosts and come again: each time a process, a handshake
 * and a password check, on the processor that the promotion needs. And who tries only once would fail for a few milliseconds.
 * The agent says when (src/agent/server/connection-hold.ts). This is no part of the fence: who has waited is fenced like everybody else.
 */
#include "pg_replica.h"

#include <sys/socket.h>

#include "access/xact.h"
#include "libpq/auth.h"
#include "libpq/libpq-be.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/postmaster.h"
#include "replication/walsender.h"
#include "storage/condition_variable.h"
#include "storage/proc.h"
#include "storage/shmem.h"
#include "utils/ps_status.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

/* How the application_name of the agent and of the tools begins. Whoever else takes such a name only does not wait. */
#define OWN_PREFIX "pg_replica"

typedef struct ArrivalsShared
{
	pg_atomic_uint64 until_ns;	/* by CLOCK_BOOTTIME, so that it ends without the agent, too; 0: nobody waits */
	pg_atomic_uint64 drain_until_ns;	/* the same for new transactions */
	ConditionVariable admitted;
} ArrivalsShared;

static ArrivalsShared *shared = NULL;
static ClientAuthentication_hook_type previous_authentication = NULL;

Size
pg_replica_arrivals_size(void)
{
	return sizeof(ArrivalsShared);
}

/* The caller holds AddinShmemInitLock. */
void
pg_replica_arrivals_attach(void)
{
	bool		found;

	shared = ShmemInitStruct("pg_replica arrivals", sizeof(ArrivalsShared), &found);
	if (found)
		return;
	pg_atomic_init_u64(&shared->until_ns, 0);
	pg_atomic_init_u64(&shared->drain_until_ns, 0);
	ConditionVariableInit(&shared->admitted);
}

static uint64
from_now_ns(int ms)
{
	return pg_replica_boottime_ns() + (uint64) ms * NANOS_PER_MILLI;
}

void
pg_replica_hold_arrivals(void)
{
	pg_atomic_write_u64(&shared->until_ns, from_now_ns(pg_replica_connection_wait_ms));
}

void
pg_replica_admit_arrivals(void)
{
	if (pg_atomic_exchange_u64(&shared->until_ns, 0) != 0)
		ConditionVariableBroadcast(&shared->admitted);
}

/* Until the hold ends, but not beyond `limit_ns`. */
static long
left_ms(uint64 limit_ns)
{
	uint64		until_ns = pg_atomic_read_u64(&shared->until_ns);
	uint64		now_ns = pg_replica_boottime_ns();

	until_ns = Min(until_ns, limit_ns);
	return until_ns > now_ns ? (long) ((until_ns - now_ns) / NANOS_PER_MILLI) : 0;
}

/* PostgreSQL looks at the reserved connections only after the authentication: nobody may wait on one of them. */
static bool
leaves_reserve_free(void)
{
#if PG_VERSION_NUM >= 160000
	int			free_procs;

	return HaveNFreeProcs(SuperuserReservedConnections + ReservedConnections + 1, &free_procs);
#else
	return HaveNFreeProcs(ReservedBackends + 1);
#endif
}

/* The opening may be waiting for them: standbys, those that are rewound to become one, and hooks on this host. */
static bool
is_exempt(const Port *port)
{
	return am_walsender || port->laddr.addr.ss_family == AF_UNIX ||
		(port->application_name != NULL && strncmp(port->application_name, OWN_PREFIX, strlen(OWN_PREFIX)) == 0);
}

uint64
pg_replica_connection_wait_limit_ns(void)
{
	/* authentication_timeout is still running. */
	return from_now_ns(Min(pg_replica_connection_wait_ms, AuthenticationTimeout * 1000 / 2));
}

static void
wait_for_opening(void)
{
	/* A hold may be begun anew. */
	uint64		limit_ns = pg_replica_connection_wait_limit_ns();
	long		wait_ms;

	/* With a snapshot this process could be in the way of replay, which the promotion waits for. */
	InvalidateCatalogSnapshot();
	set_ps_display("waiting for the primary to open");
	ConditionVariablePrepareToSleep(&shared->admitted);
	while ((wait_ms = left_ms(limit_ns)) > 0)
		(void) ConditionVariableTimedSleep(&shared->admitted, wait_ms, PG_WAIT_EXTENSION);
	ConditionVariableCancelSleep();
}

/* The client has not been told yet that it is in, nor anything about the server. */
static void
authenticated(Port *port, int status)
{
	if (previous_authentication)
		previous_authentication(port, status);
	if (status == STATUS_OK && left_ms(PG_UINT64_MAX) > 0 && !is_exempt(port) && leaves_reserve_free())
		wait_for_opening();
}

void
pg_replica_install_arrivals(void)
{
	previous_authentication = ClientAuthentication_hook;
	ClientAuthentication_hook = authenticated;
}

/* ---- new transactions on a primary that drains for a switchover ---- */

static long
drain_left_ms(void)
{
	uint64		until_ns = pg_atomic_read_u64(&shared->drain_until_ns);
	uint64		now_ns = pg_replica_boottime_ns();

	return until_ns > now_ns ? (long) ((until_ns - now_ns) / NANOS_PER_MILLI) : 0;
}

/* Starts or extends the hold; 0 ends it. */
void
pg_replica_hold_transactions(int ms)
{
	if (ms == 0 || drain_left_ms() == 0)
		pg_replica_set_drain_since(ms == 0 ? 0 : GetCurrentTimestamp());
	pg_atomic_write_u64(&shared->drain_until_ns, from_now_ns(ms));
	if (ms == 0)
		ConditionVariableBroadcast(&shared->admitted);
}

/* Called before a statement executes. The wait event tells the agent that the transaction need not be waited for. */
void
pg_replica_await_drain(void)
{
	long		wait_ms;

	/* The statement is older than its transaction if it commits internally, as VACUUM and procedures do. */
	if (MyProcPort == NULL || am_walsender || drain_left_ms() == 0 || !IsTransactionState() ||
		Min(GetCurrentTransactionStartTimestamp(), GetCurrentStatementStartTimestamp()) < pg_replica_drain_since())
		return;
	/* An operator must be able to find and end the sessions that block the drain. */
	if (is_exempt(MyProcPort) && superuser_arg(GetSessionUserId()))
		return;
	ConditionVariablePrepareToSleep(&shared->admitted);
	while ((wait_ms = drain_left_ms()) > 0)
		(void) ConditionVariableTimedSleep(&shared->admitted, wait_ms, WAIT_EVENT_PROMOTE);
	ConditionVariableCancelSleep();
}
