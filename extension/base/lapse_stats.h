/*
 * lapse_stats.h
 *		Counts the lapses of the lease since the server started.
 */
#ifndef PG_REPLICA_LAPSE_STATS_H
#define PG_REPLICA_LAPSE_STATS_H

#include "lib/stringinfo.h"

#pragma GCC visibility push(hidden)

extern Size pg_replica_lapse_stats_size(void);
extern void pg_replica_lapse_stats_attach(void);

/* The supervisor calls this before and after each change of the lease. */
extern void pg_replica_update_lapse_stats(void);

extern void pg_replica_append_lapse_stats(StringInfo json);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_LAPSE_STATS_H */
