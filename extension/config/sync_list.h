/*
 * sync_list.h
 *		Tracks which processes have read the synchronous standby list that the agent set.
 */
#ifndef PG_REPLICA_SYNC_LIST_H
#define PG_REPLICA_SYNC_LIST_H

#pragma GCC visibility push(hidden)

extern Size pg_replica_sync_list_size(void);
extern void pg_replica_sync_list_attach(void);
extern void pg_replica_sync_list_acknowledge(int generation);
extern int	pg_replica_sync_list_acknowledged(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_SYNC_LIST_H */
