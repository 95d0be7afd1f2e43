/*
 * fence.h
 *		Prevents all backends from writing unless this node holds an open lease.
 */
#ifndef PG_REPLICA_FENCE_H
#define PG_REPLICA_FENCE_H

#include "access/xact.h"
#include "nodes/parsenodes.h"

#pragma GCC visibility push(hidden)

/* May refuse a CREATE TABLESPACE that the fence has admitted. */
typedef void (*TablespaceCheck) (const CreateTableSpaceStmt *create);

extern void pg_replica_install_statement_fence(TablespaceCheck check);
extern void pg_replica_fence_event(XactEvent event);

/* Called before a commit or a PREPARE. May wait, and may throw. */
extern void pg_replica_hold_commit(XactEvent event);

/* Called before a writing function runs. Refuses the call, makes the transaction read-only, or records the write. */
extern void pg_replica_check_function(const char *name, bool checks_read_only);

/* True if the fence admitted the current statement as a repair. */
extern bool pg_replica_is_repairing(void);

/* True if the current transaction has run a statement that changes rows, even if no row matched. */
extern bool pg_replica_changes_rows(void);

/* Closes the connection without a reply. Never throws, so it is safe after the commit record is written. */
extern void pg_replica_suppress_acknowledgement(const char *reason);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_FENCE_H */
