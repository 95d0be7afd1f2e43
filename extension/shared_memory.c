/*
 * shared_memory.c
 *		Requests and creates the shared memory of every module.
 */
#include "postgres.h"

#include "miscadmin.h"
#include "storage/ipc.h"
#include "storage/lwlock.h"
#include "storage/shmem.h"

#include "base/lapse_stats.h"
#include "base/lease.h"
#include "config/sync_list.h"
#include "fence/arrivals.h"
#include "fence/dependents.h"
#include "fence/lapse.h"
#include "fence/lost_commits.h"
#include "fence/marker_parking.h"
#include "fence/stall.h"
#include "shared_memory.h"
#include "wal/catalog_horizon.h"
#include "wal/resume_check.h"
#include "wal/send_guard.h"
#include "wal/successors.h"

static shmem_startup_hook_type previous_shmem_startup = NULL;
#if PG_VERSION_NUM >= 150000
static shmem_request_hook_type previous_shmem_request = NULL;
#endif

static void
request_shared_memory(void)
{
#if PG_VERSION_NUM >= 150000
	if (previous_shmem_request)
		previous_shmem_request();
#endif
	RequestAddinShmemSpace(MAXALIGN(pg_replica_lease_size()));
	RequestAddinShmemSpace(MAXALIGN(pg_replica_lapse_size()));
	RequestAddinShmemSpace(MAXALIGN(pg_replica_lapse_stats_size()));
	RequestAddinShmemSpace(MAXALIGN(pg_replica_stall_size()));
	RequestAddinShmemSpace(MAXALIGN(pg_replica_lost_commits_size()));
	RequestAddinShmemSpace(MAXALIGN(pg_replica_dependents_size()));
	RequestAddinShmemSpace(MAXALIGN(pg_replica_sync_list_size()));
	RequestAddinShmemSpace(MAXALIGN(pg_replica_arrivals_size()));
	RequestAddinShmemSpace(MAXALIGN(pg_replica_successors_size()));
	RequestAddinShmemSpace(MAXALIGN(pg_replica_refusals_size()));
	RequestAddinShmemSpace(MAXALIGN(pg_replica_readers_size()));
	RequestAddinShmemSpace(MAXALIGN(pg_replica_damaged_wal_size()));
	RequestAddinShmemSpace(MAXALIGN(pg_replica_agent_database_size()));
}

/*
 * Runs at each (re)initialisation of shared memory, so that the lease starts out expired after a crash restart as well.
 */
static void
create_shared_memory(void)
{
	if (previous_shmem_startup)
		previous_shmem_startup();

	LWLockAcquire(AddinShmemInitLock, LW_EXCLUSIVE);
	pg_replica_lease_attach();
	pg_replica_lapse_attach();
	pg_replica_lapse_stats_attach();
	pg_replica_stall_attach();
	pg_replica_lost_commits_attach();
	pg_replica_dependents_attach();
	pg_replica_sync_list_attach();
	pg_replica_arrivals_attach();
	pg_replica_successors_attach();
	pg_replica_refusals_attach();
	pg_replica_readers_attach();
	pg_replica_damaged_wal_attach();
	pg_replica_agent_database_attach();
	LWLockRelease(AddinShmemInitLock);
}

void
pg_replica_install_shared_memory(void)
{
#if PG_VERSION_NUM >= 150000
	previous_shmem_request = shmem_request_hook;
	shmem_request_hook = request_shared_memory;
#else
	request_shared_memory();
#endif
	previous_shmem_startup = shmem_startup_hook;
	shmem_startup_hook = create_shared_memory;
}
