/*
 * archive_guard.c
 *		Keeps the archiver from archiving a timeline that the cluster has not chosen.
 *
 * PostgreSQL archives a new timeline's history file right after any promotion, and every later restore then targets that
 * timeline. So the archiver waits before each file whose timeline is higher than the one in CHOSEN_FILE. The agent raises
 * that number (src/postgres/wal/chosen-timeline.ts), and nothing else is needed: the current timeline is archived without
 * a lease or an agent.
 *
 * An asynchronous command archives the whole queue, whichever file it is called for. History files come first, in
 * ascending order, so each of them also waits for the highest one in the queue.
 *
 * The archiver has no hook. From PostgreSQL 15 on, it loads this library as its archive module, which calls the configured
 * one. On older versions, archive_command gets a prefix. In both cases the settings keep their configured values, which
 * are only stored in other variables.
 */
#include "postgres.h"

#include <fcntl.h>
#include <unistd.h>

#include "access/xlog.h"
#include "access/xlog_internal.h"
#if PG_VERSION_NUM >= 160000
#include "archive/shell_archive.h"
#endif
#include "catalog/pg_control.h"
#include "common/controldata_utils.h"
#include "common/file_perm.h"
#include "miscadmin.h"
#include "postmaster/pgarch.h"
#include "storage/fd.h"
#include "storage/ipc.h"
#include "storage/pmsignal.h"
#include "storage/procsignal.h"
#include "utils/guc_tables.h"
#include "utils/pidfile.h"

#include "base/settings.h"
#include "config/config_files.h"
#include "wal/archive_guard.h"

#define STATUS_DIR XLOGDIR "/archive_status"

/* Eight hexadecimal digits and a newline. No clone or rewind preserves this directory's contents. */
#define CHOSEN_FILE STATUS_DIR "/chosen_timeline"

/* New data, or data that has not been guarded before, is on a timeline that may be archived. */
static void
create_chosen_file(void)
{
	bool		crc_ok;
	ControlFileData *control = get_controlfile(DataDir, &crc_ok);
	char	   *text = psprintf("%08X\n", Max(control->checkPointCopy.ThisTimeLineID, control->minRecoveryPointTLI));
	int			fd;

	/* A restored backup may lack the directory, which PostgreSQL creates only later. */
	(void) MakePGDirectory(STATUS_DIR);
	fd = open(CHOSEN_FILE ".tmp", O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, pg_file_create_mode);
	if (fd < 0 || write(fd, text, strlen(text)) < 0 || durable_rename(CHOSEN_FILE ".tmp", CHOSEN_FILE, LOG) != 0)
		ereport(WARNING,
				(errcode_for_file_access(),
				 errmsg("pg_replica: could not create file \"%s\": %m", CHOSEN_FILE),
				 errdetail("Until the next start, a manual promotion of this server would reach the archive.")));
	if (fd >= 0)
		close(fd);
}

/* Makes a string setting store its value in `variable` from now on. */
static struct config_string *
move_setting(const char *name, char **variable)
{
	struct config_string *setting = TYPED_SETTING(string, pg_replica_find_setting(name));

	*variable = *setting->variable;
	setting->variable = variable;
	/* That of archive_command would show the original variable. */
	setting->show_hook = NULL;
	return setting;
}

static char *configured_command;

#if PG_VERSION_NUM >= 150000

#define POLL_MS 50
#define LOG_AFTER_MS 5000

static char *configured_library;
static ArchiveModuleCallbacks configured_module;

static bool
is_chosen(const char *file)
{
	size_t		length;
	char	   *text = pg_replica_read_file(CHOSEN_FILE, &length);
	TimeLineID	chosen;
	TimeLineID	timeline;
	bool		result;

	if (text == NULL)
		return true;
	result = sscanf(text, "%08X", &chosen) != 1 || sscanf(file, "%08X", &timeline) != 1 || timeline <= chosen;
	pfree(text);
	return result;
}

static bool
is_queue_chosen(void)
{
	DIR		   *directory = AllocateDir(STATUS_DIR);
	struct dirent *entry;
	bool		result = true;

	while (result && (entry = ReadDir(directory, STATUS_DIR)) != NULL)
		result = strstr(entry->d_name, ".history.ready") == NULL || is_chosen(entry->d_name);
	FreeDir(directory);
	return result;
}

/* The postmaster's request to stop sets a variable that is private to pgarch.c. */
static bool
is_server_stopping(void)
{
	size_t		length;
	char	   *text = pg_replica_read_file("postmaster.pid", &length);
	bool		result = text == NULL || strstr(text, "\n" PM_STATUS_STOPPING) != NULL || !PostmasterIsAlive();

	if (text != NULL)
		pfree(text);
	return result;
}

/* Waits instead of failing, because every promotion gets here and pg_stat_archiver would count the failures. */
static void
wait_until_chosen(const char *file)
{
	for (int64 waited_ms = 0; !is_chosen(file) || (IsTLHistoryFileName(file) && !is_queue_chosen()); waited_ms += POLL_MS)
	{
		if (is_server_stopping())
			proc_exit(0);
		if (ProcSignalBarrierPending)
			ProcessProcSignalBarrier();
		if (waited_ms == LOG_AFTER_MS)
			ereport(LOG,
					(errmsg("pg_replica: not archiving \"%s\" until the cluster has chosen its timeline", file)));
		/* The latch is left alone, because the archiver's main loop must not miss a wakeup. */
		pg_usleep(POLL_MS * 1000L);
	}
}

/* Gives the archiver its own variables back, and returns the function that it would have called. */
static ArchiveModuleInit
find_configured_module(void)
{
	ArchiveModuleInit init;

	/* The guard is not installed, or the setting leads back here under any name. */
	if (configured_library == NULL)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("pg_replica cannot be used as \"archive_library\"")));
	move_setting("archive_library", &XLogArchiveLibrary);
	move_setting("archive_command", &XLogArchiveCommand);
	configured_library = NULL;
	if (XLogArchiveLibrary[0] == '\0')
		return shell_archive_init;
	if (PG_VERSION_NUM >= 160000 && XLogArchiveCommand[0] != '\0')
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("both \"archive_command\" and \"archive_library\" set"),
				 errhint("Clear one of them.")));
	init = (ArchiveModuleInit) load_external_function(XLogArchiveLibrary, "_PG_archive_module_init", false, NULL);
	if (init == NULL)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("library \"%s\" is not an archive module", XLogArchiveLibrary)));
	return init;
}

#if PG_VERSION_NUM >= 160000

static bool
archive_file(ArchiveModuleState *state, const char *file, const char *path)
{
	wait_until_chosen(file);
	return configured_module.archive_file_cb(state, file, path);
}

const ArchiveModuleCallbacks *
_PG_archive_module_init(void)
{
	static ArchiveModuleCallbacks callbacks;

	callbacks = configured_module = *find_configured_module() ();
	if (callbacks.archive_file_cb != NULL)
		callbacks.archive_file_cb = archive_file;
	return &callbacks;
}

#else

extern PGDLLEXPORT void _PG_archive_module_init(ArchiveModuleCallbacks *callbacks);

static bool
archive_file(const char *file, const char *path)
{
	wait_until_chosen(file);
	return configured_module.archive_file_cb(file, path);
}

void
_PG_archive_module_init(ArchiveModuleCallbacks *callbacks)
{
	find_configured_module() (&configured_module);
	*callbacks = configured_module;
	if (callbacks->archive_file_cb != NULL)
		callbacks->archive_file_cb = archive_file;
}

#endif

static void
intercept_archiver(void)
{
	move_setting("archive_library", &configured_library);
	XLogArchiveLibrary = "pg_replica";
	/* From version 16 on, the archiver refuses to have both. */
	move_setting("archive_command", &configured_command);
	XLogArchiveCommand = "";
}

#else							/* PostgreSQL 13 and 14 */

/* The script is in the environment, because these versions silently cut the expanded command at MAXPGPATH. */
#define COMMAND_PREFIX "(f=%f; eval \"$PG_REPLICA_ARCHIVE_GUARD\") || exit; "
#define GUARD_SCRIPT \
	"case $f in *.history) for h in " STATUS_DIR "/*.history.ready; do [ ! -e $h ] || f=${h##*/}; done; esac; " \
	"while read chosen <" CHOSEN_FILE " && [ $((0x${f%%\"${f#????????}\"})) -gt $((0x$chosen)) ]; do " \
	"kill -0 %d && ! grep -q ^" PM_STATUS_STOPPING " postmaster.pid || exit 1; sleep 0.1; done 2>/dev/null; true"

static void
assign_command(const char *command, void *extra)
{
	static char guarded[2 * MAXPGPATH];
	size_t		expanded = snprintf(guarded, sizeof(guarded), "%s%s", COMMAND_PREFIX, command);

	for (const char *percent = strchr(guarded, '%'); percent != NULL; percent = strchr(percent + 1, '%'))
		expanded += sizeof(XLOGDIR) + MAX_XFN_CHARS;
	if (expanded >= MAXPGPATH && !IsUnderPostmaster)
		ereport(WARNING,
				(errmsg("pg_replica: archive_command is too long to be guarded against manual promotions"),
				 errhint("Move the command into a script.")));
	if (command[0] == '\0' || expanded >= MAXPGPATH)
		strlcpy(guarded, command, sizeof(guarded));
	XLogArchiveCommand = guarded;
}

static void
intercept_archiver(void)
{
	if (setenv("PG_REPLICA_ARCHIVE_GUARD", psprintf(GUARD_SCRIPT, (int) PostmasterPid), 1) != 0)
		ereport(FATAL,
				(errcode(ERRCODE_OUT_OF_MEMORY),
				 errmsg("pg_replica: could not set an environment variable: %m")));
	move_setting("archive_command", &configured_command)->assign_hook = assign_command;
	assign_command(configured_command, NULL);
}

#endif

void
pg_replica_install_archive_guard(void)
{
	if (XLogArchiveMode == ARCHIVE_MODE_OFF)
		return;
	if (access(CHOSEN_FILE, F_OK) != 0)
		create_chosen_file();
	intercept_archiver();
}
