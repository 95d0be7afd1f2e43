/*
 * log_throttle.h
 *		Keeps a standby without an upstream from filling the server's log.
 */
#ifndef PG_REPLICA_LOG_THROTTLE_H
#define PG_REPLICA_LOG_THROTTLE_H

#pragma GCC visibility push(hidden)

extern void pg_replica_install_log_throttle(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_LOG_THROTTLE_H */
