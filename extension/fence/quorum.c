/*
 * quorum.c
 *		Whether quorum mode applies, and what the synchronous standbys have confirmed.
 */
#include "postgres.h"

#include "access/xact.h"
#include "replication/logicalworker.h"
#include "replication/syncrep.h"
#include "replication/walsender_private.h"
#include "storage/lwlock.h"

#include "base/lease.h"
#include "base/settings.h"
#include "fence/fence_state.h"
#include "fence/own_logins.h"
#include "fence/quorum.h"

/*
 * Returns true if the cluster is in quorum mode, or this server still waits for standbys. Also consults the published promise,
 * because a long statement may have started before this session could reload.
 */
bool
pg_replica_in_quorum_mode(void)
{
	return pg_replica_cluster_mode() == SYNCHRONOUS_QUORUM || pg_replica_required_standbys > 0 ||
		(uint32) pg_replica_published_promise() > 0;
}

/* True if this session asks for less than `on`, and a superuser has allowed that. Such a commit is called relaxed. */
bool
pg_replica_commit_is_relaxed(void)
{
	return pg_replica_honor_synchronous_commit && synchronous_commit < SYNCHRONOUS_COMMIT_ON;
}

/*
 * True if quorum mode covers this process's commit. It does not cover autovacuum, which has no client, subscription workers,
 * whose confirmations wait instead (feedback.c), or the agent's sessions and pg_rewind's (own_logins.c), which must work
 * while a standby is missing.
 */
bool
pg_replica_commit_is_covered(void)
{
	return !pg_replica_is_housekeeping() && !IsLogicalWorker() && !pg_replica_own_commit_is_local() &&
		!pg_replica_commit_is_relaxed();
}

/* Reads the position up to which the standbys have flushed, without its lock. On a 32-bit machine, the value can be torn. */
XLogRecPtr
pg_replica_confirmed_lsn(void)
{
	return *(volatile XLogRecPtr *) &WalSndCtl->lsn[SYNC_REP_WAIT_FLUSH];
}

/* True if the process waits for WAL that the standbys have not flushed. Safe in a signal handler. */
bool
pg_replica_waits_for_flush(volatile PGPROC *proc)
{
	return proc->syncRepState == SYNC_REP_WAITING && proc->waitLSN > pg_replica_confirmed_lsn();
}

/*
 * Returns true if the synchronous standbys have flushed the WAL up to `lsn`. The position only grows and a backend that waited
 * has already seen it, so the lock is usually unnecessary.
 */
bool
pg_replica_is_confirmed(XLogRecPtr lsn)
{
	XLogRecPtr	confirmed;

#ifdef PG_HAVE_8BYTE_SINGLE_COPY_ATOMICITY
	if (pg_replica_confirmed_lsn() >= lsn)
		return true;
#endif
	LWLockAcquire(SyncRepLock, LW_SHARED);
	confirmed = WalSndCtl->lsn[SYNC_REP_WAIT_FLUSH];
	LWLockRelease(SyncRepLock);
	return confirmed >= lsn;
}
