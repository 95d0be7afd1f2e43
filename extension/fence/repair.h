/*
 * repair.h
 *		Statements that a superuser may run while the promotion marker is blocked.
 */
#ifndef PG_REPLICA_REPAIR_H
#define PG_REPLICA_REPAIR_H

#include "nodes/nodes.h"

#pragma GCC visibility push(hidden)

/* COMMIT PREPARED, ROLLBACK PREPARED */
extern bool pg_replica_finishes_prepared(const Node *statement);

extern bool pg_replica_permits_repair(const Node *statement);
extern bool pg_replica_repair_await_open(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_REPAIR_H */
