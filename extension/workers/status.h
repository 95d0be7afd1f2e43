/*
 * status.h
 *		The server's role, WAL positions and replication state, as JSON (ServerStatus in src/postgres/access/types.ts).
 */
#ifndef PG_REPLICA_STATUS_H
#define PG_REPLICA_STATUS_H

#include "lib/stringinfo.h"

#pragma GCC visibility push(hidden)

extern void pg_replica_append_status(StringInfo json);
extern bool pg_replica_is_streaming(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_STATUS_H */
