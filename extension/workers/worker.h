/*
 * worker.h
 *		The two background workers that carry out the agent's requests.
 */
#ifndef PG_REPLICA_WORKER_H
#define PG_REPLICA_WORKER_H

#pragma GCC visibility push(hidden)

typedef enum WorkerKind
{
	WORKER_CONTROL,
	WORKER_SQL
} WorkerKind;

extern void pg_replica_register_workers(void);

/* The name of the worker's abstract socket. */
extern const char *pg_replica_worker_socket(WorkerKind kind);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_WORKER_H */
