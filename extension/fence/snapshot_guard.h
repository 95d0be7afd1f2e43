/*
 * snapshot_guard.h
 *		Refuses an imported snapshot that would damage a standby.
 */
#ifndef PG_REPLICA_SNAPSHOT_GUARD_H
#define PG_REPLICA_SNAPSHOT_GUARD_H

#include "nodes/nodes.h"

#pragma GCC visibility push(hidden)

extern bool pg_replica_imports_snapshot(const Node *statement);
extern void pg_replica_check_imported_snapshot(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_SNAPSHOT_GUARD_H */
