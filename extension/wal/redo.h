/*
 * redo.h
 *		Wraps the functions that replay WAL.
 */
#ifndef PG_REPLICA_REDO_H
#define PG_REPLICA_REDO_H

#include "access/xlogreader.h"

typedef void (*RedoFunction) (XLogReaderState *record);

#pragma GCC visibility push(hidden)

extern bool pg_replica_record_is(XLogReaderState *record, uint8 type);

/* Returns the function that it has replaced. */
extern RedoFunction pg_replica_replace_redo(RmgrId id, RedoFunction redo);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_REDO_H */
