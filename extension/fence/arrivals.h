/*
 * arrivals.h
 *		Holds new connections while the server is about to become a writable primary.
 */
#ifndef PG_REPLICA_ARRIVALS_H
#define PG_REPLICA_ARRIVALS_H

#pragma GCC visibility push(hidden)

extern Size pg_replica_arrivals_size(void);
extern void pg_replica_arrivals_attach(void);
extern void pg_replica_install_arrivals(void);

/* The CLOCK_BOOTTIME until which a newly authenticated connection may be held. */
extern uint64 pg_replica_connection_wait_limit_ns(void);

/* For the supervisor only. */
extern void pg_replica_hold_arrivals(void);
extern void pg_replica_admit_arrivals(void);

/* New transactions wait while a switchover drains. The start time is stored beside the lease (lease.c). */
extern void pg_replica_hold_transactions(int ms);
extern void pg_replica_await_drain(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_ARRIVALS_H */
