/*
 * resume_check.h
 *		Refuses a consumer that asks to resume at a position from WAL that a failover discarded.
 */
#ifndef PG_REPLICA_RESUME_CHECK_H
#define PG_REPLICA_RESUME_CHECK_H

#include "access/xlogdefs.h"
#include "lib/stringinfo.h"

#pragma GCC visibility push(hidden)

extern Size pg_replica_refusals_size(void);
extern void pg_replica_refusals_attach(void);
extern void pg_replica_append_refusals(StringInfo json);
extern XLogRecPtr pg_replica_requested_lsn(void);
extern bool pg_replica_check_resume(XLogRecPtr requested);
extern XLogRecPtr pg_replica_log_consumer(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_RESUME_CHECK_H */
