/*
 * slot_copies.h
 *		The control worker's commands that read, write and drop replication slots (src/postgres/retention/slot-access.ts).
 */
#ifndef PG_REPLICA_SLOT_COPIES_H
#define PG_REPLICA_SLOT_COPIES_H

#include "lib/stringinfo.h"
#include "nodes/pg_list.h"

#pragma GCC visibility push(hidden)

extern void pg_replica_list_slots(List *arguments, StringInfo result);
extern void pg_replica_write_slot(List *arguments, StringInfo result);
extern void pg_replica_drop_slot(List *arguments, StringInfo result);
extern void pg_replica_log_snapshot(List *arguments, StringInfo result);
extern void pg_replica_end_slot_change(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_SLOT_COPIES_H */
