/*
 * sync_wait.h
 *		Quorum mode: no commit is acknowledged before standbys have confirmed it.
 */
#ifndef PG_REPLICA_SYNC_WAIT_H
#define PG_REPLICA_SYNC_WAIT_H

#include "access/xact.h"

#pragma GCC visibility push(hidden)

/* Call this before installing the fence's statement hooks, so that the fence rejects a statement first. */
extern void pg_replica_install_sync_wait(void);
extern void pg_replica_sync_wait_event(XactEvent event);
extern void pg_replica_assign_required_standbys(int value, void *extra);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_SYNC_WAIT_H */
