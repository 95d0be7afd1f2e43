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

extern Size pg_replica_lost_commits_size(void);
extern void pg_replica_lost_commits_attach(void);

/* The first is called before each relaxed commit in quorum mode. The second tells whether there was one since the server started. */
extern void pg_replica_note_relaxed_commit(void);
extern bool pg_replica_has_relaxed_commits(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_LOST_COMMITS_H */
