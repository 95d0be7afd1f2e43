/*
 * quorum.h
 *		Whether quorum mode applies, and what the synchronous standbys have confirmed.
 */
#ifndef PG_REPLICA_QUORUM_H
#define PG_REPLICA_QUORUM_H

#include "access/xlogdefs.h"
#include "storage/proc.h"

#pragma GCC visibility push(hidden)

extern bool pg_replica_in_quorum_mode(void);
extern bool pg_replica_commit_is_relaxed(void);
extern bool pg_replica_commit_is_covered(void);
extern XLogRecPtr pg_replica_confirmed_lsn(void);
extern bool pg_replica_waits_for_flush(volatile PGPROC *proc);
extern bool pg_replica_is_confirmed(XLogRecPtr lsn);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_QUORUM_H */
