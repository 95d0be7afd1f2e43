/*
 * log_filter.c
 *		Keeps the cluster configuration's sensitive values, and false alarms of a WAL handover, out of the server log.
 */
#include "postgres.h"

#include "access/xlog.h"
#if PG_VERSION_NUM >= 150000
#include "access/xlogrecovery.h"
#endif
#include "miscadmin.h"
#include "utils/guc.h"
#include "utils/memutils.h"

#include "base/settings.h"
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

/* Whether replay is short of the position in the note that src/postgres/wal/handed-wal.ts writes. */
static bool
awaits_handed_wal(void)
{
	size_t		length;
	char	   *note = pg_replica_read_file(psprintf("%s/handed-wal", pg_replica_state_directory()), &length);
	TimeLineID	noted_timeline;
	TimeLineID	timeline;
	uint32		high;
	uint32		low;

	return note != NULL && sscanf(note, "%u %X/%X", &noted_timeline, &high, &low) == 3 &&
		GetXLogReplayRecPtr(&timeline) < ((uint64) high << 32 | low) && timeline == noted_timeline;
}

/*
 * Each time that replay catches up with a handover, it finds an empty or recycled page. Messages about a damaged record
 * are never hidden.
 */
static bool
is_page_yet_to_arrive(const ErrorData *error)
{
	MemoryContext scratch;
	MemoryContext previous;
	bool		awaits;

	if (MyBackendType != B_STARTUP || error->elevel != LOG || error->message == NULL ||
		(strstr(error->message, "invalid magic number 0000 ") == NULL &&
		 strstr(error->message, "unexpected pageaddr ") == NULL))
		return false;
	scratch = AllocSetContextCreate(TopMemoryContext, "pg_replica log filter", ALLOCSET_SMALL_SIZES);
	previous = MemoryContextSwitchTo(scratch);
	awaits = awaits_handed_wal();
	MemoryContextSwitchTo(previous);
	MemoryContextDelete(scratch);
	return awaits;
}

static void
filter_log(ErrorData *error)
{
	if (is_page_yet_to_arrive(error))
		error->output_to_server = false;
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
