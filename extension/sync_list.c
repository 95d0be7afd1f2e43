/*
 * sync_list.c
 *		Who has read the list of synchronous standbys that the agent has set.
 *
 * That a list stands in pg_stat_replication proves nothing. Whether a commit waits at all is a flag that only the
 * checkpointer sets, and whom it waits for is decided by each walsender's own copy of the configuration. So these
 * processes say themselves which pg_replica.reload_generation they have read: the checkpointer in one word, each
 * walsender in its own, together with its pid, since a slot of the walsender array is used again.
 *
 * A process writes its generation while it reads the file, so it may act by the rest of that file a moment later: a list
 * is in force once all have read a second generation after the one that brought it (src/postgres/replication/sync-standbys.ts).
 */
#include "pg_replica.h"

#include "miscadmin.h"
#include "replication/walsender.h"
#include "replication/walsender_private.h"
#include "storage/shmem.h"
#include "storage/spin.h"

typedef struct SenderAcknowledgement
{
	pg_atomic_uint32 pid;		/* who wrote `generation` */
	pg_atomic_uint32 generation;
} SenderAcknowledgement;

typedef struct SyncListShared
{
	pg_atomic_uint32 checkpointer;
	SenderAcknowledgement senders[FLEXIBLE_ARRAY_MEMBER];	/* max_wal_senders, in the order of WalSndCtl */
} SyncListShared;

static SyncListShared *shared = NULL;

PG_FUNCTION_INFO_V1(pg_replica_sync_list_generation);

Size
pg_replica_sync_list_size(void)
{
	return offsetof(SyncListShared, senders) + (Size) max_wal_senders * sizeof(SenderAcknowledgement);
}

/* The caller holds AddinShmemInitLock. */
void
pg_replica_sync_list_attach(void)
{
	bool		found;

	shared = ShmemInitStruct("pg_replica sync list", pg_replica_sync_list_size(), &found);
	if (found)
		return;
	pg_atomic_init_u32(&shared->checkpointer, 0);
	for (int i = 0; i < max_wal_senders; i++)
	{
		pg_atomic_init_u32(&shared->senders[i].pid, 0);
		pg_atomic_init_u32(&shared->senders[i].generation, 0);
	}
}

/* In the process that has just read pg_replica.reload_generation. */
void
pg_replica_sync_list_acknowledge(int generation)
{
	if (shared == NULL)
		return;
	if (MyBackendType == B_CHECKPOINTER)
		pg_atomic_write_u32(&shared->checkpointer, (uint32) generation);
	else if (am_walsender && MyWalSnd != NULL)
	{
		SenderAcknowledgement *mine = &shared->senders[MyWalSnd - WalSndCtl->walsnds];

		/* The pid last: with it, a reader takes the generation for this process's. */
		pg_atomic_write_u32(&mine->generation, (uint32) generation);
		pg_write_barrier();
		pg_atomic_write_u32(&mine->pid, (uint32) MyProcPid);
	}
}

/* Does this walsender send WAL, so that it can let a commit go or be counted for one? */
static bool
sends_wal(WalSnd *sender, pid_t *pid)
{
	WalSndState state;

	SpinLockAcquire(&sender->mutex);
	*pid = sender->pid;
	state = sender->state;
	SpinLockRelease(&sender->mutex);
	/* Those that do something else (a base backup, SQL) read the file before they begin to send. */
	return *pid != 0 && (state == WALSNDSTATE_CATCHUP || state == WALSNDSTATE_STREAMING || state == WALSNDSTATE_STOPPING);
}

/* The newest pg_replica.reload_generation that the checkpointer and all walsenders have read. */
int
pg_replica_sync_list_acknowledged(void)
{
	uint32		result = pg_atomic_read_u32(&shared->checkpointer);

	for (int i = 0; i < max_wal_senders; i++)
	{
		SenderAcknowledgement *sender = &shared->senders[i];
		uint32		generation = 0;
		pid_t		pid;

		if (!sends_wal(&WalSndCtl->walsnds[i], &pid))
			continue;
		if (pg_atomic_read_u32(&sender->pid) == (uint32) pid)
		{
			pg_read_barrier();
			generation = pg_atomic_read_u32(&sender->generation);
		}
		result = Min(result, generation);
	}
	return (int) result;
}

Datum
pg_replica_sync_list_generation(PG_FUNCTION_ARGS)
{
	pg_replica_require_shared_memory();
	PG_RETURN_INT32(pg_replica_sync_list_acknowledged());
}
