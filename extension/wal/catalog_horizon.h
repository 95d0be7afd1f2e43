/*
 * catalog_horizon.h
 *		Makes a standby's sessions respect a catalog horizon that has moved back.
 */
#ifndef PG_REPLICA_CATALOG_HORIZON_H
#define PG_REPLICA_CATALOG_HORIZON_H

#include "lib/stringinfo.h"
#include "nodes/pg_list.h"

#pragma GCC visibility push(hidden)

extern void pg_replica_install_catalog_horizon(void);
extern Size pg_replica_readers_size(void);
extern void pg_replica_readers_attach(void);
extern void pg_replica_catalog_horizon_moved(const char *slot_name, TransactionId from, TransactionId to);
extern List *pg_replica_old_readers(void);
extern void pg_replica_end_old_readers(List *arguments, StringInfo result);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_CATALOG_HORIZON_H */
