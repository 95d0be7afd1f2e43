/*
 * fence_functions.h
 *		Fences built-in functions that write even when they are called from a read-only statement.
 */
#ifndef PG_REPLICA_FENCE_FUNCTIONS_H
#define PG_REPLICA_FENCE_FUNCTIONS_H

#pragma GCC visibility push(hidden)

extern void pg_replica_install_function_fence(void);
extern void pg_replica_fence_function(Oid function_id);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_FENCE_FUNCTIONS_H */
