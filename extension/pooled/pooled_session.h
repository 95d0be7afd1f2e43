/*
 * pooled_session.h
 *		Guards a session that PgBouncer lends to another client after each transaction.
 */
#ifndef PG_REPLICA_POOLED_SESSION_H
#define PG_REPLICA_POOLED_SESSION_H

#pragma GCC visibility push(hidden)

extern void pg_replica_define_pooled_session(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_POOLED_SESSION_H */
