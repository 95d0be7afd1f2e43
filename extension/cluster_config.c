/*
 * cluster_config.c
 *		Checks proposed parameters, and keeps the cluster configuration's sensitive values out of the server log.
 */
#include "pg_replica.h"

#include "miscadmin.h"
#include "utils/guc.h"
#include "utils/guc_tables.h"
#include "utils/json.h"

/* Written by src/postgres/cluster-config/render.ts. */
#define PARAMETER_FILE "pg_replica.cluster.conf"
#define SENSITIVE_MARK "\t# sensitive\n"

static emit_log_hook_type previous_emit_log = NULL;

static void
require_valid_setting(const char *name, const char *value)
{
	/* Before PostgreSQL 15, a misspelled parameter of this extension would be accepted as a placeholder. */
	if (strncmp(name, "pg_replica.", strlen("pg_replica.")) == 0 && pg_replica_find_setting(name) == NULL)
		ereport(ERROR,
				(errmsg("unrecognized configuration parameter \"%s\"", name)));
	if (GetConfigOptionFlags(name, true) & GUC_DISALLOW_IN_FILE)
		ereport(ERROR,
				(errmsg("parameter \"%s\" cannot be set in a configuration file", name)));
	(void) set_config_option(name, value, PGC_POSTMASTER, PGC_S_FILE, GUC_ACTION_SET, false, ERROR, false);
}

/* check-setting NAME VALUE: returns why a server start would reject the setting, or null. Changes nothing. */
void
pg_replica_check_setting(List *arguments, StringInfo result)
{
	MemoryContext context = CurrentMemoryContext;

	PG_TRY();
	{
		require_valid_setting(linitial(arguments), lsecond(arguments));
	}
	PG_CATCH();
	{
		ErrorData  *error;
		const char *advice;

		MemoryContextSwitchTo(context);
		error = CopyErrorData();
		FlushErrorState();
		pg_replica_control_clean_up();
		advice = error->detail ? error->detail : error->hint;
		escape_json(result, advice ? psprintf("%s. %s", error->message, advice) : error->message);
	}
	PG_END_TRY();
}

static bool
hide_value_of(const char *name, ErrorData *error)
{
	if (strcasestr(error->message, name) == NULL)
		return false;
	pfree(error->message);
	error->message = psprintf("parameter \"%s\" changed", name);
	return true;
}

/* The message may be translated, so it is searched for each sensitive parameter's name rather than parsed. */
static void
hide_sensitive_value(ErrorData *error)
{
	char		path[MAXPGPATH];
	size_t		length;
	char	   *text;
	char	   *mark;

	/* The agent turns this one on and off, wherever it is set. */
	if (hide_value_of("restore_command", error))
		return;
	strlcpy(path, ConfigFileName, sizeof(path));
	get_parent_directory(path);
	join_path_components(path, path, PARAMETER_FILE);
	text = pg_replica_read_file(path, &length);
	if (text == NULL)
		return;
	for (char *rest = text; (mark = strstr(rest, SENSITIVE_MARK)) != NULL; rest = mark + strlen(SENSITIVE_MARK))
	{
		char	   *name = mark;

		while (name > rest && name[-1] != '\n')
			name--;
		name[strcspn(name, " \t")] = '\0';
		if (hide_value_of(name, error))
			break;
	}
	pfree(text);
}

static void
filter_log(ErrorData *error)
{
	if (error->message_id != NULL && strcmp(error->message_id, "parameter \"%s\" changed to \"%s\"") == 0)
		hide_sensitive_value(error);
	if (previous_emit_log)
		previous_emit_log(error);
}

void
pg_replica_install_log_filter(void)
{
	previous_emit_log = emit_log_hook;
	emit_log_hook = filter_log;
}
