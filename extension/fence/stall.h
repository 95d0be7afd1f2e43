/*
 * stall.h
 *		Measures how long commits have waited for the standbys.
 */
#ifndef PG_REPLICA_STALL_H
#define PG_REPLICA_STALL_H

#pragma GCC visibility push(hidden)

extern Size pg_replica_stall_size(void);
extern void pg_replica_stall_attach(void);

/* Starts, or restarts, and stops the clock of this process's commit. */
extern void pg_replica_start_commit_clock(void);
extern void pg_replica_stop_commit_clock(void);

/* Returns the age of the oldest commit that waits for the standbys to flush it, or -1 if there is none. Takes no lock. */
extern int64 pg_replica_oldest_wait_ms(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_STALL_H */
