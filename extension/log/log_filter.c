/*
 * log_filter.c
 *		Keeps the cluster configuration's sensitive values out of the server log.
 */
#include "postgres.h"

#include "miscadmin.h"
#include "utils/guc.h"

#include "config/config_files.h"
#include "log/log_filter.h"

/* Written by src/postgres/config/render.ts. */
#define PARAMETER_FILE "pg_replica.cluster.conf"
#define SENSITIVE_MARK "\t# sensitive\n"

static emit_log_hook_type previous_emit_log = NULL;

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
