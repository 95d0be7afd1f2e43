/*
 * fence_state.h
 *		Decides whether this session may write now. fence.c acts on the answer, and explains the exemptions.
 */
#ifndef PG_REPLICA_FENCE_STATE_H
#define PG_REPLICA_FENCE_STATE_H

#pragma GCC visibility push(hidden)

typedef enum FenceState
{
	FENCE_CLEAR,
	FENCE_NO_LEASE,
	FENCE_NOT_OPEN
} FenceState;

/* With `marker`, a lease that is valid but not open counts as clear. */
extern FenceState pg_replica_fence_state(bool marker);
extern FenceState pg_replica_session_fence_state(void);

/*
 * True if this session is currently not allowed to write, for display. Works outside a transaction, where the marker session
 * is treated like any other.
 */
extern bool pg_replica_session_reads_only(void);

/* Returns true in the agent's own session. Reads catalogs, so it needs a transaction that has not failed. */
extern bool pg_replica_is_marker_session(void);

/* True in that session and in autovacuum, whose commits hold no user's data. */
extern bool pg_replica_is_housekeeping(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_FENCE_STATE_H */
