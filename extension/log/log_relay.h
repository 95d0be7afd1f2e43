/*
 * log_relay.h
 *		Keeps the supervisor from blocking on the server log.
 */
#ifndef PG_REPLICA_LOG_RELAY_H
#define PG_REPLICA_LOG_RELAY_H

#pragma GCC visibility push(hidden)

extern void pg_replica_start_log_relay(void);
extern void pg_replica_bypass_log_relay(void);
extern void pg_replica_reap_log_relay(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_LOG_RELAY_H */
