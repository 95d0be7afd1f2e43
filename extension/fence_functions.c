/*
 * fence_functions.c
 *		The fence around PostgreSQL's functions that write although the statement around them only reads.
 *
 * SELECT pg_switch_wal() is a SELECT, needs no transaction id, and runs in a read-only transaction; a function called
 * by the fastpath protocol passes no executor at all. PostgreSQL tells object_access_hook of each function that it is
 * about to call: the functions below are refused there while the node is fenced. When they run under a valid lease,
 * the transaction is remembered as one that writes, so that the fence looks at its commit and its answer too.
 *
 * Not here, because they are no writes: dropping and advancing slots (local, and needed when a disk fills up), advisory
 * locks, statistics, signals to other backends. Functions of other extensions that change tables are caught like any
 * transaction that has an id.
 */
#include "pg_replica.h"

#include "access/transam.h"
#include "catalog/objectaccess.h"
#include "catalog/pg_proc.h"
#include "fmgr.h"
#include "utils/fmgrtab.h"

typedef struct WritingFunction
{
	const char *symbol;			/* of the C function: the same in all versions, unlike the macros for oids */
	const char *name;
	bool		minds_read_only;	/* PostgreSQL refuses it in a read-only transaction, where it matters */
} WritingFunction;

static const WritingFunction writing_functions[] = {
	/* Allowed on temporary sequences. */
	{"nextval_oid", "nextval()", true},
	{"setval_oid", "setval()", true},
	{"setval3_oid", "setval()", true},
	/* Minded by PostgreSQL from 16 on. */
	{"be_lo_creat", "lo_creat()", false},
	{"be_lo_create", "lo_create()", false},
	{"be_lo_from_bytea", "lo_from_bytea()", false},
	{"be_lo_import", "lo_import()", false},
	{"be_lo_import_with_oid", "lo_import()", false},
	{"be_lo_put", "lo_put()", false},
	{"be_lo_truncate", "lo_truncate()", false},
	{"be_lo_truncate64", "lo_truncate64()", false},
	{"be_lo_unlink", "lo_unlink()", false},
	{"be_lowrite", "lowrite()", false},
	{"pg_notify", "pg_notify()", false},
	/* Into the WAL, without a transaction. */
	{"pg_logical_emit_message_bytea", "pg_logical_emit_message()", false},
	{"pg_logical_emit_message_text", "pg_logical_emit_message()", false},
	{"pg_create_restore_point", "pg_create_restore_point()", false},
	{"pg_switch_wal", "pg_switch_wal()", false},
	{"pg_log_standby_snapshot", "pg_log_standby_snapshot()", false},
	{"pg_replication_origin_advance", "pg_replication_origin_advance()", false},
	{"brin_desummarize_range", "brin_desummarize_range()", false},
	{"brin_summarize_new_values", "brin_summarize_new_values()", false},
	{"brin_summarize_range", "brin_summarize_range()", false},
	{"gin_clean_pending_list", "gin_clean_pending_list()", false},
	/* Slots: whoever relies on a new one would lose it when this node rejoins. */
	{"pg_create_physical_replication_slot", "pg_create_physical_replication_slot()", false},
	{"pg_create_logical_replication_slot", "pg_create_logical_replication_slot()", false},
	{"pg_copy_physical_replication_slot_a", "pg_copy_physical_replication_slot()", false},
	{"pg_copy_physical_replication_slot_b", "pg_copy_physical_replication_slot()", false},
	{"pg_copy_logical_replication_slot_a", "pg_copy_logical_replication_slot()", false},
	{"pg_copy_logical_replication_slot_b", "pg_copy_logical_replication_slot()", false},
	{"pg_copy_logical_replication_slot_c", "pg_copy_logical_replication_slot()", false},
};

/* One more than the position above; 0: not among them. Asked for each function of each statement. */
static uint8 position_of[FirstGenbkiObjectId];

static object_access_hook_type previous_object_access = NULL;

static void
object_access(ObjectAccessType access, Oid class_id, Oid object_id, int sub_id, void *arg)
{
	if (previous_object_access)
		previous_object_access(access, class_id, object_id, sub_id, arg);
	if (access == OAT_DROP)
		pg_replica_guard_drop(class_id, object_id);
	if (access == OAT_FUNCTION_EXECUTE && class_id == ProcedureRelationId && object_id < lengthof(position_of) &&
		position_of[object_id] != 0)
	{
		const WritingFunction *function = &writing_functions[position_of[object_id] - 1];

		pg_replica_check_function(function->name, function->minds_read_only);
	}
}

void
pg_replica_install_function_fence(void)
{
	StaticAssertStmt(lengthof(writing_functions) < 256, "a position must fit into a byte");

	for (int i = 0; i < lengthof(writing_functions); i++)
	{
		/* This PostgreSQL may have it not yet, or not any more. */
		Oid			oid = fmgr_internal_function(writing_functions[i].symbol);

		if (OidIsValid(oid) && oid < lengthof(position_of))
			position_of[oid] = (uint8) (i + 1);
	}
	previous_object_access = object_access_hook;
	object_access_hook = object_access;
}
