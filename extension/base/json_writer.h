/*
 * json_writer.h
 *		Writes JSON for the agent. A NULL name appends a bare value, such as an array element.
 */
#ifndef PG_REPLICA_JSON_WRITER_H
#define PG_REPLICA_JSON_WRITER_H

#include "access/xlogdefs.h"
#include "lib/stringinfo.h"

#pragma GCC visibility push(hidden)

extern void json_begin_field(StringInfo json, const char *name);
extern void json_open(StringInfo json, const char *name, char bracket);
extern void json_append_text(StringInfo json, const char *name, const char *value);
extern void json_append_number(StringInfo json, const char *name, int64 value);
extern void json_append_flag(StringInfo json, const char *name, bool value);
extern void json_append_lsn(StringInfo json, const char *name, XLogRecPtr lsn);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_JSON_WRITER_H */
