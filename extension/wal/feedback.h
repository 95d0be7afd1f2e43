/*
 * feedback.h
 *		Keeps a subscription from confirming to its publisher what a failover could lose.
 */
#ifndef PG_REPLICA_FEEDBACK_H
#define PG_REPLICA_FEEDBACK_H

#pragma GCC visibility push(hidden)

extern void pg_replica_hold_feedback(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_FEEDBACK_H */
