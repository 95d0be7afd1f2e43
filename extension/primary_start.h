/*
 * primary_start.h
 *		Checks the ticket with which "pg_replica prepare" allows one start outside recovery.
 */
#ifndef PG_REPLICA_PRIMARY_START_H
#define PG_REPLICA_PRIMARY_START_H

#pragma GCC visibility push(hidden)

extern bool pg_replica_consume_start_ticket(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_PRIMARY_START_H */
