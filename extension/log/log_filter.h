/*
 * log_filter.h
 *		Keeps the cluster configuration's sensitive values out of the server log.
 */
#ifndef PG_REPLICA_LOG_FILTER_H
#define PG_REPLICA_LOG_FILTER_H

#pragma GCC visibility push(hidden)

extern void pg_replica_install_log_filter(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_LOG_FILTER_H */
