/*
 * json_writer.c
 *		Writes JSON for the agent. A NULL name appends a bare value, such as an array element.
 */
#include "postgres.h"

#include "utils/json.h"

#include "base/json_writer.h"

void
json_begin_field(StringInfo json, const char *name)
{
	if (json->len > 0 && strchr("{[:", json->data[json->len - 1]) == NULL)
		appendStringInfoChar(json, ',');
	if (name == NULL)
		return;
	escape_json(json, name);
	appendStringInfoChar(json, ':');
}

void
json_open(StringInfo json, const char *name, char bracket)
{
	json_begin_field(json, name);
	appendStringInfoChar(json, bracket);
}

/* NULL is written as an empty string. */
void
json_append_text(StringInfo json, const char *name, const char *value)
{
	json_begin_field(json, name);
	escape_json(json, value ? value : "");
}

void
json_append_number(StringInfo json, const char *name, int64 value)
{
	json_begin_field(json, name);
	appendStringInfo(json, INT64_FORMAT, value);
}

void
json_append_flag(StringInfo json, const char *name, bool value)
{
	json_begin_field(json, name);
	appendStringInfoString(json, value ? "true" : "false");
}

/* An invalid position is written as null. */
void
json_append_lsn(StringInfo json, const char *name, XLogRecPtr lsn)
{
	json_begin_field(json, name);
	if (XLogRecPtrIsInvalid(lsn))
		appendStringInfoString(json, "null");
	else
		appendStringInfo(json, "\"%X/%X\"", (uint32) (lsn >> 32), (uint32) lsn);
}
