/*
 * stream_wait.c
 *		Keeps the consumers of logical slots from getting ahead of the standbys.
 *
 * PostgreSQL decodes WAL as soon as it is flushed locally. If a failover then loses that WAL, the consumer asks the new primary
 * to resume at a position past the timeline switch, and silently skips the transactions in between. So a logical WAL sender
 * delays each message until the position in it is replicated. That includes keepalives, whose positions consumers confirm too.
 */
#include "pg_replica.h"

#include "access/xlog.h"
#include "libpq/auth.h"
#include "libpq/libpq.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "port/pg_bswap.h"
#include "postmaster/interrupt.h"
#include "replication/slot.h"
#include "replication/walsender.h"
#include "replication/walsender_private.h"
#include "storage/latch.h"
#include "utils/guc.h"

/* Exists while logical slots are carried: catalogGuard in src/control/retention/slot-rules.ts. */
#define CATALOG_GUARD PG_REPLICA_MEMBER_PREFIX "catalog"

#define MAX_POLL_MS 20

/* Lets the standbys confirm the last commits before a switchover. A shutdown waits for logical WAL senders. */
#define FENCED_WAIT_MS 100

static ClientAuthentication_hook_type previous_authentication = NULL;
static const PQcommMethods *previous_methods;
static PQcommMethods methods;

static bool
serves_member(pid_t pid)
{
	ReplicationSlot slot;

	for (int i = 0; i < max_replication_slots; i++)
		if (pg_replica_read_slot(i, &slot) && slot.active_pid == pid)
			return strncmp(NameStr(slot.data.name), PG_REPLICA_MEMBER_PREFIX, strlen(PG_REPLICA_MEMBER_PREFIX)) == 0;
	return false;
}

/*
 * The end of the WAL that the next primary is expected to have. In quorum mode that is certain. Otherwise it is the position of
 * the most advanced streaming standby or, if there is none, the local one for as long as this node holds the lease.
 */
XLogRecPtr
pg_replica_replicated_lsn(void)
{
	XLogRecPtr	result = InvalidXLogRecPtr;
	bool		open;

	if ((uint32) pg_replica_published_promise() > 0)
	{
		LWLockAcquire(SyncRepLock, LW_SHARED);
		result = WalSndCtl->lsn[SYNC_REP_WAIT_FLUSH];
		LWLockRelease(SyncRepLock);
		return result;
	}
	for (int i = 0; i < max_wal_senders; i++)
	{
		WalSnd	   *sender = &WalSndCtl->walsnds[i];
		XLogRecPtr	flush;
		pid_t		pid;

		SpinLockAcquire(&sender->mutex);
		pid = sender->state >= WALSNDSTATE_STREAMING ? sender->pid : 0;
		flush = sender->flush;
		SpinLockRelease(&sender->mutex);
		if (pid != 0 && flush > result && serves_member(pid))
			result = flush;
	}
	return XLogRecPtrIsInvalid(result) && pg_replica_lease_valid(&open) && open ? GetXLogWriteRecPtr() : result;
}

static void
wait_until_replicated(XLogRecPtr lsn)
{
	static XLogRecPtr released = InvalidXLogRecPtr;
	ReplicationSlot guard;
	int			fenced_ms = 0;
	bool		has_waited = false;
	bool		open;

	for (int poll_ms = 1; released < lsn; poll_ms = Min(poll_ms + 1, MAX_POLL_MS))
	{
		released = pg_replica_find_slot(CATALOG_GUARD, &guard) ? pg_replica_replicated_lsn() : lsn;
		if (released >= lsn)
			break;
		fenced_ms = pg_replica_lease_valid(&open) ? 0 : fenced_ms + poll_ms;
		if (fenced_ms > FENCED_WAIT_MS)
			ereport(FATAL,
					(errcode(ERRCODE_ADMIN_SHUTDOWN),
					 errmsg("terminating logical replication because this node does not hold the primary lease"),
					 errhint("Connect to the current primary.")));
		/* Earlier messages need not wait. A lost connection is noticed by the interrupt check. */
		(void) pq_flush_if_writable();
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, poll_ms, PG_WAIT_EXTENSION);
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
		/* A change of the synchronous standbys, which may end this wait, is complete only when all WAL senders have read it. */
		if (ConfigReloadPending)
		{
			ConfigReloadPending = false;
			ProcessConfigFile(PGC_SIGHUP);
			SyncRepInitConfig();
		}
		has_waited = true;
	}
	/* The caller may be about to sleep, and must not miss a wakeup that was consumed here. */
	if (has_waited)
		SetLatch(MyLatch);
}

/* Data ('w') and keepalive ('k') messages both begin with a WAL position. */
static void
put_message(char type, const char *body, size_t length)
{
	XLogRecPtr	lsn;

	if (type == 'd' && length > sizeof(lsn) && MyReplicationSlot != NULL && SlotIsLogical(MyReplicationSlot) &&
		MyReplicationSlot->data.persistency == RS_PERSISTENT && !RecoveryInProgress())
	{
		memcpy(&lsn, body + 1, sizeof(lsn));
		lsn = pg_ntoh64(lsn);
		/* A change carries its own position, but is sent for the commit record, which begins at sentPtr. */
		wait_until_replicated(body[0] == 'w' ? Max(lsn, MyWalSnd->sentPtr + 1) : lsn);
	}
	previous_methods->putmessage_noblock(type, body, length);
}

static void
authenticated(Port *port, int status)
{
	if (previous_authentication)
		previous_authentication(port, status);
	if (!am_db_walsender)
		return;
	previous_methods = PqCommMethods;
	methods = *PqCommMethods;
	methods.putmessage_noblock = put_message;
	PqCommMethods = &methods;
}

void
pg_replica_install_stream_wait(void)
{
	previous_authentication = ClientAuthentication_hook;
	ClientAuthentication_hook = authenticated;
}
