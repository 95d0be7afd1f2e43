/*
 * failed_copy.c
 *		Lets a pooled client finish sending its rows before it learns that COPY has failed.
 *
 * PostgreSQL answers a failed COPY at once, and ignores the rows that still arrive. PgBouncer takes such a row for the start of
 * a transaction, gives it a session, and waits for an answer that never comes. A few such clients would use up the pool.
 *
 * Only the simple query protocol needs this. In the extended one, the answer follows the client's Sync.
 */
#include "postgres.h"

#include "commands/copy.h"
#if PG_VERSION_NUM >= 140000
#include "commands/copyfrom_internal.h"
#endif
#include "libpq/libpq.h"
#include "miscadmin.h"
#include "tcop/pquery.h"
#include "utils/memutils.h"

#include "pooled/failed_copy.h"

#if PG_VERSION_NUM >= 170000
#define has_buffered_input() (pq_buffer_remaining_data() > 0)
#else
#define has_buffered_input() pq_buffer_has_data()
#endif

/* The function that raises the errors about a binary file's header. */
#if PG_VERSION_NUM >= 140000
#define HEADER_ROUTINE "ReceiveCopyBinaryHeader"
#else
#define HEADER_ROUTINE "BeginCopyFrom"
#endif

#if PG_VERSION_NUM < 140000
/* The beginning of this version's private CopyStateData. */
typedef struct CopyFromStateData
{
	int			copy_dest;
	FILE	   *copy_file;
	StringInfo	fe_msgbuf;
	bool		is_copy_from;
	bool		raw_reached_eof;
} CopyFromStateData;
#endif

/* True from the start of a watched COPY until it has succeeded, or its error is sent. */
static bool is_watched = false;

/* True if the latest message was raised while that COPY was reading rows, and had not read the last. */
static bool has_unread_rows = false;

/* An error context callback. COPY's own callback is the only way to its state. */
static void
note_progress(void *frame)
{
	has_unread_rows = false;
	for (const ErrorContextCallback *inner = error_context_stack; inner != NULL && inner != frame; inner = inner->previous)
		if (inner->callback == CopyFromErrorCallback)
			has_unread_rows = !((const CopyFromStateData *) inner->arg)->raw_reached_eof;
}

/* Call this before COPY FROM STDIN. `frame` must last as long as the statement. */
void
pg_replica_watch_copy(ErrorContextCallback *frame)
{
	/* The portal of a simple query is not visible. */
	is_watched = ActivePortal != NULL && !ActivePortal->visible;
	frame->previous = error_context_stack;
	frame->callback = note_progress;
	frame->arg = frame;
	error_context_stack = frame;
}

void
pg_replica_unwatch_copy(ErrorContextCallback *frame)
{
	error_context_stack = frame->previous;
	is_watched = false;
}

/* Waits for the client's next message, and returns its type without reading it. */
static int
next_message_type(void)
{
	int			type;

	HOLD_CANCEL_INTERRUPTS();
	pq_startmsgread();
	type = pq_peekbyte();
	pq_endmsgread();
	RESUME_CANCEL_INTERRUPTS();
	return type;
}

/* CopyData, CopyDone and CopyFail */
static bool
is_copy_message(int type)
{
	return type == 'd' || type == 'c' || type == 'f';
}

/* Call this after CopyInResponse. If COPY fails before it reads anything, the waiting input then shows that more may follow. */
void
pg_replica_await_copy_data(void)
{
	if (is_watched && pq_flush() == 0)
		(void) next_message_type();
}

/* Call this once for each error, with the function that raised it. */
CopyInput
pg_replica_copy_input(const char *routine)
{
	bool		was_watched = is_watched;

	is_watched = false;
	/* That function raises the error for the client's CopyFail. */
	if (!was_watched || pq_is_reading_msg() || strcmp(routine, "CopyGetData") == 0)
		return COPY_INPUT_ENDED;
	if (has_unread_rows || (has_buffered_input() && is_copy_message(next_message_type())))
		return COPY_INPUT_OPEN;
	/* COPY reads the header before it installs its callback, and a short file gets the same error as a wrong one. */
	return strcmp(routine, HEADER_ROUTINE) == 0 ? COPY_INPUT_UNKNOWN : COPY_INPUT_ENDED;
}

/* Reads up to the end of the open COPY. Call this after the transaction has released its locks. */
void
pg_replica_discard_copy_data(void)
{
	StringInfoData body;
	int			type;

	initStringInfo(&body);
	/* COPY ignores Flush and Sync. */
	while (is_copy_message(type = next_message_type()) || type == 'H' || type == 'S')
	{
		pq_startmsgread();
		(void) pq_getbyte();
		if (pq_getmessage(&body, MaxAllocSize - 1) != 0 || type == 'c' || type == 'f')
			break;
	}
	pfree(body.data);
}
