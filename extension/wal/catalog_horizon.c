/*
 * catalog_horizon.c
 *		Makes a standby's sessions respect a catalog horizon that has moved back.
 *
 * PostgreSQL never lets a slot begin before the current horizon, so each backend may cache it: GlobalVisState, or
 * RecentGlobalXmin on version 13. A copied slot does begin earlier. That is harmless during recovery, but after a promotion a
 * backend would prune catalog pages with its cached value and remove rows that the clone needs.
 *
 * So when the guard moves back, the control worker sends an invalidation message. A backend reads it before its next transaction
 * touches a page, and computes its horizon again. Transactions that were already running may never read it. They are listed as old
 * readers until they end or the guard has passed them.
 */
#include "postgres.h"

#include <signal.h>

#include "access/transam.h"
#include "access/xlog.h"
#include "miscadmin.h"
#include "postmaster/autovacuum.h"
#include "replication/slot.h"
#include "replication/walsender.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "storage/shmem.h"
#include "storage/sinval.h"
#include "utils/inval.h"
#include "utils/syscache.h"

#include "base/common.h"
#include "wal/catalog_horizon.h"
#include "wal/slot_lookup.h"

/* catalogGuard in src/control/retention/slot-rules.ts */
#define GUARD_NAME PG_REPLICA_MEMBER_PREFIX "catalog"

/* Any cache would do. This one is shared by no other callback, and almost never changes. */
#define CARRIER_CACHE AMNAME

#if PG_VERSION_NUM >= 170000
#define transaction_of(proc) ((proc)->vxid.lxid)
#else
#define transaction_of(proc) ((proc)->lxid)
#endif

typedef struct Reader
{
	pid_t		pid;			/* 0 if the process was not in a transaction */
	LocalTransactionId transaction;
	TransactionId horizon;		/* the newest that it can have cached */
} Reader;

/* One for each backend's PGPROC. Only the control worker uses them, but each connection of the agent gets a new worker. */
static Reader *readers = NULL;

Size
pg_replica_readers_size(void)
{
#if PG_VERSION_NUM < 150000
	/* These versions compute MaxBackends after they have loaded the library. */
	if (MaxBackends == 0)
		return mul_size(MaxConnections + autovacuum_max_workers + 1 + max_worker_processes + max_wal_senders, sizeof(Reader));
#endif
	return mul_size(MaxBackends, sizeof(Reader));
}

/* The caller holds AddinShmemInitLock. */
void
pg_replica_readers_attach(void)
{
	bool		found;

	readers = ShmemInitStruct("pg_replica readers", pg_replica_readers_size(), &found);
	if (!found)
		memset(readers, 0, pg_replica_readers_size());
}

#if PG_VERSION_NUM >= 140000
static void
recompute_horizon(Datum argument, int cache, uint32 hash)
{
	(void) GetOldestNonRemovableTransactionId(NULL);
}
#endif

void
pg_replica_install_catalog_horizon(void)
{
	/* Version 13 computes the horizon with each snapshot. */
#if PG_VERSION_NUM >= 140000
	CacheRegisterSyscacheCallback(CARRIER_CACHE, recompute_horizon, (Datum) 0);
#endif
}

static void
broadcast_older_horizon(void)
{
	SharedInvalidationMessage message = {.cc = {.id = CARRIER_CACHE, .dbId = InvalidOid}};
	TransactionId next_xid = XidFromFullTransactionId(ReadNextFullTransactionId());

	/* In this order: a transaction is visible here before it reads its messages. */
	SendSharedInvalidMessages(&message, 1);
	for (int i = 0; i < MaxBackends; i++)
	{
		volatile PGPROC *proc = &ProcGlobal->allProcs[i];
#if PG_VERSION_NUM >= 140000
		TransactionId xmin = proc->xmin;
#else
		TransactionId xmin = ProcGlobal->allPgXact[i].xmin;
#endif

		readers[i].transaction = transaction_of(proc);
		readers[i].pid = OidIsValid(proc->databaseId) && LocalTransactionIdIsValid(readers[i].transaction) ? proc->pid : 0;
		readers[i].horizon = TransactionIdIsValid(xmin) ? xmin : next_xid;
	}
}

/*
 * Must be called once a slot's new horizon is in force. On a primary, the guard only moves back to a horizon that is in force
 * already. A guard that is read from disk is in force before the first session.
 */
void
pg_replica_catalog_horizon_moved(const char *slot_name, TransactionId from, TransactionId to)
{
	if (strcmp(slot_name, GUARD_NAME) == 0 && RecoveryInProgress() && TransactionIdIsValid(to) &&
		(!TransactionIdIsValid(from) || TransactionIdPrecedes(to, from)))
		broadcast_older_horizon();
}

/* Returns the PIDs of the transactions that could remove guarded rows after a promotion. */
List *
pg_replica_old_readers(void)
{
	List	   *pids = NIL;
	ReplicationSlot guard;

	if (!RecoveryInProgress() || !pg_replica_find_slot(GUARD_NAME, &guard) || !TransactionIdIsValid(guard.effective_catalog_xmin))
		return NIL;
	for (int i = 0; i < MaxBackends; i++)
	{
		volatile PGPROC *proc = &ProcGlobal->allProcs[i];

		if (readers[i].pid != 0 && readers[i].pid == proc->pid && readers[i].transaction == transaction_of(proc) &&
			TransactionIdPrecedes(guard.effective_catalog_xmin, readers[i].horizon))
			pids = lappend_int(pids, readers[i].pid);
	}
	return pids;
}

/* end-old-readers: terminates their sessions, and returns how many were still there. */
void
pg_replica_end_old_readers(List *arguments, StringInfo result)
{
	List	   *pids = pg_replica_old_readers();
	ListCell   *cell;

	foreach(cell, pids)
		(void) kill(lfirst_int(cell), SIGTERM);
	appendStringInfo(result, "%d", list_length(pids));
}
