/*
 * copy_guard.h
 *		Keeps consumers away from a standby's copies of the primary's logical slots.
 */
#ifndef PG_REPLICA_COPY_GUARD_H
#define PG_REPLICA_COPY_GUARD_H

#pragma GCC visibility push(hidden)

extern void pg_replica_refuse_streaming_copy(void);
extern void pg_replica_refuse_decoding_copy(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_COPY_GUARD_H */
