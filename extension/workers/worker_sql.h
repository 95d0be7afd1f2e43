/*
 * worker_sql.h
 *		The commands of the SQL worker (src/postgres/access/worker-session.ts).
 */
#ifndef PG_REPLICA_WORKER_SQL_H
#define PG_REPLICA_WORKER_SQL_H

#include "workers/worker_command.h"

#pragma GCC visibility push(hidden)

extern const WorkerCommand pg_replica_sql_commands[];
extern void pg_replica_sql_clean_up(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_WORKER_SQL_H */
