/*
 * kept_settings.c
 *		The settings that PgBouncer restores for each client of a pooled session.
 *
 * PgBouncer remembers the last value that the server has reported to a client, and sends SET whenever it gives that client a
 * session with another value. PostgreSQL reports only a few settings, so this file reports the others.
 *
 * A setting that the client has not changed is reported as DEFAULT_VALUE. Otherwise PgBouncer would go on restoring the value of
 * its first login, and a later ALTER ROLE or reload would never reach the pool.
 */
#include "postgres.h"

#include "libpq/pqformat.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/varlena.h"

#include "base/settings.h"
#include "pooled/kept_settings.h"

#define DEFAULT_VALUE "pg_replica_default"
/* PgBouncer does not quote a search_path, and from version 1.26 on also sends this to servers without this library. */
#define DEFAULT_PATH "DEFAULT /* pg_replica */"

/* PgBouncer silently skips or cuts longer values. */
#define MAX_VALUE_LENGTH 100
#define MAX_PATH_LENGTH 250

typedef struct Report
{
	struct config_generic *setting;
	char	   *last_value;
} Report;

/*
 * These are reported even if PgBouncer is not known to keep them, because it may have been restarted since. It would then run
 * a client for which it has no value with the previous client's. See src/features/proxy/cli/directory/sessions.ts.
 */
static const char *const always_reported[] = {
	"client_min_messages", "default_transaction_isolation", "idle_in_transaction_session_timeout", "lock_timeout",
	"search_path", "statement_timeout"
};

static List *kept = NIL;
static List *reports = NIL;

static bool
is_named(const struct config_generic *setting, const char *name)
{
	return pg_strcasecmp(setting->name, name) == 0;
}

union config_var_val
pg_replica_setting_value(struct config_generic *setting, bool wants_default)
{
	union config_var_val value = {0};

#define VALUE_OF(typed) (wants_default ? (typed)->reset_val : *(typed)->variable)
	switch (setting->vartype)
	{
		case PGC_BOOL:
			value.boolval = VALUE_OF(TYPED_SETTING(bool, setting));
			break;
		case PGC_INT:
			value.intval = VALUE_OF(TYPED_SETTING(int, setting));
			break;
		case PGC_REAL:
			value.realval = VALUE_OF(TYPED_SETTING(real, setting));
			break;
		case PGC_STRING:
			value.stringval = VALUE_OF(TYPED_SETTING(string, setting));
			break;
		case PGC_ENUM:
			value.enumval = VALUE_OF(TYPED_SETTING(enum, setting));
			break;
	}
	return value;
}

/* A custom setting is NULL until its first use, and empty after RESET. Drivers ask for "UTC", which initdb calls "Etc/UTC". */
static const char *
comparable(const struct config_generic *setting, const char *text)
{
	if (text == NULL)
		return "";
	return is_named(setting, "TimeZone") && strcmp(text, "Etc/UTC") == 0 ? "UTC" : text;
}

bool
pg_replica_is_same_value(const struct config_generic *setting, union config_var_val a, union config_var_val b)
{
	switch (setting->vartype)
	{
		case PGC_BOOL:
			return a.boolval == b.boolval;
		case PGC_INT:
			return a.intval == b.intval;
		case PGC_REAL:
			return a.realval == b.realval;
		case PGC_STRING:
			return strcmp(comparable(setting, a.stringval), comparable(setting, b.stringval)) == 0;
		case PGC_ENUM:
			return a.enumval == b.enumval;
	}
	return false;
}

/*
 * Spells a search_path as the arguments of SET. Most bytes are escaped, because PgBouncer before 1.26 ignores case when it compares
 * values, and its SET is read in the previous client's encoding. For example, Shop, "Shop" becomes shop, E'\123hop'.
 */
static char *
path_as_sql(const char *path)
{
	StringInfoData sql;
	List	   *names;
	ListCell   *cell;

	if (!SplitIdentifierString(pstrdup(path), ',', &names) || names == NIL)
		return pstrdup("''");
	initStringInfo(&sql);
	foreach(cell, names)
	{
		const char *name = lfirst(cell);

		if (sql.len > 0)
			appendStringInfoString(&sql, ", ");
		if (quote_identifier(name) == name)
		{
			appendStringInfoString(&sql, name);
			continue;
		}
		appendStringInfoString(&sql, "E'");
		for (const char *byte = name; *byte != '\0'; byte++)
			if (strchr("abcdefghijklmnopqrstuvwxyz0123456789_-$", *byte) != NULL)
				appendStringInfoChar(&sql, *byte);
			else
				appendStringInfo(&sql, "\\%03o", (unsigned char) *byte);
		appendStringInfoChar(&sql, '\'');
	}
	return sql.data;
}

static Report *
find_report(const char *name)
{
	ListCell   *cell;

	foreach(cell, reports)
	{
		Report	   *report = lfirst(cell);

		if (is_named(report->setting, name))
			return report;
	}
	return NULL;
}

/* Returns false if the setting is neither reported by PostgreSQL nor safe to report. Case matters in most strings. */
static bool
ensure_reported(struct config_generic *setting)
{
	Report	   *report;

	if (is_named(setting, "search_path"))
		setting->flags &= ~GUC_REPORT;
	else if (setting->flags & GUC_REPORT)
		return !is_named(setting, "session_authorization");
	else if (setting->vartype == PGC_STRING || setting->vartype == PGC_REAL)
		return false;
	if (find_report(setting->name) == NULL)
	{
		report = palloc0(sizeof(Report));
		report->setting = setting;
		reports = lappend(reports, report);
	}
	return true;
}

/* Takes the names of the settings that PgBouncer tracks. Ignores unknown ones. */
void
pg_replica_keep_settings(List *names)
{
	MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);
	ListCell   *cell;

	for (int i = 0; i < lengthof(always_reported); i++)
		(void) ensure_reported(pg_replica_find_setting(always_reported[i]));
	foreach(cell, names)
	{
		struct config_generic *setting = pg_replica_find_setting(lfirst(cell));

		if (setting != NULL && ensure_reported(setting))
			kept = lappend(kept, setting);
	}
	MemoryContextSwitchTo(caller);
}

bool
pg_replica_is_kept(const struct config_generic *setting)
{
	return list_member_ptr(kept, setting);
}

/* False if the value of a kept setting is too long for PgBouncer. */
bool
pg_replica_can_restore(struct config_generic *setting, union config_var_val value)
{
	if (setting->vartype != PGC_STRING || value.stringval == NULL)
		return true;
	if (is_named(setting, "search_path"))
		return strlen(path_as_sql(value.stringval)) <= MAX_PATH_LENGTH;
	return strlen(value.stringval) <= MAX_VALUE_LENGTH || is_named(setting, "application_name");
}

/* True for the SET with which PgBouncer restores a setting that was reported as unchanged. */
bool
pg_replica_restores_default(const VariableSetStmt *statement, const char *query)
{
	if (statement->name == NULL || find_report(statement->name) == NULL)
		return false;
	if (statement->kind == VAR_SET_DEFAULT)
		return strcmp(statement->name, "search_path") == 0 && strstr(query, DEFAULT_PATH) != NULL;
	return statement->kind == VAR_SET_VALUE &&
		strcmp(ExtractSetVariableArgs((VariableSetStmt *) statement), DEFAULT_VALUE) == 0;
}

/* True if the transaction began with a value other than the default. */
static bool
began_changed(struct config_generic *setting)
{
	const GucStack *oldest = setting->stack;

	while (oldest != NULL && oldest->prev != NULL)
		oldest = oldest->prev;
	return (oldest != NULL ? oldest->source : setting->source) == PGC_S_SESSION &&
		!pg_replica_is_same_value(setting, oldest != NULL ? oldest->prior.val : pg_replica_setting_value(setting, false),
								  pg_replica_setting_value(setting, true));
}

/*
 * Refuses to reset a setting, or all if `name` is NULL, whose value may come from the client's connection string. RESET would
 * return to that value on a direct connection, but PgBouncer applies it with a SET like any other.
 */
void
pg_replica_check_reset(const char *name)
{
	ListCell   *cell;

	foreach(cell, kept)
	{
		struct config_generic *setting = lfirst(cell);

		if (name != NULL ? !is_named(setting, name) : (setting->flags & GUC_NO_RESET_ALL) != 0)
			continue;
		/* The first two change no result. Rails sets the third, and sets it again after its DISCARD ALL. */
		if (is_named(setting, "application_name") || is_named(setting, "client_min_messages") ||
			is_named(setting, "IntervalStyle") || !began_changed(setting))
			continue;
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot reset \"%s\" on the pooled address", setting->name),
				 errdetail("The server cannot tell whether its value came from SET or from the connection string."),
				 errhint("Use SET with the value that you want. Move a value from the connection string to ALTER ROLE ... SET, "
						 "or connect to the primary address.")));
	}
}

static const char *
value_to_report(struct config_generic *setting)
{
	bool		is_path = is_named(setting, "search_path");
	const char *value;

	if (setting->source != PGC_S_SESSION)
		return is_path ? DEFAULT_PATH : DEFAULT_VALUE;
	value = GetConfigOption(setting->name, false, false);
	return is_path ? path_as_sql(value) : value;
}

/* Sends a ParameterStatus message for each setting that has changed. Call it between transactions. */
void
pg_replica_report_settings(void)
{
	ListCell   *cell;

	foreach(cell, reports)
	{
		Report	   *report = lfirst(cell);
		const char *value = value_to_report(report->setting);
		StringInfoData message;

		if (report->last_value != NULL && strcmp(report->last_value, value) == 0)
			continue;
		pq_beginmessage(&message, 'S');
		pq_send_ascii_string(&message, report->setting->name);
		pq_send_ascii_string(&message, value);
		pq_endmessage(&message);
		if (report->last_value != NULL)
			pfree(report->last_value);
		report->last_value = MemoryContextStrdup(TopMemoryContext, value);
	}
}
