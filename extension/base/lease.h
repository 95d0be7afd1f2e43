/*
 * lease.h
 *		The shared-memory lease, and the few values that are stored beside it.
 */
#ifndef PG_REPLICA_LEASE_H
#define PG_REPLICA_LEASE_H

#include "access/xlogdefs.h"
#include "datatype/timestamp.h"

#pragma GCC visibility push(hidden)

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
extern uint64 pg_replica_lease_wait_left_ms(void);
extern uint64 pg_replica_token_version(void);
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

/* The cluster's mode, which each renewal names. Until then, this server's own pg_replica.synchronous stands in for it. */
#define MODE_UNKNOWN (-1)
extern void pg_replica_publish_mode(int mode);
extern int	pg_replica_cluster_mode(void);

/* Where the last commit since the server's start ends, for the lag limit. The position only advances. */
extern void pg_replica_note_commit(XLogRecPtr end);
extern XLogRecPtr pg_replica_last_commit(void);

/* For marker_guard.c. */
extern void pg_replica_note_marker_place(Oid database, Oid role);
extern Oid	pg_replica_marker_database(void);
extern Oid	pg_replica_marker_role(void);

/* For log_throttle.c. */
#define REPEATING_LINES 2

extern bool pg_replica_log_is_due(int line, uint64 text, uint64 interval_ns);

/* For arrivals.c. */
extern TimestampTz pg_replica_drain_since(void);
extern void pg_replica_set_drain_since(TimestampTz since);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_LEASE_H */
