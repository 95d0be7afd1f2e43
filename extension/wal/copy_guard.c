/*
 * copy_guard.c
 *		Keeps consumers away from a standby's copies of the primary's logical slots.
 *
 * From PostgreSQL 16 on, a standby can decode. A consumer that returns to a former primary would get every change from the
 * copy, while the primary's slot stands still and retains all WAL. A slot that a user has created on the standby is not affected.
 */
#include "postgres.h"

#include "miscadmin.h"
#include "replication/slot.h"

#include "base/settings.h"
#include "config/config_files.h"
#include "wal/copy_guard.h"
#include "wal/slot_lookup.h"

/*
 * The agent lists the cluster's slots in a file, one to a line (src/control/retention/origins.ts). That includes a former
 * primary's originals.
 */
static bool
is_copy(const ReplicationSlot *slot)
{
	size_t		length;
	char	   *lines = pg_replica_read_file(psprintf("%s/slots.carried", pg_replica_state_directory()), &length);

	return lines != NULL && strstr(psprintf("\n%s", lines), psprintf("\n%s ", NameStr(slot->data.name))) != NULL;
}

static void
refuse(void)
{
	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("cannot read from a standby's copy of a replication slot"),
			 errdetail("The slot on the primary would not advance, and would retain all WAL."),
			 errhint("Connect to the current primary, for example by listing all nodes with target_session_attrs=read-write.")));
}

/* For a standby's WAL sender that has acquired a logical slot. */
void
pg_replica_refuse_streaming_copy(void)
{
	if (is_copy(MyReplicationSlot))
		refuse();
}

/*
 * For a standby's backend that is about to call a decoding function. No hook sees the arguments, so the call is refused if
 * copies are all that it could read.
 */
void
pg_replica_refuse_decoding_copy(void)
{
	bool		has_copy = false;
	ReplicationSlot slot;

	for (int i = 0; i < max_replication_slots; i++)
	{
		if (!pg_replica_read_slot(i, &slot) || slot.data.database != MyDatabaseId)
			continue;
#if PG_VERSION_NUM >= 170000
		/* PostgreSQL refuses these itself. */
		if (slot.data.synced)
			continue;
#endif
		if (!is_copy(&slot))
			return;
		has_copy = true;
	}
	if (has_copy)
		refuse();
}
