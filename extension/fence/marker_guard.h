/*
 * marker_guard.h
 *		Writes and protects the promotion marker, which tells an election whose WAL a node holds.
 */
#ifndef PG_REPLICA_MARKER_GUARD_H
#define PG_REPLICA_MARKER_GUARD_H

#include "nodes/nodes.h"

#pragma GCC visibility push(hidden)

extern void pg_replica_guard_drop(Oid classId, Oid objectId);
extern void pg_replica_guard_marker(const Node *statement);
extern void pg_replica_guard_alter(Oid classId);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_MARKER_GUARD_H */
