/*
 * pg_replica.c
 *		_PG_init: makes every server start a standby start, unless "pg_replica prepare" has left a ticket.
 *
 * Side effects happen in a real postmaster only. initdb, single-user mode, pg_upgrade and `postgres -C` load the
 * library too, and must see nothing but the definitions of the settings and the correction of replay.
 */
#include "postgres.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <sys/utsname.h>
#include <unistd.h>

#include "access/xlog.h"
#include "catalog/pg_control.h"
#include "common/controldata_utils.h"
#include "common/file_perm.h"
#include "fmgr.h"
#include "lib/stringinfo.h"
#include "miscadmin.h"
#include "nodes/pg_list.h"
#include "postmaster/bgworker_internals.h"
#include "postmaster/postmaster.h"
#include "replication/slot.h"
#include "storage/fd.h"
#include "storage/ipc.h"
#include "utils/guc.h"
#include "utils/guc_tables.h"

#include "base/settings.h"
#include "config/config_files.h"
#include "config/guc.h"
#include "config/socket_path.h"
#include "hooks.h"
#include "primary_start.h"
#include "shared_memory.h"
#include "supervisor/agent_message.h"
#include "supervisor/supervisor.h"
#include "wal/database_copies.h"
#include "wal/leftover_files.h"
#include "workers/worker.h"

PG_MODULE_MAGIC;

extern PGDLLEXPORT void _PG_init(void);

#define STANDBY_SIGNAL "standby.signal"
#define RECOVERY_SIGNAL "recovery.signal"

/* ---- process detection ---- */

/* Does this group of short options contain -C? Sets *takes_next if the next argument is its last option's value. */
static bool
has_option_c(const char *argument, bool *takes_next)
{
	*takes_next = false;
	for (const char *letter = argument + 1; *letter != '\0'; letter++)
	{
		if (*letter == 'C')
			return true;
		/* The options of the postmaster that take a value: it is the rest of this argument, or the next one. */
		if (strchr("BcDdfhkNprStW-", *letter) != NULL)
		{
			*takes_next = letter[1] == '\0';
			return false;
		}
	}
	return false;
}

/*
 * For a setting computed at run time, only the command line distinguishes `postgres -C name` from a real start. If the
 * command line is unreadable, fail rather than risk an unsafe start.
 */
static bool
only_shows_a_setting(void)
{
	size_t		length;
	char	   *arguments = pg_replica_read_file("/proc/self/cmdline", &length);
	char	   *end;
	bool		takes_next = false;

	if (arguments == NULL)
		ereport(FATAL,
				(errcode_for_file_access(),
				 errmsg("pg_replica: could not read \"/proc/self/cmdline\": %m"),
				 errdetail("It is needed to tell a server start from \"postgres -C\".")));
	end = arguments + length;
	for (char *argument = arguments + strlen(arguments) + 1; argument < end; argument += strlen(argument) + 1)
	{
		if (takes_next)
			takes_next = false;
		else if (argument[0] == '-' && argument[1] != '-' && has_option_c(argument, &takes_next))
			return true;
	}
	return false;
}

static bool
is_real_server_start(void)
{
	return IsPostmasterEnvironment && !IsUnderPostmaster && !IsBinaryUpgrade && PostmasterPid == getpid() &&
		!only_shows_a_setting();
}

static bool
disabled_by_environment(void)
{
	const char *value = getenv("PG_REPLICA_DISABLE");

	return value != NULL && strcmp(value, "1") == 0;
}

/* ---- startup checks ---- */

/* The first line of the lifecycle record is the node's duty. The files of releases up to 0.10.0 exist only while it has one. */
static void
refuse_if_unprepared(const char *name)
{
	char	   *path = psprintf("%s/%s", pg_replica_state_directory(), name);
	size_t		length;
	char	   *text = pg_replica_read_file(path, &length);

	if (text == NULL && errno != ENOENT && errno != ENOTDIR)
		ereport(FATAL,
				(errcode_for_file_access(),
				 errmsg("pg_replica: could not read file \"%s\": %m", path),
				 errhint("The server's user must be able to read the directory pg_replica.state_dir.")));
	if (text != NULL && strncmp(text, "run\n", 4) != 0 && strncmp(text, "restart\n", 8) != 0)
		ereport(FATAL,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("pg_replica: this server must rejoin its cluster before it can start"),
				 errdetail("File \"%s\" records a pending or interrupted rejoin.", path),
				 errhint("Run \"pg_replica prepare -D %s\" before each start, as a systemd ExecStartPre or in the "
						 "container's entry point.", DataDir)));
}

static bool
is_inside(const char *path, const char *directory)
{
	size_t		length = strlen(directory);

	return strncmp(path, directory, length) == 0 && (path[length] == '/' || path[length] == '\0');
}

static void
check_configuration(void)
{
	char	   *problem = NULL;
	char	   *socket_path;

	if (pg_replica_node_id[0] == '\0')
		ereport(FATAL,
				(errcode(ERRCODE_CONFIG_FILE_ERROR),
				 errmsg("pg_replica: pg_replica.node_id is not set"),
				 errhint("Set pg_replica.node_id in postgresql.conf, for example pg_replica.node_id = 'db1'; or set "
						 "pg_replica.enabled = off. If postgresql.conf was replaced, run \"pg_replica prepare\".")));
	socket_path = pg_replica_socket_path(&problem);
	if (socket_path != NULL && is_inside(socket_path, DataDir))
	{
		problem = "the first entry of unix_socket_directories is inside the data directory, where a socket makes "
			"pg_rewind fail";
		socket_path = NULL;
	}
	if (socket_path == NULL)
		ereport(FATAL,
				(errcode(ERRCODE_CONFIG_FILE_ERROR),
				 errmsg("pg_replica: no usable directory for the agent's local socket"),
				 errdetail("%s.", problem),
				 errhint("Set unix_socket_directories to a directory outside of the data directory with a short path.")));
}

/*
 * Refuses to start a member outside recovery with pg_replica.enabled off, because it would accept writes without a
 * fence. A configuration tool could cause that by accident, so only PG_REPLICA_DISABLE=1 allows it.
 */
static void
refuse_second_primary(void)
{
	char	   *directory = pg_replica_state_directory();
	char	   *identity = psprintf("%s/meta", directory);

	if (access(identity, F_OK) == 0 && access(STANDBY_SIGNAL, F_OK) != 0)
		ereport(FATAL,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("pg_replica: this server belongs to a cluster and would start as a second primary"),
				 errdetail("pg_replica.enabled is off, \"%s\" exists, and standby.signal does not.", identity),
				 errhint("Set pg_replica.enabled = on to keep the server in the cluster. To leave permanently, remove this "
						 "node from the cluster or stop the other nodes, then move the directory \"%s\" aside. To start the "
						 "server once without pg_replica, set PG_REPLICA_DISABLE=1 in its environment.", directory)));
}

/* ---- the standby start ---- */

static void
create_standby_signal(void)
{
	int			fd = open(STANDBY_SIGNAL, O_WRONLY | O_CREAT | O_CLOEXEC, pg_file_create_mode);

	if (fd < 0 || pg_fsync(fd) != 0 || close(fd) != 0)
		ereport(FATAL,
				(errcode_for_file_access(),
				 errmsg("pg_replica: could not create \"%s\": %m", STANDBY_SIGNAL),
				 errdetail("Without it this server could start as a second primary.")));
	fsync_fname(".", true);
}

static void
restore_standby_signal(int code, Datum arg)
{
	/* The agent normally restores the file, but the server may exit before then. */
	if (access(STANDBY_SIGNAL, F_OK) != 0)
		create_standby_signal();
}

/*
 * Starts the server as a primary. That is safe because the fence is closed at every start, so clients cannot write
 * until the agent has renewed the lease.
 */
static void
skip_recovery(void)
{
	on_proc_exit(restore_standby_signal, 0);
	if (access(STANDBY_SIGNAL, F_OK) == 0)
		(void) durable_unlink(STANDBY_SIGNAL, FATAL);
	ereport(LOG, (errmsg("pg_replica: starting without recovery; writes are rejected until the lease is confirmed")));
}

/*
 * Start without an upstream, because only the agent knows which primary this node may follow, once it has heard from a
 * majority. The value is cleared in the file, and in memory as if it had been read from the file, so that the agent's
 * ALTER SYSTEM applies.
 */
static void
clear_upstream(void)
{
	pg_replica_edit_auto_conf(list_make4("primary_conninfo", "''", "primary_slot_name", ""));
	SetConfigOption("primary_conninfo", "", PGC_POSTMASTER, PGC_S_FILE);
	/* Skip an unset value, which the next reload would report as removed from the file. */
	if (GetConfigOption("primary_slot_name", false, false)[0] != '\0')
		SetConfigOption("primary_slot_name", "", PGC_POSTMASTER, PGC_S_FILE);
	if (GetConfigOption("primary_conninfo", false, false)[0] != '\0')
		ereport(FATAL,
				(errcode(ERRCODE_CONFIG_FILE_ERROR),
				 errmsg("pg_replica: primary_conninfo must not be set on the server's command line"),
				 errdetail("pg_replica manages this setting on every node."),
				 errhint("Remove it from the command that starts the server.")));
}

/* True for a copy that has never reached consistency. The WAL of its backup may exist only in the archive. */
static bool
is_unfinished_copy(void)
{
	bool		crc_ok;
	ControlFileData *control = get_controlfile(DataDir, &crc_ok);

	return access("backup_label", F_OK) == 0 || (crc_ok && !XLogRecPtrIsInvalid(control->backupStartPoint));
}

/*
 * Wraps a restore_command so that it hides the next history file, which keeps a new copy on its own timeline.
 * PostgreSQL targets the newest timeline in the archive, which may be that of a manually promoted standby.
 */
static char *
without_newer_timelines(const char *command)
{
	bool		crc_ok;
	ControlFileData *control = get_controlfile(DataDir, &crc_ok);
	TimeLineID	own = Max(control->checkPointCopy.ThisTimeLineID, control->minRecoveryPointTLI);

	return psprintf("case \"%%f\" in %08X.history) exit 1;; esac\n%s", own + 1, command);
}

/*
 * Disables restore_command at the start, except on an unfinished copy. A former primary would find its successor's
 * history in the archive and exit. The setting is changed in memory only, so the next reload restores it (PostgreSQL 14
 * and later).
 */
static void
limit_restore_command(void)
{
	const char *command = GetConfigOption("restore_command", true, false);

	if (command != NULL && command[0] != '\0')
		SetConfigOption("restore_command", is_unfinished_copy() ? without_newer_timelines(command) : "",
						PGC_POSTMASTER, PGC_S_FILE);
}

/* PGC_S_OVERRIDE: neither a file, nor ALTER SYSTEM, nor the command line changes these. */
static void
force_setting(const char *name, const char *value)
{
	SetConfigOption(name, value, PGC_POSTMASTER, PGC_S_OVERRIDE);
}

static void
force_settings(void)
{
	/* A crash must stop the server, so that the next start runs these checks. */
	force_setting("restart_after_crash", "off");
	force_setting("hot_standby", "on");
	/* pg_rewind needs either this setting or data checksums. */
	if (!DataChecksumsEnabled())
		force_setting("wal_log_hints", "on");
	/* No standby can replay WAL written at level minimal. */
	if (strcmp(GetConfigOption("wal_level", false, false), "minimal") == 0)
		force_setting("wal_level", "replica");
#if PG_VERSION_NUM < 140000
	/* A pledge needs the startup process's wait event. */
	force_setting("track_activities", "on");
#endif
	/* Otherwise a standby without a WAL receiver sleeps for 5 s before it notices a promotion request. */
	force_setting("wal_retrieve_retry_interval", "500ms");
}

/*
 * Overrides recovery targets left over from a point-in-time recovery, which would stop every standby start. If
 * recovery.signal exists, that recovery is unfinished, and the start is refused.
 */
static void
ignore_recovery_targets(void)
{
	static const struct
	{
		const char *name;
		const char *none;
	}			targets[] = {
		{"recovery_target", ""},
		{"recovery_target_lsn", ""},
		{"recovery_target_name", ""},
		{"recovery_target_time", ""},
		{"recovery_target_xid", ""},
		{"recovery_target_timeline", "latest"},
	};
	StringInfoData ignored;

	initStringInfo(&ignored);
	for (int i = 0; i < lengthof(targets); i++)
	{
		/* Override only targets that are set, because the server rejects a second target even if it is empty. */
		if (strcmp(GetConfigOption(targets[i].name, false, false), targets[i].none) == 0)
			continue;
		appendStringInfo(&ignored, "%s%s", ignored.len == 0 ? "" : ", ", targets[i].name);
		force_setting(targets[i].name, targets[i].none);
	}
	if (ignored.len == 0)
		return;
	if (access(RECOVERY_SIGNAL, F_OK) == 0)
		ereport(FATAL,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("pg_replica: this server is configured for point-in-time recovery and would replay past the target"),
				 errdetail("\"%s\" exists, and the configuration sets %s.", RECOVERY_SIGNAL, ignored.data),
				 errhint("Run the server with PG_REPLICA_DISABLE=1 in its environment until it has recovered and is "
						 "promoted. To replay all of its WAL instead, remove \"%s/%s\".", DataDir, RECOVERY_SIGNAL)));
	ereport(LOG,
			(errmsg("pg_replica: ignoring leftover point-in-time recovery settings: %s", ignored.data),
			 errhint("Remove them from the configuration.")));
}

/*
 * Raises limits such as max_connections to their values in pg_control, because a standby cannot start with lower values
 * than the primary whose WAL it replays. A primary can lower them, but not so far that the agent or replication would
 * stop working.
 */
static void
raise_limits(bool as_primary)
{
	/* The server has just verified the CRC. */
	bool		crc_is_right;
	ControlFileData *recorded = get_controlfile(DataDir, &crc_is_right);
	const struct
	{
		const char *name;
		int			least;
		int			least_on_primary;
	}			limits[] = {
		{"max_connections", recorded->MaxConnections, 0},
		{"max_worker_processes", recorded->max_worker_processes, 4},
		{"max_wal_senders", recorded->max_wal_senders, 2},
		{"max_prepared_transactions", recorded->max_prepared_xacts, 0},
		{"max_locks_per_transaction", recorded->max_locks_per_xact, 0},
	};
	StringInfoData raised;

	initStringInfo(&raised);
	for (int i = 0; i < lengthof(limits); i++)
	{
		int			configured = atoi(GetConfigOption(limits[i].name, false, false));

		if (configured >= limits[i].least || (as_primary && configured >= limits[i].least_on_primary))
			continue;
		appendStringInfo(&raised, "%s%s = %d instead of %d", raised.len == 0 ? "" : ", ", limits[i].name,
						 limits[i].least, configured);
		force_setting(limits[i].name, psprintf("%d", limits[i].least));
	}
	if (raised.len > 0)
		ereport(LOG,
				(errmsg("pg_replica: starting with %s", raised.data),
				 as_primary ? errdetail("The configured values are too low for pg_replica.") :
				 errdetail("A standby needs at least the values recorded in pg_control. Lower them on the primary first.")));
}

/*
 * Registers the supervisor and the agent's workers, and raises max_worker_processes if the libraries that were loaded
 * earlier have left too few slots. PostgreSQL itself would only log that, and start without the workers.
 */
static void
register_workers(void)
{
	int			configured = max_worker_processes;
	int			needed = 0;
#if PG_VERSION_NUM >= 180000
	dlist_iter	iter;
#else
	slist_iter	iter;
#endif

	max_worker_processes = PG_INT32_MAX;
	pg_replica_register_supervisor();
	pg_replica_register_workers();
	max_worker_processes = configured;

#if PG_VERSION_NUM >= 180000
	dlist_foreach(iter, &BackgroundWorkerList)
		needed++;
#else
	slist_foreach(iter, &BackgroundWorkerList)
		needed++;
#endif
	if (needed <= configured)
		return;
	force_setting("max_worker_processes", psprintf("%d", needed));
	ereport(LOG,
			(errmsg("pg_replica: starting with max_worker_processes = %d instead of %d", needed, configured),
			 errdetail("The lower value leaves no room for the background workers of pg_replica."),
			 errhint("Raise max_worker_processes on every node.")));
}

#if PG_VERSION_NUM >= 140000 && defined(HAVE_SYNCFS)
/*
 * True unless a main subdirectory is missing or is a mount point. syncfs() would miss such a volume, because PostgreSQL
 * expects other file systems only behind the symbolic links of pg_wal and tablespaces.
 */
static bool
is_on_one_volume(void)
{
	const char *const own[] = {"base", "global", "pg_wal", "pg_xact"};
	struct stat top;
	struct stat entry;

	if (stat(DataDir, &top) != 0)
		return false;
	for (int i = 0; i < lengthof(own); i++)
	{
		char		path[MAXPGPATH];

		snprintf(path, sizeof(path), "%s/%s", DataDir, own[i]);
		if (lstat(path, &entry) != 0 || (S_ISDIR(entry.st_mode) && entry.st_dev != top.st_dev))
			return false;
	}
	return true;
}
#endif

/*
 * Crash recovery first syncs every file, which takes minutes with many tables. syncfs() is faster, but could hide I/O
 * errors before Linux 5.8.
 */
static void
prefer_syncfs(void)
{
#if PG_VERSION_NUM >= 140000 && defined(HAVE_SYNCFS)
	struct utsname kernel;
	int			major,
				minor;

	if (uname(&kernel) == 0 && sscanf(kernel.release, "%d.%d", &major, &minor) == 2 &&
		(major > 5 || (major == 5 && minor >= 8)) && is_on_one_volume())
		SetConfigOption("recovery_init_sync_method", "syncfs", PGC_POSTMASTER, PGC_S_DYNAMIC_DEFAULT);
#endif
}

/*
 * Changes a setting's default. The boot value changes too, because a reload that finds the setting removed from the
 * configuration returns to that, and not to a dynamic default.
 */
static void
set_integer_default(const char *name, int value)
{
	TYPED_SETTING(int, pg_replica_find_setting(name))->boot_val = value;
	SetConfigOption(name, psprintf("%d", value), PGC_POSTMASTER, PGC_S_DYNAMIC_DEFAULT);
}

/*
 * A client whose host is lost closes nothing, and Linux's defaults leave its session and its locks for over two hours. These
 * end the session after 45 s, and outlast a network outage of 25 s. The configuration overrides them.
 */
static void
prefer_short_keepalives(void)
{
	set_integer_default("tcp_keepalives_idle", 15);
	set_integer_default("tcp_keepalives_interval", 5);
	set_integer_default("tcp_keepalives_count", 6);
}

/*
 * Discards the slot for retain_dead_tuples, which only a primary advances or drops. On a former primary,
 * hot_standby_feedback would send its xmin for ever, and hold back VACUUM in the whole cluster. PostgreSQL deletes a
 * ".tmp" slot as it starts, and a primary creates a new one.
 */
static void
discard_conflict_slot(void)
{
#if PG_VERSION_NUM >= 190000
	const char *path = PG_REPLSLOT_DIR "/" CONFLICT_DETECTION_SLOT;

	if (rename(path, psprintf("%s.tmp", path)) != 0 && errno != ENOENT)
		ereport(WARNING,
				(errcode_for_file_access(),
				 errmsg("pg_replica: could not remove directory \"%s\": %m", path)));
#endif
}

void
_PG_init(void)
{
	bool		real;
	bool		as_primary;

	if (!process_shared_preload_libraries_in_progress)
		return;

	real = is_real_server_start();
	pg_replica_define_settings(real);
	if (disabled_by_environment())
		SetConfigOption("pg_replica.enabled", "off", PGC_POSTMASTER, PGC_S_OVERRIDE);
	/* This also runs for `postgres -C shared_memory_size`, which must include our shared memory. */
	pg_replica_install_shared_memory();
	/*
	 * Install these even when pg_replica is disabled, because restores, copies and external standbys replay the
	 * cluster's WAL that way.
	 */
	pg_replica_install_leftover_files();
	pg_replica_install_database_copies();
	if (real && !pg_replica_enabled && !disabled_by_environment())
		refuse_second_primary();
	/* Use syncfs() in single-user mode too, because crash recovery before a rewind adds to the same downtime. */
	if (!IsPostmasterEnvironment || (real && pg_replica_enabled))
		prefer_syncfs();
	if (!real || !pg_replica_enabled)
		return;

	check_configuration();
	refuse_if_unprepared("lifecycle");
	refuse_if_unprepared("rejoin.json");
	refuse_if_unprepared("rejoin.phase");
	refuse_if_unprepared("rejoin.hold");
	ignore_recovery_targets();
	agent_message_note_last_stop();
	as_primary = pg_replica_consume_start_ticket();
	if (as_primary)
		skip_recovery();
	else
	{
		create_standby_signal();
		discard_conflict_slot();
	}
	clear_upstream();
	limit_restore_command();
	force_settings();
	prefer_short_keepalives();
	raise_limits(as_primary);
	pg_replica_install_hooks();
	register_workers();
}
