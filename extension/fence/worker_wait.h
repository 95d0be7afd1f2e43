/*
 * worker_wait.h
 *		Makes background workers wait until the primary is open.
 */
#ifndef PG_REPLICA_WORKER_WAIT_H
#define PG_REPLICA_WORKER_WAIT_H

#pragma GCC visibility push(hidden)

extern void pg_replica_worker_await_open(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_WORKER_WAIT_H */
