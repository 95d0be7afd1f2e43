/*
 * role_guard.h
 *		Protects the role with which the nodes replicate from the restore of a dump.
 */
#ifndef PG_REPLICA_ROLE_GUARD_H
#define PG_REPLICA_ROLE_GUARD_H

#include "nodes/parsenodes.h"

#pragma GCC visibility push(hidden)

extern void pg_replica_guard_role_drop(Oid role);
extern void pg_replica_guard_role_change(const AlterRoleStmt *alter);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_ROLE_GUARD_H */
