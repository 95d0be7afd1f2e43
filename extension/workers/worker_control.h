/*
 * worker_control.h
 *		The commands of the control worker (src/postgres/access/worker-access.ts).
 */
#ifndef PG_REPLICA_WORKER_CONTROL_H
#define PG_REPLICA_WORKER_CONTROL_H

#include "workers/worker_command.h"

#pragma GCC visibility push(hidden)

extern const WorkerCommand pg_replica_control_commands[];
extern void pg_replica_control_clean_up(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_WORKER_CONTROL_H */
