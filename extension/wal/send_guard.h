/*
 * send_guard.h
 *		Keeps a physical WAL sender from sending damaged WAL.
 */
#ifndef PG_REPLICA_SEND_GUARD_H
#define PG_REPLICA_SEND_GUARD_H

#include "lib/stringinfo.h"

#pragma GCC visibility push(hidden)

extern Size pg_replica_damaged_wal_size(void);
extern void pg_replica_damaged_wal_attach(void);
extern void pg_replica_append_damaged_wal(StringInfo json);
extern void pg_replica_install_send_guard(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_SEND_GUARD_H */
