/*
 * resume_check.h
 *		Refuses a consumer that asks to resume at a position from WAL that a failover discarded.
 */
#ifndef PG_REPLICA_RESUME_CHECK_H
#define PG_REPLICA_RESUME_CHECK_H

#include "access/xlogdefs.h"
#include "lib/stringinfo.h"

#pragma GCC visibility push(hidden)

/* promotionsKept in src/control/state/queries.ts */
#define MAX_SWITCHES 64

/* The timeline switches for which the cluster knows where the former primary's WAL ended. */
typedef struct PgReplicaSwitches
{
	bool		is_known;		/* false until the agent has listed them */
	int			count;
	XLogRecPtr	points[MAX_SWITCHES];
	XLogRecPtr	ends[MAX_SWITCHES];
} PgReplicaSwitches;

extern Size pg_replica_refusals_size(void);
extern void pg_replica_refusals_attach(void);
extern void pg_replica_set_switches(const PgReplicaSwitches *switches);
extern void pg_replica_append_refusals(StringInfo json);
extern XLogRecPtr pg_replica_requested_lsn(void);
extern bool pg_replica_check_resume(XLogRecPtr requested);
extern XLogRecPtr pg_replica_log_consumer(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_RESUME_CHECK_H */
