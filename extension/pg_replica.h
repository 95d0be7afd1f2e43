/*
 * pg_replica.h
 *		Shared declarations of the C part of pg_replica: settings, the lease, the fence, the supervisor worker.
 *
 * pg_replica.c		_PG_init: process detection, forced settings, standby start
 * guc.c			the settings and their checks
 * lease.c			the shared-memory lease, and the SQL functions that read it
 * sync_list.c		which processes have read the list of synchronous standbys
 * fence.c			hooks that keep every backend from writing without a lease
 * fence_functions.c	fences built-in functions that write
 * marker_guard.c	writes and protects the promotion marker
 * marker_parking.c	keeps the marker while its database is replaced
 * role_guard.c		protects the replication role from the restore of a dump
 * sessions.c		reports read-only status to sessions and terminates fenced writers
 * repair.c			statements that a superuser may run while the marker is blocked
 * worker_wait.c	other extensions' background workers wait for the primary to open
 * arrivals.c		new connections wait for a server that is about to open
 * sync_wait.c		quorum mode: acknowledges only commits that standbys have confirmed
 * fault_points.c	where tests hold a process; in the fault-injection build only
 * supervisor.c		the background worker's loop: lease, reloads, shutdown, postmaster death
 * agent_process.c	starting and reaping the agent process, the non-blocking pipe to it
 * agent_message.c	the JSON of that pipe (docs/internals/supervisor-protocol.md)
 * status.c			role, WAL positions and replication state, read from shared memory
 * worker.c			the workers that serve the agent; their commands are in worker_control.c and worker_sql.c
 * primary_start.c	the ticket for a start outside recovery
 * archive_guard.c	only timelines that the cluster chose are archived
 * config_files.c	reading and editing configuration files
 * cluster_config.c	checking proposed parameters, and hiding sensitive ones in the log
 * slot_copies.c	reads and writes replication slots for the agent
 * catalog_horizon.c	makes a standby's sessions respect the catalog horizon of copied slots
 * successors.c		how much WAL would survive a failover
 * stream_wait.c	consumers of logical slots wait for the standbys
 * resume_check.c	refuses a consumer whose position a failover discarded
 * feedback.c		subscriptions confirm only what the standbys have
 * json_writer.c	JSON output
 * log_throttle.c	limits repeated lines of a standby without an upstream to one per 10 s
 * socket_call.c	SQL function -> agent over its local socket
 *
 * Linux only: CLOCK_BOOTTIME and /proc are used.
 */
#ifndef PG_REPLICA_H
#define PG_REPLICA_H

#include "postgres.h"

#include "access/xact.h"
#include "access/xlog.h"
#include "fmgr.h"
#include "lib/stringinfo.h"
#include "nodes/parsenodes.h"
#include "nodes/pg_list.h"
#include "port/atomics.h"

#include "base/fault_points.h"

#define PG_REPLICA_VERSION "0.4.0"
#define NANOS_PER_MILLI INT64CONST(1000000)

/*
 * PostgreSQL looks these up by name. All later symbols are private to the library, so access to them needs no
 * indirection.
 */
extern PGDLLEXPORT void pg_replica_supervisor_main(Datum arg);
extern PGDLLEXPORT void pg_replica_worker_main(Datum arg);
#pragma GCC visibility push(hidden)

/* ---- settings (guc.c) ---- */

typedef struct PgReplicaPeer
{
	char	   *name;
	char	   *host;			/* without the brackets of an IPv6 address */
	int			port;
} PgReplicaPeer;

typedef struct PgReplicaTags
{
	bool		nofailover;
	bool		nosync;
	bool		noloadbalance;
	bool		novote;
	int			failover_priority;
	char	   *replicatefrom;	/* or NULL */
	List	   *custom;			/* names and values, alternating */
} PgReplicaTags;

#define SYNCHRONOUS_ASYNC 0
#define SYNCHRONOUS_QUORUM 1

extern bool pg_replica_enabled;
extern char *pg_replica_node_id;
extern char *pg_replica_peers;
extern int	pg_replica_raft_port;
extern char *pg_replica_listen_addresses;
extern int	pg_replica_http_port;
extern bool pg_replica_bootstrap;
extern int	pg_replica_synchronous;
extern int	pg_replica_failover_timeout_ms;
extern char *pg_replica_advertise_dsn;
extern char *pg_replica_replication_user;
extern char *pg_replica_state_dir;
extern char *pg_replica_tags;
extern char *pg_replica_site;
extern char *pg_replica_secret_file;
extern char *pg_replica_tls_cert_file;
extern char *pg_replica_tls_key_file;
extern char *pg_replica_tls_ca_file;
extern char *pg_replica_http_token_file;
extern char *pg_replica_http_config_token_file;
extern char *pg_replica_http_tls_cert_file;
extern char *pg_replica_http_tls_key_file;
extern char *pg_replica_http_tls_ca_file;
extern bool pg_replica_http_protect_reads;
extern char *pg_replica_node_path;
extern int	pg_replica_maximum_lag_kb;
extern int	pg_replica_wal_space_reserve_mb;
extern int	pg_replica_connection_wait_ms;
extern int	pg_replica_unresponsive_timeout_ms;
extern int	pg_replica_crash_recovery_timeout_ms;
extern int	pg_replica_pre_promote_timeout_ms;
extern char *pg_replica_on_role_change;
extern char *pg_replica_pre_promote;
extern char *pg_replica_pre_switchover;
extern int	pg_replica_drain_timeout_ms;
extern char *pg_replica_marker_key;
extern int	pg_replica_reload_generation;
extern int	pg_replica_required_standbys;

/* Defines every setting. With `strict`, a bad value in a configuration file or on the command line is FATAL. */
extern void pg_replica_define_settings(bool strict);
extern void pg_replica_define_pooler_lookup(void);

/* The state directory as an absolute path (palloc'd). */
extern char *pg_replica_state_directory(void);

/* Finds a setting of PostgreSQL or an extension. Returns NULL if there is none. */
extern struct config_generic *pg_replica_find_setting(const char *name);

/*
 * Returns true if the configuration files, as last read, still name this node. If pg_replica.conf is no longer
 * included, or belongs to another node, its pg_replica.* values must not be applied.
 */
extern bool pg_replica_configured_as_started(void);

/* Names of enum values, as the agent and pg_settings write them. */
extern const char *pg_replica_log_level_name(void);
extern const char *pg_replica_synchronous_name(void);


/* These parse a setting's value. On failure they return false and set *problem and *advice. */
extern bool pg_replica_parse_peers(const char *text, List **peers, char **problem, char **advice);
extern bool pg_replica_parse_tags(const char *text, PgReplicaTags *tags, char **problem, char **advice);

/* ---- the shared-memory lease (lease.c) ---- */

#define MARKER_KEY_LENGTH 64	/* hexadecimal digits */

typedef struct PgReplicaToken
{
	uint64		term;
	uint64		index;
} PgReplicaToken;

/*
 * One reading of each clock, in nanoseconds. A lease is measured by the clock that has advanced most since its start.
 */
typedef struct PgReplicaTimes
{
	uint64		boottime_ns;
	uint64		monotonic_ns;
	uint64		realtime_ns;
} PgReplicaTimes;

typedef struct PgReplicaLease
{
	PgReplicaToken token;
	PgReplicaTimes deadline;	/* all 0: expired */
	bool		open;
} PgReplicaLease;

extern void pg_replica_install_shared_memory(void);
extern Size pg_replica_lease_size(void);
extern void pg_replica_lease_attach(void);
extern bool pg_replica_shared_memory_ready(void);
extern void pg_replica_require_shared_memory(void);

/* CLOCK_BOOTTIME in nanoseconds. It keeps running while the machine is suspended. */
extern uint64 pg_replica_boottime_ns(void);
extern PgReplicaTimes pg_replica_times(void);

/* For every backend. */
extern PgReplicaLease pg_replica_lease_read(void);
extern bool pg_replica_lease_valid(bool *open);
extern bool pg_replica_lease_is_open(void);
extern bool pg_replica_lease_open_for_statement(void);
extern bool pg_replica_lease_allows_repair(void);
extern bool pg_replica_marker_key_matches(const char *key);
extern uint64 pg_replica_lease_remaining_ms(const PgReplicaLease *lease);

/* For the supervisor only. */
extern void pg_replica_lease_grant(PgReplicaToken token);
extern void pg_replica_lease_extend(const PgReplicaTimes *stamp, uint64 duration_ns);
extern void pg_replica_lease_open(void);
extern void pg_replica_lease_allow_repair(void);
extern void pg_replica_lease_expire(void);
extern const char *pg_replica_new_marker_key(void);
extern int	pg_replica_token_compare(PgReplicaToken a, PgReplicaToken b);

/* Called by the startup process after it reads a configuration with this pg_replica.reload_generation. */
extern void pg_replica_acknowledge_generation(int generation);
extern int	pg_replica_acknowledged_generation(void);

/*
 * The low 32 bits hold the checkpointer's pg_replica.required_standbys, and the high bits count its changes. Only the
 * checkpointer publishes.
 */
extern void pg_replica_publish_promise(int required_standbys);
extern uint64 pg_replica_published_promise(void);
extern void pg_replica_note_marker_place(Oid database, Oid role);
extern Oid	pg_replica_marker_database(void);
extern Oid	pg_replica_marker_role(void);

/* ---- the list of synchronous standbys (sync_list.c) ---- */

extern Size pg_replica_sync_list_size(void);
extern void pg_replica_sync_list_attach(void);
extern void pg_replica_sync_list_acknowledge(int generation);
extern int	pg_replica_sync_list_acknowledged(void);

/* ---- the log (log_throttle.c) ---- */

#define REPEATING_LINES 2

extern void pg_replica_install_log_throttle(void);
extern void pg_replica_start_log_relay(void);
extern void pg_replica_bypass_log_relay(void);
extern void pg_replica_reap_log_relay(void);
extern bool pg_replica_log_is_due(int line, uint64 text, uint64 interval_ns);

/* ---- the fence (fence.c) ---- */

static inline XLogRecPtr
pg_replica_flushed_lsn(void)
{
#if PG_VERSION_NUM >= 150000
	return GetFlushRecPtr(NULL);
#else
	return GetFlushRecPtr();
#endif
}

/* The parameters of a ProcessUtility_hook, and the arguments for calling the next hook. */
#if PG_VERSION_NUM >= 140000
#define UTILITY_PARAMETERS \
	PlannedStmt *statement, const char *queryString, bool readOnlyTree, ProcessUtilityContext context, \
	ParamListInfo params, QueryEnvironment *queryEnv, DestReceiver *dest, QueryCompletion *completion
#define UTILITY_ARGUMENTS statement, queryString, readOnlyTree, context, params, queryEnv, dest, completion
#else
#define UTILITY_PARAMETERS \
	PlannedStmt *statement, const char *queryString, ProcessUtilityContext context, \
	ParamListInfo params, QueryEnvironment *queryEnv, DestReceiver *dest, QueryCompletion *completion
#define UTILITY_ARGUMENTS statement, queryString, context, params, queryEnv, dest, completion
#endif

typedef enum FenceState
{
	FENCE_CLEAR,
	FENCE_NO_LEASE,
	FENCE_NOT_OPEN
} FenceState;

/* With `marker`, a lease that is valid but not open counts as clear. */
extern FenceState pg_replica_fence_state(bool marker);
extern FenceState pg_replica_session_fence_state(void);

/* May refuse a CREATE TABLESPACE that the fence has admitted. */
typedef void (*TablespaceCheck) (const CreateTableSpaceStmt *create);

extern void pg_replica_install_statement_fence(TablespaceCheck check);
extern void pg_replica_fence_event(XactEvent event);
extern void pg_replica_install_hooks(void);
extern void pg_replica_install_function_fence(void);

/* COMMIT PREPARED, ROLLBACK PREPARED */
extern bool pg_replica_finishes_prepared(const Node *statement);

/* Called before a writing function runs. Refuses the call, makes the transaction read-only, or records the write. */
extern void pg_replica_check_function(const char *name, bool minds_read_only);


/*
 * True if this session is currently not allowed to write, for display. Works outside a transaction, where the marker session
 * is treated like any other.
 */
extern bool pg_replica_session_reads_only(void);

/* True if the fence admitted the current statement as a repair. */
extern bool pg_replica_is_repairing(void);

/* ---- repairs while the marker is blocked (repair.c) ---- */

extern bool pg_replica_permits_repair(const Node *statement);
extern bool pg_replica_repair_await_open(void);

/* ---- background workers (worker_wait.c) ---- */

extern void pg_replica_worker_await_open(void);

/* ---- the marker (marker_guard.c) ---- */

extern void pg_replica_guard_drop(Oid classId, Oid objectId);
extern void pg_replica_guard_marker(const Node *statement);
extern void pg_replica_guard_alter(Oid classId);

/* ---- the agents' database (marker_parking.c) ---- */

typedef enum DatabaseUse
{
	DATABASE_UNKNOWN,			/* the agent has not named its database */
	DATABASE_UNUSED,
	DATABASE_NEEDED,
	DATABASE_REPLACEABLE		/* the agents' database, whose marker may be parked */
} DatabaseUse;

extern Size pg_replica_agent_database_size(void);
extern void pg_replica_agent_database_attach(void);
extern void pg_replica_use_database(List *arguments, StringInfo result);
extern DatabaseUse pg_replica_database_use(const char *database);
extern void pg_replica_park_marker(void);

/* ---- the replication role (role_guard.c) ---- */

extern void pg_replica_guard_role_drop(Oid role);
extern void pg_replica_guard_role_change(const AlterRoleStmt *alter);

/* ---- sessions (sessions.c) ---- */

extern void pg_replica_install_sessions(void);
extern void pg_replica_session_sees(bool fenced);
extern TransactionId pg_replica_next_transaction_id(void);
extern int	pg_replica_end_write_sessions(TransactionId horizon);

/* Returns true in the agent's own session. Reads catalogs, so it needs a transaction that has not failed. */
extern bool pg_replica_is_marker_session(void);

/* True if the current transaction has run a statement that changes rows, even if no row matched. */
extern bool pg_replica_changes_rows(void);

/* Closes the connection without a reply. Never throws, so it is safe after the commit record is written. */
extern void pg_replica_suppress_acknowledgement(const char *reason);

/* ---- new connections (arrivals.c) ---- */

extern Size pg_replica_arrivals_size(void);
extern void pg_replica_arrivals_attach(void);
extern void pg_replica_install_arrivals(void);

/* The CLOCK_BOOTTIME until which a newly authenticated connection may be held. */
extern uint64 pg_replica_connection_wait_limit_ns(void);

/* For the supervisor only. */
extern void pg_replica_hold_arrivals(void);
extern void pg_replica_admit_arrivals(void);

/* New transactions wait while a switchover drains. The start time is stored beside the lease (lease.c). */
extern void pg_replica_hold_transactions(int ms);
extern void pg_replica_await_drain(void);
extern TimestampTz pg_replica_drain_since(void);
extern void pg_replica_set_drain_since(TimestampTz since);

/* ---- waiting for a standby (sync_wait.c) ---- */

/* Call this before installing the fence's statement hooks, so that the fence rejects a statement first. */
extern void pg_replica_install_sync_wait(void);
extern void pg_replica_sync_wait_event(XactEvent event);
extern void pg_replica_assign_required_standbys(int value, void *extra);

/* ---- the names of members (member_names.c) ---- */

/* memberName() in src/postgres/replication/slots.ts */
#define PG_REPLICA_MEMBER_PREFIX "pg_replica_"

extern void pg_replica_check_member_name(XactEvent event);

/* ---- the walsenders of standbys (walsenders.c) ---- */

extern void pg_replica_install_walsenders(void);

/* ---- the supervisor (supervisor.c) ---- */

extern void pg_replica_register_supervisor(void);

/* ---- server status (status.c) ---- */

extern void pg_replica_append_status(StringInfo json);
extern bool pg_replica_is_streaming(void);

/* ---- the workers (worker.c, worker_control.c, worker_sql.c) ---- */

typedef enum WorkerKind
{
	WORKER_CONTROL,
	WORKER_SQL
} WorkerKind;

typedef struct WorkerCommand
{
	const char *name;			/* NULL ends a table */
	int			min_arguments;
	void		(*run) (List *arguments, StringInfo result);	/* appends one JSON value, or nothing for null */
} WorkerCommand;

extern const WorkerCommand pg_replica_control_commands[];
extern const WorkerCommand pg_replica_sql_commands[];
extern void pg_replica_control_clean_up(void);
extern void pg_replica_sql_clean_up(void);
extern void pg_replica_register_workers(void);

/* The name of the worker's abstract socket, or NULL if the worker could not be registered. */
extern const char *pg_replica_worker_socket(WorkerKind kind);

/* ---- start outside recovery (primary_start.c) ---- */

extern bool pg_replica_consume_start_ticket(void);

/* ---- the archiver (archive_guard.c) ---- */

extern void pg_replica_install_archive_guard(void);

/* ---- cluster configuration (cluster_config.c) ---- */

extern void pg_replica_install_log_filter(void);

/* ---- configuration files (config_files.c) ---- */

extern char *pg_replica_read_file(const char *path, size_t *length);
extern void pg_replica_edit_auto_conf(List *changes);
extern void pg_replica_append_file_settings(StringInfo json);
extern void pg_replica_append_loaded_settings(StringInfo json);

/* ---- replication slots (slot_copies.c, stream_wait.c) ---- */

struct ReplicationSlot;
extern bool pg_replica_read_slot(int index, struct ReplicationSlot *copy);
extern bool pg_replica_find_slot(const char *name, struct ReplicationSlot *copy);
extern void pg_replica_list_slots(List *arguments, StringInfo result);
extern void pg_replica_write_slot(List *arguments, StringInfo result);
extern void pg_replica_drop_slot(List *arguments, StringInfo result);
extern void pg_replica_log_snapshot(List *arguments, StringInfo result);
extern void pg_replica_end_slot_change(void);
extern void pg_replica_install_catalog_horizon(void);
extern Size pg_replica_readers_size(void);
extern void pg_replica_readers_attach(void);
extern void pg_replica_catalog_horizon_moved(const char *slot_name, TransactionId from, TransactionId to);
extern List *pg_replica_old_readers(void);
extern void pg_replica_end_old_readers(List *arguments, StringInfo result);
extern XLogRecPtr pg_replica_replicated_lsn(void);
extern void pg_replica_install_stream_wait(void);

/* ---- logical replication (successors.c, stream_wait.c, resume_check.c, feedback.c) ---- */

/* maxSuccessors and Successors in src/control/server/successors.ts */
#define MAX_SUCCESSORS 32

typedef struct PgReplicaSuccessors
{
	int			count;
	uint64		members[MAX_SUCCESSORS];
	int			for_consumers;	/* neither exceeds count */
	int			for_publishers;
} PgReplicaSuccessors;

extern Size pg_replica_successors_size(void);
extern void pg_replica_successors_attach(void);
extern void pg_replica_set_successors(const PgReplicaSuccessors *successors);
extern bool pg_replica_has_logical_streams(void);
extern XLogRecPtr pg_replica_sendable_lsn(void);
extern XLogRecPtr pg_replica_confirmable_lsn(void);
extern bool pg_replica_await_replicated(XLogRecPtr lsn);
extern void pg_replica_end_fenced_stream(void);
extern Size pg_replica_refusals_size(void);
extern void pg_replica_refusals_attach(void);
extern void pg_replica_append_refusals(StringInfo json);
extern XLogRecPtr pg_replica_requested_lsn(void);
extern bool pg_replica_check_resume(XLogRecPtr requested);
extern XLogRecPtr pg_replica_log_consumer(void);
extern void pg_replica_hold_feedback(void);

/* ---- JSON output (json_writer.c) ---- */

extern void json_begin_field(StringInfo json, const char *name);
extern void json_open(StringInfo json, const char *name, char bracket);
extern void json_append_text(StringInfo json, const char *name, const char *value);
extern void json_append_number(StringInfo json, const char *name, int64 value);
extern void json_append_flag(StringInfo json, const char *name, bool value);
extern void json_append_lsn(StringInfo json, const char *name, XLogRecPtr lsn);

/* ---- the agent process (agent_process.c) ---- */

typedef struct AgentProcess
{
	pid_t		pid;			/* 0: not running */
	int			fd;				/* our end of the socketpair, -1: none */
	StringInfoData in;			/* bytes of lines not yet complete */
	StringInfoData out;			/* bytes not yet written to the socket */
	bool		skipping;		/* inside a line that is too long */
	bool		broken;			/* the agent is not reading; disconnect so that it exits */
} AgentProcess;

#define AGENT_LINE_MAX (64 * 1024)

extern void agent_process_init(AgentProcess *agent);

/* Starts the agent. On failure, returns false and sets *problem (palloc'd). */
extern bool agent_process_start(AgentProcess *agent, const char *node_path, char **problem);

/* Reads the available input and calls `handle` for each complete line. Returns false if the agent closed its end. */
extern bool agent_process_read(AgentProcess *agent, void (*handle) (const char *line, void *arg), void *arg);

/* Queues a line (the newline is added) and writes what the socket takes. Never blocks. */
extern void agent_process_send(AgentProcess *agent, const char *line);
extern void agent_process_flush(AgentProcess *agent);
extern void agent_process_hang_up(AgentProcess *agent);

/* ---- messages (agent_message.c) ---- */

typedef enum AgentMessageType
{
	AGENT_LOG,
	AGENT_STAMP,
	AGENT_TOKEN,
	AGENT_RENEW,
	AGENT_OPEN,
	AGENT_EXPIRE,
	AGENT_REPLAY,
	AGENT_STATUS,
	AGENT_HOLD,
	AGENT_ADMIT,
	AGENT_REPAIR,
	AGENT_SUCCESSORS,
	AGENT_STOP
} AgentMessageType;

typedef struct AgentMessage
{
	AgentMessageType type;
	int64		id;
	PgReplicaToken token;
	uint64		stamp_ns;
	int64		duration_ms;
	int			level;			/* log messages only: an elevel below ERROR */
	char	   *text;			/* log messages only */
	bool		immediate;		/* of a stop */
	PgReplicaSuccessors successors;
} AgentMessage;

/* Returns false for an invalid line. Allocates in the current context; never throws. */
extern bool agent_message_parse(const char *line, AgentMessage *message);

/* Each returns one palloc'd line without the newline. */
extern char *agent_message_config(const char *marker_key);
extern char *agent_message_stamp(int64 id, uint64 stamp_ns);
extern char *agent_message_lease(int64 id, PgReplicaLease lease);
extern char *agent_message_replay(int64 id, uint64 lsn, uint32 timeline, bool at_end);
extern char *agent_message_status(int64 id);
extern char *agent_message_streams(int64 id);
extern char *agent_message_shutdown(void);
extern char *agent_message_released(PgReplicaToken token, int backends, bool gone);

/* ---- the local socket (socket_call.c) ---- */

/* <first unix_socket_directories entry>/.s.pg_replica.<port>; NULL when there is none, with *problem set. */
extern char *pg_replica_socket_directory(char **problem);
extern char *pg_replica_socket_path(char **problem);
extern void pg_replica_check_tablespace(const CreateTableSpaceStmt *create);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_H */
