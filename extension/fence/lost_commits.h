/*
 * lost_commits.h
 *		Leaves the evidence from which the agent counts the commits that a failover has lost.
 */
#ifndef PG_REPLICA_LOST_COMMITS_H
#define PG_REPLICA_LOST_COMMITS_H

#pragma GCC visibility push(hidden)

/* Call this before a transaction that has an XID commits. */
extern void pg_replica_before_commit(bool is_housekeeping);

extern void pg_replica_install_lost_commits(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_LOST_COMMITS_H */
