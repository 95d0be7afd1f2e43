/*
 * walsenders.c
 *		Makes a member's walsender wait until a new primary has created its slot.
 */
#include "postgres.h"

#include "libpq/auth.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "replication/slot.h"
#include "replication/walsender.h"
#include "storage/latch.h"
#include "storage/proc.h"
#include "storage/spin.h"
#include "utils/ps_status.h"
#include "utils/snapmgr.h"

#include "base/common.h"
#include "base/lease.h"
#include "fence/arrivals.h"
#include "wal/walsenders.h"

/* Roughly the time needed to create a slot. */
#define SLOT_POLL_MS 5

static ClientAuthentication_hook_type previous_authentication = NULL;

/* True if the member has a slot from an earlier promotion, and the current one is missing or still being created. */
static bool
is_slot_to_come(const char *prefix, const char *wanted)
{
	bool		has_older = false;
	bool		is_ready = false;

	LWLockAcquire(ReplicationSlotControlLock, LW_SHARED);
	for (int i = 0; i < max_replication_slots; i++)
	{
		ReplicationSlot *slot = &ReplicationSlotCtl->replication_slots[i];

		if (!slot->in_use || strncmp(NameStr(slot->data.name), prefix, strlen(prefix)) != 0)
			continue;
		if (strcmp(NameStr(slot->data.name), wanted) != 0)
			has_older = true;
		else
		{
			SpinLockAcquire(&slot->mutex);
			is_ready = slot->active_pid == 0;
			SpinLockRelease(&slot->mutex);
		}
	}
	LWLockRelease(ReplicationSlotControlLock);
	return has_older && !is_ready;
}

/*
 * A new primary creates its standbys' slots while they connect (src/agent/server/slots.ts). A standby that arrived first would
 * be refused and wait for wal_retrieve_retry_interval. PostgreSQL still checks the slot that it asks for.
 */
static void
wait_for_slot(const char *member)
{
	PgReplicaLease lease = pg_replica_lease_read();
	uint64		limit_ns = pg_replica_connection_wait_limit_ns();
	char	   *prefix;
	char	   *wanted;

	if (member == NULL || strncmp(member, PG_REPLICA_MEMBER_PREFIX, strlen(PG_REPLICA_MEMBER_PREFIX)) != 0 ||
		pg_replica_lease_remaining_ms(&lease) == 0)
		return;
	/* memberSlotName() in src/postgres/replication/slots.ts */
	prefix = psprintf("%s_", member);
	wanted = psprintf("%s" UINT64_FORMAT "_" UINT64_FORMAT, prefix, lease.token.term, lease.token.index);
	while (is_slot_to_come(prefix, wanted) && pg_replica_boottime_ns() < limit_ns)
	{
		/* A snapshot held here could block replay, which a promotion waits for. */
		InvalidateCatalogSnapshot();
		set_ps_display("waiting for its replication slot");
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, SLOT_POLL_MS, PG_WAIT_EXTENSION);
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
	}
}

static void
authenticated(Port *port, int status)
{
	if (previous_authentication)
		previous_authentication(port, status);
	/* Standbys use physical replication connections. */
	if (status != STATUS_OK || !am_walsender || am_db_walsender)
		return;
	wait_for_slot(port->application_name);
}

void
pg_replica_install_walsenders(void)
{
	previous_authentication = ClientAuthentication_hook;
	ClientAuthentication_hook = authenticated;
}
