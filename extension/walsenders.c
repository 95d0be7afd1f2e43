/*
 * walsenders.c
 *		The walsenders of standbys in a failover: out of the way where the server ends, patient where it is promoted.
 */
#include "pg_replica.h"

#include <signal.h>
#include <sys/socket.h>
#include <unistd.h>

#include "libpq/auth.h"
#include "libpq/pqsignal.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "replication/slot.h"
#include "replication/walsender.h"
#include "replication/walsender_private.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "storage/pg_shmem.h"
#include "storage/pmsignal.h"
#include "storage/proc.h"
#include "storage/procsignal.h"
#include "storage/spin.h"
#include "utils/ps_status.h"
#include "utils/snapmgr.h"

/* InvalidBackendId, and INVALID_PROC_NUMBER from PostgreSQL 17 on: the process is looked for by its pid. */
#define ANY_PROCESS (-1)

/* Longer than a dead server's agent takes to give the lease back, also on a slow host. */
#define ORPHAN_REST_MS 500

/* About as long as it takes to make a slot. */
#define SLOT_POLL_MS 5

static ClientAuthentication_hook_type previous_authentication = NULL;

/* Without a lock, for which the supervisor must not wait. A free entry may have the same pid: then nothing is gained. */
static bool
has_database(pid_t pid)
{
	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
	{
		volatile PGPROC *proc = &ProcGlobal->allProcs[i];

		if (proc->pid == pid && OidIsValid(proc->databaseId))
			return true;
	}
	return false;
}

/*
 * Before the shutdown checkpoint the checkpointer tells every walsender that the server stops, and then looks every 10 ms whether all
 * have taken note (WalSndWaitStopping). At the first look they often have not. Told while the backends are still ending, they have.
 * A physical walsender goes on sending until the checkpoint has arrived, whenever it was told.
 */
void
pg_replica_prepare_walsenders_to_stop(void)
{
	for (int i = 0; i < max_wal_senders; i++)
	{
		WalSnd	   *sender = &WalSndCtl->walsnds[i];
		pid_t		pid;

		SpinLockAcquire(&sender->mutex);
		pid = sender->state == WALSNDSTATE_STREAMING ? sender->pid : 0;
		SpinLockRelease(&sender->mutex);
		/* A logical one would end as soon as it has caught up, before the last commits. One that has gone needs no signal. */
		if (pid != 0 && !has_database(pid))
			(void) SendProcSignal(pid, PROCSIG_WALSND_INIT_STOPPING, ANY_PROCESS);
	}
}

/*
 * The postmaster's death wakes all of its processes at once, and the end of each takes a processor for some milliseconds. The failover
 * waits for the supervisor, the agent, the end of the backends, and for the standbys to see their connections end; not for the end of
 * a walsender, of which there is one for each node. So it hangs up, lets go of all that the next start needs, and ends later, as the
 * supervisor's SIGKILL would end it: without the other exit handlers.
 */
static void
make_way_if_orphaned(int code, Datum arg)
{
	/* PostmasterIsAlive() goes by a signal, which may come after the pipe that has woken this process. */
	if (PostmasterIsAliveInternal())
		return;
	/* What was sent still arrives. */
	(void) shutdown(MyProcPort->sock, SHUT_WR);
	/* Their handlers use shared memory. */
	(void) sigprocmask(SIG_SETMASK, &BlockSig, NULL);
	PGSharedMemoryDetach();
	/* The supervisor and `prepare` know a server's processes by their directory. */
	if (chdir("/") == 0)
		pg_usleep(ORPHAN_REST_MS * 1000L);
	_exit(code);
}

/* The member has a slot of an earlier promotion, and none yet of this one that is free: who makes a slot holds it meanwhile. */
static bool
is_slot_to_come(const char *prefix, const char *wanted)
{
	bool		has_older = false;
	bool		is_ready = false;

	LWLockAcquire(ReplicationSlotControlLock, LW_SHARED);
	for (int i = 0; i < max_replication_slots; i++)
	{
		ReplicationSlot *slot = &ReplicationSlotCtl->replication_slots[i];

		if (!slot->in_use || strncmp(NameStr(slot->data.name), prefix, strlen(prefix)) != 0)
			continue;
		if (strcmp(NameStr(slot->data.name), wanted) != 0)
			has_older = true;
		else
		{
			SpinLockAcquire(&slot->mutex);
			is_ready = slot->active_pid == 0;
			SpinLockRelease(&slot->mutex);
		}
	}
	LWLockRelease(ReplicationSlotControlLock);
	return has_older && !is_ready;
}

/*
 * A new primary makes its standbys' slots while they turn to it (src/agent/server/slots.ts). One that comes first would be refused,
 * and try again only after wal_retrieve_retry_interval. This decides nothing: which slot it asks for is checked as always.
 */
static void
wait_for_slot(const char *member)
{
	PgReplicaLease lease = pg_replica_lease_read();
	uint64		limit_ns = pg_replica_connection_wait_limit_ns();
	char	   *prefix;
	char	   *wanted;

	if (member == NULL || strncmp(member, PG_REPLICA_MEMBER_PREFIX, strlen(PG_REPLICA_MEMBER_PREFIX)) != 0 ||
		pg_replica_lease_remaining_ms(&lease) == 0)
		return;
	/* memberSlotName() in src/postgres/replication/slots.ts */
	prefix = psprintf("%s_", member);
	wanted = psprintf("%s" UINT64_FORMAT "_" UINT64_FORMAT, prefix, lease.token.term, lease.token.index);
	while (is_slot_to_come(prefix, wanted) && pg_replica_boottime_ns() < limit_ns)
	{
		/* With a snapshot this process could be in the way of replay, which a promotion waits for. */
		InvalidateCatalogSnapshot();
		set_ps_display("waiting for its replication slot");
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, SLOT_POLL_MS, PG_WAIT_EXTENSION);
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
	}
}

static void
authenticated(Port *port, int status)
{
	if (previous_authentication)
		previous_authentication(port, status);
	/* One in a database is no standby's, and runs SQL, too: its end is waited for, like any backend's. */
	if (status != STATUS_OK || !am_walsender || am_db_walsender)
		return;
	before_shmem_exit(make_way_if_orphaned, 0);
	wait_for_slot(port->application_name);
}

void
pg_replica_install_walsenders(void)
{
	previous_authentication = ClientAuthentication_hook;
	ClientAuthentication_hook = authenticated;
}
