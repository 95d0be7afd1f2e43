/*
 * stall.h
 *		Keeps commits that wait for the standbys from filling the server.
 */
#ifndef PG_REPLICA_STALL_H
#define PG_REPLICA_STALL_H

#pragma GCC visibility push(hidden)

extern Size pg_replica_stall_size(void);
extern void pg_replica_stall_attach(void);
extern void pg_replica_install_stall(void);

/* The clock runs while this process commits. A restart discounts a wait that was not for the standbys. */
extern void pg_replica_start_commit_clock(void);
extern void pg_replica_restart_commit_clock(void);
extern void pg_replica_stop_commit_clock(void);

/* Returns the age of the oldest commit that waits for the standbys to flush it, or -1 if there is none. Takes no lock. */
extern int64 pg_replica_oldest_wait_ms(void);

/* True if this is a client's session, and its commit would now be held. Usually costs one reading of the clock. */
extern bool pg_replica_is_stalled(void);

/* Waits until the stall has ended. Throws on a cancel, a timeout, a disconnection or a termination. */
extern void pg_replica_await_end_of_stall(void);

/* For the supervisor. During a stall, has each busy backend check that its client is still there. Returns the time until the next call. */
extern long pg_replica_check_clients(void);

/* Exempts the current statement from those checks. */
extern void pg_replica_spare_statement(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_STALL_H */
