/*
 * stall.c
 *		Measures how long commits have waited for the standbys.
 */
#include "postgres.h"

#include "miscadmin.h"
#include "port/atomics.h"
#include "postmaster/autovacuum.h"
#include "replication/syncrep.h"
#include "replication/walsender.h"
#include "replication/walsender_private.h"
#include "storage/proc.h"
#include "storage/shmem.h"

#include "base/common.h"
#include "base/lease.h"
#include "fence/stall.h"

/* When each process began its commit, by CLOCK_BOOTTIME, or 0. The index is that of its PGPROC. */
static pg_atomic_uint64 *began_ns = NULL;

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
	return mul_size(max_backends(), sizeof(pg_atomic_uint64));
}

/* The caller holds AddinShmemInitLock. */
void
pg_replica_stall_attach(void)
{
	bool		found;

	began_ns = ShmemInitStruct("pg_replica stall", pg_replica_stall_size(), &found);
	for (int i = 0; !found && i < max_backends(); i++)
		pg_atomic_init_u64(&began_ns[i], 0);
}

void
pg_replica_start_commit_clock(void)
{
	pg_atomic_write_u64(&began_ns[MyProc - ProcGlobal->allProcs], pg_replica_boottime_ns());
}

void
pg_replica_stop_commit_clock(void)
{
	pg_atomic_write_u64(&began_ns[MyProc - ProcGlobal->allProcs], 0);
}

/* A commit that waits only for replay, under remote_apply, does not count. It says nothing about the other commits. */
static bool
waits_for_flush(volatile PGPROC *proc)
{
	return proc->syncRepState == SYNC_REP_WAITING && proc->waitLSN > *(volatile XLogRecPtr *) &WalSndCtl->lsn[SYNC_REP_WAIT_FLUSH];
}

int64
pg_replica_oldest_wait_ms(void)
{
	uint64		oldest_ns = PG_UINT64_MAX;

	for (int i = 0; i < MaxBackends; i++)
	{
		uint64		since_ns = pg_atomic_read_u64(&began_ns[i]);

		if (since_ns != 0 && waits_for_flush(&ProcGlobal->allProcs[i]))
			oldest_ns = Min(oldest_ns, since_ns);
	}
	return oldest_ns == PG_UINT64_MAX ? -1 : (int64) ((pg_replica_boottime_ns() - oldest_ns) / NANOS_PER_MILLI);
}
