/*
 * stream_wait.h
 *		Keeps the consumers of logical slots from getting ahead of the standbys.
 */
#ifndef PG_REPLICA_STREAM_WAIT_H
#define PG_REPLICA_STREAM_WAIT_H

#include "access/xlogdefs.h"

#pragma GCC visibility push(hidden)

extern void pg_replica_install_stream_wait(void);
extern void pg_replica_watch_decoding(Oid function_id);

extern bool pg_replica_await_replicated(XLogRecPtr lsn);
extern void pg_replica_end_fenced_stream(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_STREAM_WAIT_H */
