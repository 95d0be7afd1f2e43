/*
 * answers.c
 *		Checks each message to a session that depends on the lease (dependents.c).
 *
 * The check at the start of a statement (fence.c) does not see every answer. A client can also resume a portal, call a function
 * without SQL, get a notification, or learn from an error that a table does not exist. And a statement that began under the
 * lease can be granted an advisory lock much later. All answers are protocol messages, so this file sits between a backend and
 * its socket. In quorum mode, the message that completes an answer is sent only after the clocks have shown a valid lease.
 *
 * A wait here looks to PostgreSQL like a client that is slow to read, which can stall a backend at any message.
 */
#include "postgres.h"

#include "access/xact.h"
#include "libpq/auth.h"
#include "libpq/libpq.h"
#include "miscadmin.h"
#include "replication/walsender.h"
#include "tcop/tcopprot.h"

#include "base/common.h"
#include "fence/answers.h"
#include "fence/dependents.h"
#include "fence/fence.h"
#include "fence/fence_state.h"
#include "fence/lapse.h"

static ClientAuthentication_hook_type previous_authentication = NULL;
static const PQcommMethods *previous_methods = NULL;
static PQcommMethods methods;

/* Whether a message was withheld. The connection is then shut down, and the backend is about to exit. */
static bool is_closed = false;

/* True for an error or warning that says why a statement or session was stopped, which reveals no data. */
static bool
reports_interruption(const char *body, size_t length)
{
	const char *sqlstate = pg_replica_error_field(body, length, PG_DIAG_SQLSTATE);
	const char *severity = pg_replica_error_field(body, length, PG_DIAG_SEVERITY_NONLOCALIZED);

	/* Class 57 has cancels, timeouts and terminations. The fence rejects a write with 25006. */
	return strncmp(sqlstate, "57", 2) == 0 || strcmp(sqlstate, "25006") == 0 ||
		strcmp(severity, "FATAL") == 0 || strcmp(severity, "PANIC") == 0;
}

/*
 * True for the command tags that are sent without a check, since they reveal no data. A commit has checks of its own,
 * and a rollback must be possible after a timeout.
 */
static bool
is_transaction_control(const char *tag)
{
	switch (tag[0])
	{
		case 'B':
			return strcmp(tag, "BEGIN") == 0;
		case 'C':
			return strcmp(tag, "COMMIT") == 0;
		case 'R':
			return strcmp(tag, "ROLLBACK") == 0;
		case 'S':
			return strcmp(tag, "START TRANSACTION") == 0;
		default:
			return false;
	}
}

/* Reads the clocks, and waits during a lapse. Never throws, because the answer may be that of a commit. */
static bool
await_lease_to_answer(char type)
{
	FenceState	state = pg_replica_fence_state(false);
	bool		is_readable;

	if (unlikely(state != FENCE_CLEAR))
		state = pg_replica_await_lease_to_reply(state, type == 'C' && !IsTransactionState());
	HOLD_INTERRUPTS();
	is_readable = state == FENCE_CLEAR && pg_replica_await_readable(state);
	RESUME_INTERRUPTS();
	return is_readable;
}

/* Decides whether the last message of an answer may be sent. Enforces invariant read-needs-lease. */
static bool
may_complete_answer(char type)
{
	pg_replica_update_dependence();
	return pg_replica_reads_need_lease() ? await_lease_to_answer(type) : !pg_replica_session_was_ended();
}

static bool
may_send(char type, const char *body, size_t length)
{
	switch (type)
	{
			/* Rows need no lease check here: their statement's start had one, and its last message gets another. */
		case 'D':				/* DataRow */
		case 'd':				/* CopyData */
			return !pg_replica_session_was_ended();
		case 'N':				/* NoticeResponse */
			return !pg_replica_session_was_ended() || reports_interruption(body, length);

		case 'C':				/* CommandComplete */
			return is_transaction_control(body) || may_complete_answer(type);
		case 'E':				/* ErrorResponse */
			return reports_interruption(body, length) || may_complete_answer(type);
		case 's':				/* PortalSuspended */
		case 'V':				/* FunctionCallResponse */
		case 'A':				/* NotificationResponse */
			return may_complete_answer(type);

		case 'Z':				/* ReadyForQuery */
			/*
			 * Update the dependence, because a login that has waited for a promotion finds the server writable only
			 * now.
			 */
			pg_replica_update_dependence();
			return true;
		default:
			return true;
	}
}

/*
 * True for an error in the query that marks a pooled session or clears its state, as when a short statement_timeout cancels it.
 * PgBouncer would ignore the error, and lend the session with one client's state to another.
 */
static bool
reports_failed_reset(char type)
{
	return type == 'E' && pg_replica_is_pooler_query(debug_query_string);
}

static int
put_message(char type, const char *body, size_t length)
{
	const char *reason;

	if (unlikely(is_closed))
		return EOF;
	if (unlikely(reports_failed_reset(type)))
		reason = "could not reset the state of a pooled session";
	else if (unlikely(!may_send(type, body, length)))
		reason = "this session began under a lease that has ended";
	else
		return previous_methods->putmessage(type, body, length);
	is_closed = true;
	pg_replica_suppress_acknowledgement(reason);
	return EOF;
}

/* Routes a new client's messages through put_message(). WAL senders have rules of their own (stream_wait.c). */
static void
authenticated(Port *port, int status)
{
	if (previous_authentication)
		previous_authentication(port, status);
	if (status != STATUS_OK || am_walsender)
		return;
	pg_replica_begin_login();
	previous_methods = PqCommMethods;
	methods = *PqCommMethods;
	methods.putmessage = put_message;
	PqCommMethods = &methods;
}

/* Call this before pg_replica_install_arrivals(), so that a login is noted before it waits. */
void
pg_replica_install_answers(void)
{
	previous_authentication = ClientAuthentication_hook;
	ClientAuthentication_hook = authenticated;
}
