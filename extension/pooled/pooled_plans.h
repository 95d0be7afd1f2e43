/*
 * pooled_plans.h
 *		Keeps one client of a pooled session from running the statements that another has prepared.
 */
#ifndef PG_REPLICA_POOLED_PLANS_H
#define PG_REPLICA_POOLED_PLANS_H

#pragma GCC visibility push(hidden)

extern void pg_replica_watch_plans(bool keeps_named);
extern void pg_replica_note_parse(void);
extern void pg_replica_check_bind(void);
extern void pg_replica_release_plans(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_POOLED_PLANS_H */
