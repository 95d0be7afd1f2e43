/*
 * failed_copy.h
 *		Lets a pooled client finish sending its rows before it learns that COPY has failed.
 */
#ifndef PG_REPLICA_FAILED_COPY_H
#define PG_REPLICA_FAILED_COPY_H

#include "utils/elog.h"

/* Whether the client has yet to end a failed COPY. */
typedef enum CopyInput
{
	COPY_INPUT_ENDED,			/* also if the error is not that of a COPY */
	COPY_INPUT_OPEN,
	COPY_INPUT_UNKNOWN
} CopyInput;

#pragma GCC visibility push(hidden)

extern void pg_replica_watch_copy(ErrorContextCallback *frame);
extern void pg_replica_unwatch_copy(ErrorContextCallback *frame);
extern void pg_replica_await_copy_data(void);
extern CopyInput pg_replica_copy_input(const char *routine);
extern void pg_replica_discard_copy_data(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_FAILED_COPY_H */
