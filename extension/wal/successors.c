/*
 * successors.c
 *		Tells how much of a primary's WAL would survive a failover.
 *
 * In quorum mode, that is the position that the synchronous standbys have confirmed. In asynchronous mode, the agent names the
 * standbys that could be promoted, and says how many of them must have a position (src/control/server/successors.ts). A standby's
 * position is that of its slot, so it stays known while the standby reconnects.
 */
#include "postgres.h"

#include "access/xlog.h"
#include "replication/slot.h"
#include "replication/walsender.h"
#include "replication/walsender_private.h"
#include "storage/shmem.h"
#include "storage/spin.h"

#include "base/common.h"
#include "base/lease.h"
#include "wal/successors.h"

/* A subscription reports at least every wal_receiver_status_interval. */
#define SUBSCRIPTION_SEEN_NS (60000 * NANOS_PER_MILLI)

typedef struct SuccessorsShared
{
	slock_t		mutex;
	bool		is_known;		/* false until the agent has named the standbys */
	PgReplicaSuccessors successors;
	uint64		subscription_seen_ns;
} SuccessorsShared;

static SuccessorsShared *shared = NULL;

Size
pg_replica_successors_size(void)
{
	return sizeof(SuccessorsShared);
}

/* The caller holds AddinShmemInitLock. */
void
pg_replica_successors_attach(void)
{
	bool		found;

	shared = ShmemInitStruct("pg_replica successors", sizeof(SuccessorsShared), &found);
	if (found)
		return;
	memset(shared, 0, sizeof(SuccessorsShared));
	SpinLockInit(&shared->mutex);
}

void
pg_replica_set_successors(const PgReplicaSuccessors *successors)
{
	SpinLockAcquire(&shared->mutex);
	shared->successors = *successors;
	shared->is_known = true;
	SpinLockRelease(&shared->mutex);
}

/* True if this server has a logical slot or a running subscription. The supervisor calls this, so it must not block. */
bool
pg_replica_has_logical_streams(void)
{
	uint64		seen_ns;
	bool		found = false;

	for (int i = 0; i < max_replication_slots && !found; i++)
	{
		ReplicationSlot *slot = &ReplicationSlotCtl->replication_slots[i];

		SpinLockAcquire(&slot->mutex);
		found = slot->in_use && SlotIsLogical(slot);
		SpinLockRelease(&slot->mutex);
	}
	SpinLockAcquire(&shared->mutex);
	seen_ns = shared->subscription_seen_ns;
	SpinLockRelease(&shared->mutex);
	return found || (seen_ns != 0 && pg_replica_boottime_ns() - seen_ns < SUBSCRIPTION_SEEN_NS);
}

/*
 * Fills in the position of each named member. With `add_all`, every member that has a slot is added to the list first.
 * memberSlotName() in src/postgres/replication/slots.ts defines the names.
 */
static void
read_positions(PgReplicaSuccessors *successors, bool add_all, XLogRecPtr *positions)
{
	const size_t prefix = strlen(PG_REPLICA_MEMBER_PREFIX);

	LWLockAcquire(ReplicationSlotControlLock, LW_SHARED);
	for (int i = 0; i < max_replication_slots; i++)
	{
		ReplicationSlot *slot = &ReplicationSlotCtl->replication_slots[i];
		uint64		member;
		int			at = 0;

		if (!slot->in_use || strncmp(NameStr(slot->data.name), PG_REPLICA_MEMBER_PREFIX, prefix) != 0 ||
			(member = strtoull(NameStr(slot->data.name) + prefix, NULL, 10)) == 0)
			continue;
		while (at < successors->count && successors->members[at] != member)
			at++;
		if (at == successors->count && add_all && at < MAX_SUCCESSORS)
			successors->members[successors->count++] = member;
		if (at == successors->count)
			continue;
		SpinLockAcquire(&slot->mutex);
		positions[at] = Max(positions[at], slot->data.restart_lsn);
		SpinLockRelease(&slot->mutex);
	}
	LWLockRelease(ReplicationSlotControlLock);
}

static int
compare_descending(const void *a, const void *b)
{
	return (*(const XLogRecPtr *) a < *(const XLogRecPtr *) b) - (*(const XLogRecPtr *) a > *(const XLogRecPtr *) b);
}

static XLogRecPtr
surviving_lsn(bool for_publishers)
{
	XLogRecPtr	positions[MAX_SUCCESSORS] = {InvalidXLogRecPtr};
	PgReplicaSuccessors successors;
	bool		is_known;
	int			required;

	if ((uint32) pg_replica_published_promise() > 0)
	{
		LWLockAcquire(SyncRepLock, LW_SHARED);
		positions[0] = WalSndCtl->lsn[SYNC_REP_WAIT_FLUSH];
		LWLockRelease(SyncRepLock);
		return positions[0];
	}
	SpinLockAcquire(&shared->mutex);
	successors = shared->successors;
	is_known = shared->is_known;
	SpinLockRelease(&shared->mutex);

	read_positions(&successors, !is_known, positions);
	if (!is_known)
		required = Min(successors.count, 1);
	else
		required = for_publishers ? successors.for_publishers : successors.for_consumers;
	/* With no standby to wait for, only the lease says that this WAL has not been abandoned. */
	if (required == 0)
		return pg_replica_lease_is_open() ? GetXLogWriteRecPtr() : InvalidXLogRecPtr;
	qsort(positions, successors.count, sizeof(XLogRecPtr), compare_descending);
	return positions[required - 1];
}

/* The end of the WAL that consumers of logical slots may see. */
XLogRecPtr
pg_replica_sendable_lsn(void)
{
	return surviving_lsn(false);
}

/* The limit for a slot's recorded position. It waits longer than consumers do, because a slot past the switch point is lost. */
XLogRecPtr
pg_replica_replicated_lsn(void)
{
	return surviving_lsn(true);
}

/* The end of the WAL whose changes a subscription may confirm to its publisher. A fenced node confirms nothing. */
XLogRecPtr
pg_replica_confirmable_lsn(void)
{
	uint64		now_ns = pg_replica_boottime_ns();
	XLogRecPtr	lsn = pg_replica_replicated_lsn();

	SpinLockAcquire(&shared->mutex);
	shared->subscription_seen_ns = now_ns;
	SpinLockRelease(&shared->mutex);
	return pg_replica_lease_is_open() ? lsn : InvalidXLogRecPtr;
}
