/*
 * shared_memory.h
 *		Requests and creates the shared memory of every module.
 */
#ifndef PG_REPLICA_SHARED_MEMORY_H
#define PG_REPLICA_SHARED_MEMORY_H

#pragma GCC visibility push(hidden)

extern void pg_replica_install_shared_memory(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_SHARED_MEMORY_H */
