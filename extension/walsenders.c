/*
 * walsenders.c
 *		Keeps the walsenders of standbys out of the way when their server ends: nobody writes meanwhile.
 */
#include "pg_replica.h"

#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>

#include "libpq/auth.h"
#include "miscadmin.h"
#include "replication/walsender.h"
#include "replication/walsender_private.h"
#include "storage/ipc.h"
#include "storage/pmsignal.h"
#include "storage/proc.h"
#include "storage/procsignal.h"
#include "storage/spin.h"

/* InvalidBackendId, and INVALID_PROC_NUMBER from PostgreSQL 17 on: the process is looked for by its pid. */
#define ANY_PROCESS (-1)

/* Not the most: on a busy host the next start, which waits until the last process has left shared memory, would be kept waiting. */
#define NICE_OF_ORPHANS 10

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
 * The postmaster's death wakes all of its processes at once. The failover waits for the supervisor, the agent, the end of the backends,
 * and for the standbys to see their connections end; not for the exit of a walsender, of which there is one for each node. So it
 * hangs up first, and then ends as the supervisor's SIGKILL would end it a moment later: without the other exit handlers.
 */
static void
make_way_if_orphaned(int code, Datum arg)
{
	/* PostmasterIsAlive() goes by a signal, which may come after the pipe that has woken this process. */
	if (PostmasterIsAliveInternal())
		return;
	/* What was sent still arrives. If either call fails, only time is lost. */
	(void) shutdown(MyProcPort->sock, SHUT_WR);
	(void) setpriority(PRIO_PROCESS, 0, NICE_OF_ORPHANS);
	_exit(code);
}

static void
authenticated(Port *port, int status)
{
	if (previous_authentication)
		previous_authentication(port, status);
	/* One in a database runs SQL, too: its end is waited for, like any backend's. */
	if (status == STATUS_OK && am_walsender && !am_db_walsender)
		before_shmem_exit(make_way_if_orphaned, 0);
}

void
pg_replica_install_walsenders(void)
{
	previous_authentication = ClientAuthentication_hook;
	ClientAuthentication_hook = authenticated;
}
