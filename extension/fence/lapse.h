/*
 * lapse.h
 *		Makes a process wait for the renewal of a lease that has lapsed.
 */
#ifndef PG_REPLICA_LAPSE_H
#define PG_REPLICA_LAPSE_H

#include "fence/fence_state.h"

#pragma GCC visibility push(hidden)

extern Size pg_replica_lapse_size(void);
extern void pg_replica_lapse_attach(void);

/* True in a background worker that belongs neither to PostgreSQL nor to this library. */
extern bool pg_replica_is_foreign_worker(void);
extern bool pg_replica_server_is_stopping(void);

/* True if this process, when it finds itself fenced, should wait instead of failing. This never permits a write. */
extern bool pg_replica_may_await_lease(void);

/* Each takes the state that the caller has just found, and returns the state at the end of the wait, if there is one. */
extern FenceState pg_replica_await_lease(FenceState state);
extern FenceState pg_replica_await_lease_until(FenceState state, uint64 limit_ns);
extern FenceState pg_replica_await_lease_to_reply(FenceState state, bool statement_is_done);

extern void pg_replica_check_statement_timeout(void);

/* The supervisor calls this after each change of the lease. */
extern void pg_replica_wake_lease_waiters(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_LAPSE_H */
