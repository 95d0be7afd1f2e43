/*
 * leftovers.c
 *		Refuses to commit settings or temporary objects that would outlast a pooled session's transaction.
 *
 * Both are transactional, so the refusal also removes them. A check at the commit sees them however they were made, and allows
 * whatever the transaction has undone itself.
 */
#include "postgres.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/transam.h"
#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/indexing.h"
#include "catalog/namespace.h"
#include "catalog/objectaddress.h"
#include "catalog/pg_attribute.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_type.h"
#include "commands/tablecmds.h"
#include "miscadmin.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"
#include "utils/guc_tables.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"
#include "utils/varlena.h"

#include "base/settings.h"
#include "pooled/kept_settings.h"
#include "pooled/leftovers.h"

/* ---- settings ---- */

/*
 * Returns the OIDs of the schemas in a search_path. InvalidOid stands for pg_temp, and for any that may yet be created. A missing
 * "$user" is left out.
 */
static List *
schemas_of(const char *path)
{
	List	   *names = NIL;
	List	   *schemas = NIL;
	ListCell   *cell;

	(void) SplitIdentifierString(pstrdup(path), ',', &names);
	foreach(cell, names)
	{
		const char *name = lfirst(cell);
		Oid			schema = get_namespace_oid(strcmp(name, "$user") == 0 ? GetUserNameFromId(GetUserId(), false) : name, true);

		if (OidIsValid(schema) || strcmp(name, "$user") != 0)
			schemas = list_append_unique_oid(schemas, schema);
	}
	return schemas;
}

static bool
has_interval_columns(void)
{
	Relation	catalog = table_open(AttributeRelationId, AccessShareLock);
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple	tuple;
	bool		found = false;

	ScanKeyInit(&key, Anum_pg_attribute_attrelid, BTGreaterEqualStrategyNumber, F_OIDGE, ObjectIdGetDatum(FirstNormalObjectId));
	scan = systable_beginscan(catalog, AttributeRelidNumIndexId, true, NULL, 1, &key);
	while (!found && HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Oid			type = ((Form_pg_attribute) GETSTRUCT(tuple))->atttypid;

		if (type >= FirstNormalObjectId)
			type = getBaseType(type);
		found = type == INTERVALOID || type == INTERVALARRAYOID;
	}
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
	return found;
}

/* True for the changes that drivers make by themselves, and whose loss changes no result. */
static bool
is_dispensable(const char *name, union config_var_val before, union config_var_val after)
{
	if (strcmp(name, "client_min_messages") == 0 || strcmp(name, "jit") == 0)
		return true;
	/* Every positive value selects the shortest exact form. */
	if (strcmp(name, "extra_float_digits") == 0)
		return before.intval > 0 && after.intval > 0;
	/* Prisma sets "public", where the default usually means the same. */
	if (strcmp(name, "search_path") == 0)
	{
		List	   *schemas = schemas_of(after.stringval);

		return !list_member_oid(schemas, InvalidOid) && equal(schemas_of(before.stringval), schemas);
	}
	/* Rails sets this at every login, and PgBouncer before 1.20 cannot keep it. */
	return strcmp(name, "IntervalStyle") == 0 && !has_interval_columns();
}

/* True for what SET TRANSACTION changes. The next transaction starts with the defaults anyway. */
static bool
is_of_transaction(const char *name)
{
	return strcmp(name, "transaction_isolation") == 0 || strcmp(name, "transaction_read_only") == 0 ||
		strcmp(name, "transaction_deferrable") == 0;
}

static void
refuse_setting(const char *name, const char *detail)
{
	bool		is_role = strcmp(name, "role") == 0 || strcmp(name, "session_authorization") == 0;

	ereport(ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 errmsg("cannot change \"%s\" beyond a transaction on the pooled address", name),
			 errdetail("%s", detail),
			 is_role ? errhint("Use SET LOCAL ROLE in each transaction, or connect to the primary address.") :
			 errhint("Use SET LOCAL in each transaction, make the value the role's default with ALTER ROLE ... SET, or connect to "
					 "the primary address.")));
}

static void
check_setting(struct config_generic *setting)
{
	GucStack   *change = setting->stack;
	union config_var_val after;

	if (change == NULL || (change->state != GUC_SET && change->state != GUC_SET_LOCAL) ||
		setting->context == PGC_INTERNAL || is_of_transaction(setting->name))
		return;
	after = change->state == GUC_SET_LOCAL ? change->masked.val : pg_replica_setting_value(setting, false);
	if (pg_replica_is_kept(setting))
	{
		if (!pg_replica_can_restore(setting, after))
			refuse_setting(setting->name, "The value is too long for PgBouncer to restore.");
	}
	else if (pg_replica_is_same_value(setting, change->prior.val, after) ||
			 is_dispensable(setting->name, change->prior.val, after))
		change->state = GUC_LOCAL;
	else
		refuse_setting(setting->name, "The next transaction may run in another session, and this PgBouncer does not restore that setting.");
}

/* Call this before a commit. Afterwards, only the settings that PgBouncer restores differ from those of the login. */
void
pg_replica_check_leftover_settings(void)
{
#if PG_VERSION_NUM >= 160000
	struct config_generic *newest = pg_replica_find_setting(POOLER_KEEPS);

	/*
	 * Listing all settings is slow. The list of the changed ones is private, but another change becomes its first
	 * entry.
	 */
	if (newest->stack != NULL)
		refuse_setting(newest->name, "Only PgBouncer sets it.");
	(void) set_config_option(newest->name, "", PGC_USERSET, PGC_S_SESSION, GUC_ACTION_LOCAL, true, ERROR, false);
	for (slist_node *node = newest->stack_link.next; node != NULL; node = node->next)
		check_setting(slist_container(struct config_generic, stack_link, node));
#else
	struct config_generic **all = get_guc_variables();
	int			count = GetNumConfigOptions();

	for (int i = 0; i < count; i++)
		if (all[i]->stack != NULL)
			check_setting(all[i]);
#endif
}

/* ---- temporary objects ---- */

/* Returns InvalidOid if the session has never had a temporary object. */
static Oid
temporary_schema(void)
{
	Oid			schema,
				toast_schema;

	GetTempNamespaceState(&schema, &toast_schema);
	return schema;
}

/* Call this before a commit. */
void
pg_replica_check_temporary_objects(void)
{
	Relation	catalog;
	ScanKeyData keys[2];
	SysScanDesc scan;
	HeapTuple	tuple;

	if (!OidIsValid(temporary_schema()) || !TransactionIdIsValid(GetTopTransactionIdIfAny()))
		return;
	/* The commit would drop the tables with ON COMMIT DROP only after this check. */
	PreCommit_on_commit_actions();
	CommandCounterIncrement();

	catalog = table_open(DependRelationId, AccessShareLock);
	ScanKeyInit(&keys[0], Anum_pg_depend_refclassid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(NamespaceRelationId));
	ScanKeyInit(&keys[1], Anum_pg_depend_refobjid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(temporary_schema()));
	scan = systable_beginscan(catalog, DependReferenceIndexId, true, NULL, lengthof(keys), keys);
	if (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_depend dependency = (Form_pg_depend) GETSTRUCT(tuple);
		ObjectAddress object = {dependency->classid, dependency->objid, 0};
#if PG_VERSION_NUM >= 140000
		const char *description = getObjectDescription(&object, false);
#else
		const char *description = getObjectDescription(&object);
#endif

		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot keep temporary %s beyond a transaction on the pooled address", description),
				 errdetail("The next transaction may run in another session."),
				 errhint("Create tables with ON COMMIT DROP, drop other objects before the commit, or connect to the primary address.")));
	}
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
}

/* Drops those of a login trigger, which all clients of the session would share. */
void
pg_replica_drop_temporary_objects(void)
{
	if (!OidIsValid(temporary_schema()))
		return;
	PushActiveSnapshot(GetTransactionSnapshot());
	ResetTempTableNamespace();
	PopActiveSnapshot();
}
