/*
 * supervisor.h
 *		The background worker "pg_replica supervisor": starts the agent, owns the shared-memory lease, relays log lines.
 */
#ifndef PG_REPLICA_SUPERVISOR_H
#define PG_REPLICA_SUPERVISOR_H

#pragma GCC visibility push(hidden)

extern void pg_replica_register_supervisor(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_SUPERVISOR_H */
