/*
 * dependents.h
 *		Tracks the sessions that depend on the lease, decides when they may read, and ends them on a fenced server.
 */
#ifndef PG_REPLICA_DEPENDENTS_H
#define PG_REPLICA_DEPENDENTS_H

#include "access/xlogdefs.h"
#include "nodes/pg_list.h"

#include "fence/fence_state.h"

#pragma GCC visibility push(hidden)

extern Size pg_replica_dependents_size(void);
extern void pg_replica_dependents_attach(void);

/* For a client's backend. */
extern void pg_replica_begin_login(void);
extern void pg_replica_finish_login(void);
extern void pg_replica_end_monitoring(void);
extern void pg_replica_note_relations(const List *range_table);
extern void pg_replica_note_function(Oid function);
extern void pg_replica_update_dependence(void);
extern bool pg_replica_session_was_ended(void);
extern bool pg_replica_reads_need_lease(void);
extern bool pg_replica_await_readable(FenceState state);
extern void pg_replica_begin_cut_short(void);
extern void pg_replica_end_cut_short(XLogRecPtr end);
extern bool pg_replica_is_sweeping(void);

/* For the supervisor. */
extern TransactionId pg_replica_begin_sweep(void);
extern int	pg_replica_sweep(TransactionId horizon);
extern void pg_replica_end_sweep(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_DEPENDENTS_H */
