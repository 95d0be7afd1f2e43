/*
 * leftovers.h
 *		Refuses to commit settings or temporary objects that would outlast a pooled session's transaction.
 */
#ifndef PG_REPLICA_LEFTOVERS_H
#define PG_REPLICA_LEFTOVERS_H

#pragma GCC visibility push(hidden)

/* Defined by pooled_session.c. */
#define POOLER_KEEPS "pg_replica.pooler_keeps"

extern void pg_replica_check_leftover_settings(void);
extern void pg_replica_check_temporary_objects(void);
extern void pg_replica_drop_temporary_objects(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_LEFTOVERS_H */
