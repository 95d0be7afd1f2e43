/*
 * failed_copy.h
 *		Lets a pooled client finish sending its rows before it learns that COPY has failed.
 */
#ifndef PG_REPLICA_FAILED_COPY_H
#define PG_REPLICA_FAILED_COPY_H

#include "utils/elog.h"

#pragma GCC visibility push(hidden)

extern void pg_replica_watch_copy(ErrorContextCallback *frame);
extern void pg_replica_unwatch_copy(ErrorContextCallback *frame);
extern void pg_replica_await_copy_data(void);
extern bool pg_replica_copy_is_open(const char *routine);
extern void pg_replica_discard_copy_data(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_FAILED_COPY_H */
