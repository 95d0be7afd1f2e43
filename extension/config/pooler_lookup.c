/*
 * pooler_lookup.c
 *		Answers PgBouncer's auth_query (src/features/proxy/cli/directory/files.ts).
 *
 * The query sets pg_replica.pooler_lookup to a role's name, and the setting then shows that role's SCRAM secret. PgBouncer 1.18
 * runs the query in the client's database. An SQL function would have to be created in every database, would appear in its
 * dumps, and could be supplied by the owner of a new one.
 */
#include "postgres.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "catalog/pg_auth_members.h"
#include "catalog/pg_authid.h"
#include "libpq/crypt.h"
#include "miscadmin.h"
#include "parser/analyze.h"
#include "tcop/tcopprot.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/catcache.h"
#include "utils/guc.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"
#include "utils/varlena.h"

#include "config/pooler_lookup.h"
#include "fence/own_logins.h"

/* In pg_replica.pooler_roles, this stands for all ordinary roles. No role can have this name. */
#define ORDINARY_ROLES "public"
#define LOOKUP_ROLE_PREFIX "pgreplica_pooler_"

#if PG_VERSION_NUM >= 190000
#define ANALYZE_PARAMETERS ParseState *state, Query *query, const JumbleState *jumble
#define ANALYZE_ARGUMENTS state, query, jumble
#elif PG_VERSION_NUM >= 140000
#define ANALYZE_PARAMETERS ParseState *state, Query *query, JumbleState *jumble
#define ANALYZE_ARGUMENTS state, query, jumble
#else
#define ANALYZE_PARAMETERS ParseState *state, Query *query
#define ANALYZE_ARGUMENTS state, query
#endif

static char *pooler_roles;
static char *pooler_lookup;
static post_parse_analyze_hook_type previous_analyze;

/* Returns NULL if the role could not log in with a SCRAM password now. */
static char *
usable_secret(Oid role)
{
	HeapTuple	tuple = SearchSysCache1(AUTHOID, ObjectIdGetDatum(role));
	char	   *secret = NULL;
	Datum		datum;
	bool		isnull;

	if (!HeapTupleIsValid(tuple))
		return NULL;
	datum = SysCacheGetAttr(AUTHOID, tuple, Anum_pg_authid_rolvaliduntil, &isnull);
	if (((Form_pg_authid) GETSTRUCT(tuple))->rolcanlogin && (isnull || DatumGetTimestampTz(datum) >= GetCurrentTimestamp()))
	{
		datum = SysCacheGetAttr(AUTHOID, tuple, Anum_pg_authid_rolpassword, &isnull);
		if (!isnull)
			secret = TextDatumGetCString(datum);
	}
	ReleaseSysCache(tuple);
	return secret != NULL && get_password_type(secret) == PASSWORD_TYPE_SCRAM_SHA_256 ? secret : NULL;
}

/* True if the role itself could obtain other roles' secrets, or take over the server. */
static bool
is_privileged(Oid role)
{
	static const char *const predefined[] = {
		"pg_read_all_data", "pg_read_server_files", "pg_write_server_files", "pg_execute_server_program"
	};
	HeapTuple	tuple = SearchSysCache1(AUTHOID, ObjectIdGetDatum(role));
	Form_pg_authid form;
	bool		result;

	if (!HeapTupleIsValid(tuple))
		return true;
	form = (Form_pg_authid) GETSTRUCT(tuple);
	result = form->rolsuper || form->rolreplication || form->rolcreaterole ||
		strncmp(NameStr(form->rolname), LOOKUP_ROLE_PREFIX, strlen(LOOKUP_ROLE_PREFIX)) == 0;
	for (int i = 0; i < lengthof(predefined); i++)
		result |= strcmp(NameStr(form->rolname), predefined[i]) == 0;
	ReleaseSysCache(tuple);
	return result;
}

/* True if neither the role nor any role that it is a member of, directly or not, is privileged. */
static bool
is_ordinary(Oid role)
{
	List	   *roles = list_make1_oid(role);

	for (int i = 0; i < list_length(roles); i++)
	{
		CatCList   *groups;

		if (is_privileged(list_nth_oid(roles, i)))
			return false;
		groups = SearchSysCacheList1(AUTHMEMMEMROLE, ObjectIdGetDatum(list_nth_oid(roles, i)));
		for (int j = 0; j < groups->n_members; j++)
			roles = list_append_unique_oid(roles, ((Form_pg_auth_members) GETSTRUCT(&groups->members[j]->tuple))->roleid);
		ReleaseSysCacheList(groups);
	}
	return true;
}

static bool
is_listed(const char *name)
{
	List	   *names;
	ListCell   *cell;

	if (!SplitIdentifierString(pstrdup(pooler_roles), ',', &names))
		return false;
	foreach(cell, names)
	{
		if (strcmp(lfirst(cell), name) == 0 ||
			(strcmp(lfirst(cell), ORDINARY_ROLES) == 0 && is_ordinary(get_role_oid(name, true))))
			return true;
	}
	return false;
}

static const char *
show_secret(void)
{
	const char *secret = NULL;

	/* The lookup role is checked each time, so that disabling it affects its open sessions. */
	if (IsTransactionState() && is_listed(pooler_lookup) && usable_secret(GetAuthenticatedUserId()) != NULL)
		secret = usable_secret(get_role_oid(pooler_lookup, true));
	return secret != NULL ? secret : "";
}

/* Any other source would apply to roles that nobody has named. */
static bool
check_roles(char **newval, void **extra, GucSource source)
{
	if (source == PGC_S_DEFAULT || source == PGC_S_USER || source == PGC_S_TEST || **newval == '\0')
		return true;
	GUC_check_errdetail("This parameter can only be set with ALTER ROLE.");
	return false;
}

/*
 * Lets a lookup role's query that begins with SET contain no other kind of statement. PgBouncer before 1.25.1 sends such a query
 * with the settings of a client that has not logged in yet, and does not quote its search_path (CVE-2025-12819).
 */
static void
check_statement(ANALYZE_PARAMETERS)
{
	bool		is_set = query->utilityStmt != NULL && IsA(query->utilityStmt, VariableSetStmt);

	if (!is_set && debug_query_string != NULL && strncmp(debug_query_string, "SET ", 4) == 0)
		ereport(ERROR,
				(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
				 errmsg("a lookup role cannot combine SET with other statements"),
				 errhint("Check the search_path in the client's connection string.")));
	if (previous_analyze)
		previous_analyze(ANALYZE_ARGUMENTS);
}

/* Only a superuser can give a role this setting, so it marks a lookup role's login as ours. */
static void
assign_roles(const char *newval, void *extra)
{
	if (newval[0] == '\0' || MyProcPort == NULL || !IsInitProcessingMode())
		return;
	pg_replica_begin_own_login();
	if (post_parse_analyze_hook != check_statement)
	{
		previous_analyze = post_parse_analyze_hook;
		post_parse_analyze_hook = check_statement;
	}
}

void
pg_replica_define_pooler_lookup(void)
{
	const int	flags = GUC_NO_SHOW_ALL | GUC_NOT_IN_SAMPLE | GUC_DISALLOW_IN_FILE;

	DefineCustomStringVariable("pg_replica.pooler_roles", "Roles whose secrets a pooler's lookup role may read.", NULL,
							   &pooler_roles, "", PGC_SUSET, flags, check_roles, assign_roles, NULL);
	DefineCustomStringVariable("pg_replica.pooler_lookup", "Shows a pooler the secret of the role that it is set to.", NULL,
							   &pooler_lookup, "", PGC_USERSET, flags, NULL, NULL, show_secret);
}
