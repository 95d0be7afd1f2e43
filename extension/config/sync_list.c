/*
 * sync_list.c
 *		Tracks which processes have read the synchronous standby list that the agent set.
 *
 * pg_stat_replication does not prove that a list is in force. Whether a commit waits depends on a flag that only the
 * checkpointer sets, and each walsender's own configuration decides which standbys release it. These processes
 * therefore publish the pg_replica.reload_generation that they have read. A walsender also publishes its PID, because
 * entries of the walsender array are reused.
 *
 * A process publishes its generation while reading the file and may apply the rest a moment later. A list is therefore
 * in force only when all have read a second generation after the one that set it
 * (src/postgres/replication/sync-standbys.ts).
 */
#include "postgres.h"

#include "fmgr.h"
#include "miscadmin.h"
#include "port/atomics.h"
#include "replication/walsender.h"
#include "replication/walsender_private.h"
#include "storage/shmem.h"
#include "storage/spin.h"

#include "base/lease.h"
#include "config/sync_list.h"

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

/* Called in the process that has just read pg_replica.reload_generation. */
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

		/* Write the PID last, because it makes readers attribute the generation to this process. */
		pg_atomic_write_u32(&mine->generation, (uint32) generation);
		pg_write_barrier();
		pg_atomic_write_u32(&mine->pid, (uint32) MyProcPid);
	}
}

/* True if this walsender is streaming, so that it can release a commit or count toward its quorum. */
static bool
sends_wal(WalSnd *sender, pid_t *pid)
{
	WalSndState state;

	SpinLockAcquire(&sender->mutex);
	*pid = sender->pid;
	state = sender->state;
	SpinLockRelease(&sender->mutex);
	/* A walsender that is running a base backup or SQL reloads the file before it starts streaming. */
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
