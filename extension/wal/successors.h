/*
 * successors.h
 *		Tells how much of a primary's WAL would survive a failover.
 */
#ifndef PG_REPLICA_SUCCESSORS_H
#define PG_REPLICA_SUCCESSORS_H

#include "access/xlogdefs.h"

#pragma GCC visibility push(hidden)

extern XLogRecPtr pg_replica_replicated_lsn(void);

/* maxSuccessors and Successors in src/control/server/successors.ts */
#define MAX_SUCCESSORS 32

typedef struct PgReplicaSuccessors
{
	int			count;
	uint64		members[MAX_SUCCESSORS];
	int			for_consumers;	/* neither exceeds count */
	int			for_publishers;
} PgReplicaSuccessors;

extern Size pg_replica_successors_size(void);
extern void pg_replica_successors_attach(void);
extern void pg_replica_set_successors(const PgReplicaSuccessors *successors);
extern bool pg_replica_has_logical_streams(void);
extern XLogRecPtr pg_replica_sendable_lsn(void);
extern XLogRecPtr pg_replica_confirmable_lsn(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_SUCCESSORS_H */
