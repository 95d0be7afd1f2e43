/*
 * walsenders.c
 *		Tells the walsenders of standbys early that the server stops.
 *
 * Before the shutdown checkpoint the checkpointer tells every walsender so, and then looks every 10 ms whether all have taken
 * note (WalSndWaitStopping). At the first look they often have not, and in a switchover nobody writes meanwhile. Told while the
 * backends are still ending, they have.
 * A physical walsender goes on sending until the checkpoint has arrived, whenever it was told.
 */
#include "pg_replica.h"

#include "replication/walsender.h"
#include "replication/walsender_private.h"
#include "storage/proc.h"
#include "storage/procsignal.h"
#include "storage/spin.h"

/* InvalidBackendId, and INVALID_PROC_NUMBER from PostgreSQL 17 on: the process is looked for by its pid. */
#define ANY_PROCESS (-1)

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
