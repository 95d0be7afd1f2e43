/*
 * sessions.h
 *		Makes a fenced server look read-only to clients, and terminates sessions that have written.
 */
#ifndef PG_REPLICA_SESSIONS_H
#define PG_REPLICA_SESSIONS_H

#pragma GCC visibility push(hidden)

extern void pg_replica_install_sessions(void);
extern void pg_replica_session_sees(bool fenced);
extern TransactionId pg_replica_next_transaction_id(void);
extern int	pg_replica_end_write_sessions(TransactionId horizon);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_SESSIONS_H */
