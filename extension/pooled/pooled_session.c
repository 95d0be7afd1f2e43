/*
 * pooled_session.c
 *		Guards a session that PgBouncer lends to another client after each transaction.
 *
 * In such a session, a statement either means what it means on a direct connection, or fails with a hint. State that would outlast
 * a transaction is refused, unless PgBouncer restores it for each client. Little is then left to reset, and that is done just
 * before the ReadyForQuery at which PgBouncer takes the session back.
 *
 * PgBouncer's connect_query marks the session by setting pg_replica.pooler_keeps. Only then are the hooks installed, so they cost
 * other sessions nothing, run before those of the fence, and also work while pg_replica is disabled.
 * docs/internals/proxies.md has the design.
 */
#include "postgres.h"

#include "access/transam.h"
#include "access/xact.h"
#include "catalog/objectaccess.h"
#include "commands/sequence.h"
#include "libpq/libpq.h"
#include "miscadmin.h"
#include "storage/lock.h"
#include "tcop/tcopprot.h"
#include "tcop/utility.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/timeout.h"
#include "utils/varlena.h"

#include "base/common.h"
#include "base/settings.h"
#include "pooled/failed_copy.h"
#include "pooled/kept_settings.h"
#include "pooled/leftovers.h"
#include "pooled/pooled_plans.h"
#include "pooled/pooled_session.h"

/* In pg_replica.pooler_keeps, these stand for named prepared statements and for session mode. The other words are settings. */
#define STATEMENTS "statements"
#define SESSION "session"

#define USE_PRIMARY "Connect to the primary address."
#define USE_TRANSACTION_LOCK \
	"Use pg_advisory_xact_lock() or another lock that ends with the transaction, or connect to the primary address."

typedef enum FunctionKind
{
	FUNCTION_HARMLESS,
	FUNCTION_SETS,
	FUNCTION_LOCKS,
	FUNCTION_SEEDS
} FunctionKind;

/* By the C function's name, which unlike the OID macros is the same in all versions. */
static const struct
{
	const char *symbol;
	FunctionKind kind;
}			stateful_functions[] = {
	{"set_config_by_name", FUNCTION_SETS},
	{"setseed", FUNCTION_SEEDS},
	{"pg_advisory_lock_int4", FUNCTION_LOCKS},
	{"pg_advisory_lock_int8", FUNCTION_LOCKS},
	{"pg_advisory_lock_shared_int4", FUNCTION_LOCKS},
	{"pg_advisory_lock_shared_int8", FUNCTION_LOCKS},
	{"pg_try_advisory_lock_int4", FUNCTION_LOCKS},
	{"pg_try_advisory_lock_int8", FUNCTION_LOCKS},
	{"pg_try_advisory_lock_shared_int4", FUNCTION_LOCKS},
	{"pg_try_advisory_lock_shared_int8", FUNCTION_LOCKS},
};

/* The FunctionKind of each built-in function. */
static uint8 function_kinds[FirstGenbkiObjectId];

static char *pooler_keeps;
static bool is_pooled = false;

/* In session mode nothing is refused. PgBouncer still needs the reports, to know what its reset between two clients has undone. */
static bool keeps_session = false;
static bool has_committed = false;

/* True if anything but queries with harmless built-in functions has run since the session was last idle. */
static bool may_have_state = true;

/* The ErrorResponse of a failed COPY, until the client has ended that COPY. */
static StringInfoData withheld_error;
static CopyInput copy_input = COPY_INPUT_ENDED;

static ProcessUtility_hook_type previous_utility;
static object_access_hook_type previous_object_access;
static const PQcommMethods *previous_methods;
static PQcommMethods methods;

static void
refuse(const char *what, const char *hint)
{
	ereport(ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 errmsg("cannot use %s on the pooled address", what),
			 errdetail("The next transaction may run in another session."),
			 errhint("%s", hint)));
}

/* ---- statements ---- */

static void
object_access(ObjectAccessType access, Oid class_id, Oid object_id, int sub_id, void *arg)
{
	if (access == OAT_FUNCTION_EXECUTE)
	{
		FunctionKind kind = object_id < lengthof(function_kinds) ? function_kinds[object_id] : FUNCTION_SETS;

		if (kind == FUNCTION_LOCKS)
			refuse("session-level advisory locks", USE_TRANSACTION_LOCK);
		if (kind == FUNCTION_SEEDS)
			refuse("setseed()", USE_PRIMARY);
		may_have_state |= kind == FUNCTION_SETS;
	}
	if (previous_object_access)
		previous_object_access(access, class_id, object_id, sub_id, arg);
}

static void
check_set(const VariableSetStmt *set)
{
	if (set->kind == VAR_RESET || set->kind == VAR_SET_DEFAULT || set->kind == VAR_RESET_ALL)
		pg_replica_check_reset(set->name);
	else if (pg_strcasecmp(set->name, "seed") == 0)
		refuse("SET seed", USE_PRIMARY);
}

/* Refuses what a rollback would not undo, or what can only be meant for a later transaction. */
static void
check_utility(const Node *node)
{
	if (IsA(node, ListenStmt))
		refuse("LISTEN", USE_PRIMARY);
	else if (IsA(node, PrepareStmt))
		refuse("PREPARE", "Use the driver's prepared statements, or connect to the primary address.");
	else if (IsA(node, DeclareCursorStmt) && (((const DeclareCursorStmt *) node)->options & CURSOR_OPT_HOLD))
		refuse("a cursor WITH HOLD", "Read the cursor within one transaction, or connect to the primary address. "
			   "In Django, set DISABLE_SERVER_SIDE_CURSORS.");
	else if (IsA(node, DiscardStmt) && ((const DiscardStmt *) node)->target == DISCARD_ALL)
		pg_replica_check_reset(NULL);
	else if (IsA(node, VariableSetStmt))
		check_set((const VariableSetStmt *) node);
}

static void
process_utility(UTILITY_PARAMETERS)
{
	const Node *node = statement->utilityStmt;
	bool		copies_in = !keeps_session && IsA(node, CopyStmt) &&
		((const CopyStmt *) node)->is_from && ((const CopyStmt *) node)->filename == NULL;
	ErrorContextCallback copy_frame;

	may_have_state |= !IsA(node, TransactionStmt);
	if (IsA(node, VariableSetStmt) && context == PROCESS_UTILITY_TOPLEVEL)
	{
		/*
		 * PgBouncer's SET runs with the previous client's timeout, and disconnects the next one if a lapse outlasts
		 * that.
		 */
		disable_timeout(STATEMENT_TIMEOUT, false);
		if (pg_replica_restores_default((const VariableSetStmt *) node, queryString))
		{
			SetPGVariable(((const VariableSetStmt *) node)->name, NIL, false);
			return;
		}
	}
	if (!keeps_session && !pg_replica_is_pooler_query(debug_query_string))
		check_utility(node);
	if (copies_in)
		pg_replica_watch_copy(&copy_frame);
	(previous_utility ? previous_utility : standard_ProcessUtility) (UTILITY_ARGUMENTS);
	if (copies_in)
		pg_replica_unwatch_copy(&copy_frame);
}

static void
transaction_callback(XactEvent event, void *arg)
{
	if (event != XACT_EVENT_PRE_COMMIT && event != XACT_EVENT_PRE_PREPARE)
		return;
	if (!has_committed)
		pg_replica_drop_temporary_objects();
	else if (may_have_state)
	{
		pg_replica_check_leftover_settings();
		/* PostgreSQL itself refuses to prepare a transaction that has used temporary objects. */
		if (event == XACT_EVENT_PRE_COMMIT)
			pg_replica_check_temporary_objects();
	}
	has_committed = true;
}

/* ---- messages ---- */

/* Runs outside a transaction. */
static void
release_session(void)
{
	ResetSequenceCaches();
	pg_replica_release_plans();
	if (!may_have_state)
		return;
	/* An extension can take such locks without the functions that are refused. */
	LockReleaseAll(USER_LOCKMETHOD, true);
	pg_replica_report_settings();
	may_have_state = false;
}

/* Returns a hint for PostgreSQL's own errors about what release_session() has removed, or NULL. */
static const char *
hint_for(const char *sqlstate, const char *routine)
{
	if (strcmp(sqlstate, "55000") == 0 && (strcmp(routine, "currval_oid") == 0 || strcmp(routine, "lastval") == 0))
		return "On the pooled address, the value lasts only for one transaction. Use INSERT ... RETURNING.";
	if (strcmp(sqlstate, "26000") != 0)
		return NULL;
	if (strcmp(routine, "FetchPreparedStatement") == 0)
		return "On the pooled address, named statements need PgBouncer 1.21 or later, and SQL cannot refer to them. "
			"Turn them off in the driver, or connect to the primary address.";
	return "On the pooled address, the unnamed statement lasts only for one transaction. With lib/pq, add binary_parameters=yes "
		"to the URL. Otherwise connect to the primary address.";
}

static int
put_error(const char *body, size_t length)
{
	const char *routine = pg_replica_error_field(body, length, PG_DIAG_SOURCE_FUNCTION);
	const char *hint = hint_for(pg_replica_error_field(body, length, PG_DIAG_SQLSTATE), routine);
	StringInfoData hinted;

	if (strcmp(pg_replica_error_field(body, length, PG_DIAG_SEVERITY_NONLOCALIZED), "ERROR") != 0)
		return previous_methods->putmessage('E', body, length);
	copy_input = pg_replica_copy_input(routine);
	if (copy_input == COPY_INPUT_OPEN)
	{
		appendBinaryStringInfo(&withheld_error, body, length);
		return 0;
	}
	if (hint == NULL || pg_replica_error_field(body, length, PG_DIAG_MESSAGE_HINT)[0] != '\0')
		return previous_methods->putmessage('E', body, length);
	initStringInfo(&hinted);
	appendStringInfo(&hinted, "%c%s%c", PG_DIAG_MESSAGE_HINT, hint, '\0');
	appendBinaryStringInfo(&hinted, body, length);
	return previous_methods->putmessage('E', hinted.data, hinted.len);
}

/* Leaves no rows that could arrive after PgBouncer has taken the session back. It keeps the session during a transaction. */
static void
finish_failed_copy(bool is_idle)
{
	if (copy_input == COPY_INPUT_OPEN)
	{
		pg_replica_discard_copy_data();
		(void) previous_methods->putmessage('E', withheld_error.data, withheld_error.len);
		resetStringInfo(&withheld_error);
	}
	else if (is_idle)
		ereport(FATAL,
				(errcode(ERRCODE_BAD_COPY_FILE_FORMAT),
				 errmsg("terminating pooled connection because the header of a binary COPY is not valid"),
				 errhint("Check the format of the file. To keep the connection after this error, run COPY in a transaction block.")));
	copy_input = COPY_INPUT_ENDED;
}

static int
put_message(char type, const char *body, size_t length)
{
	int			result;

	switch (type)
	{
		case '1':				/* ParseComplete */
			pg_replica_note_parse();
			break;
		case '2':				/* BindComplete */
			pg_replica_check_bind();
			break;
		case 'E':				/* ErrorResponse */
			return put_error(body, length);
		case 'G':				/* CopyInResponse */
			result = previous_methods->putmessage(type, body, length);
			pg_replica_await_copy_data();
			return result;
		case 'Z':				/* ReadyForQuery */
			if (copy_input != COPY_INPUT_ENDED)
				finish_failed_copy(body[0] == 'I');
			if (body[0] == 'I')
				release_session();
			break;
		default:
			break;
	}
	return previous_methods->putmessage(type, body, length);
}

static int
put_message_in_session_mode(char type, const char *body, size_t length)
{
	if (type == 'Z' && body[0] == 'I')
		pg_replica_report_settings();
	return previous_methods->putmessage(type, body, length);
}

/* ---- marking ---- */

static void
install_guards(bool keeps_statements)
{
	MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);

	initStringInfo(&withheld_error);
	MemoryContextSwitchTo(caller);
	for (int i = 0; i < lengthof(stateful_functions); i++)
		function_kinds[fmgr_internal_function(stateful_functions[i].symbol)] = stateful_functions[i].kind;
	previous_object_access = object_access_hook;
	object_access_hook = object_access;
	RegisterXactCallback(transaction_callback, NULL);
	pg_replica_watch_plans(keeps_statements);
	/* Drivers choose these at login, so RESET ALL would not change them on a direct connection either. */
	pg_replica_find_setting("application_name")->flags |= GUC_NO_RESET_ALL;
	pg_replica_find_setting("client_encoding")->flags |= GUC_NO_RESET_ALL;
}

static void
install_hooks(void)
{
	previous_utility = ProcessUtility_hook;
	ProcessUtility_hook = process_utility;
	previous_methods = PqCommMethods;
	methods = *PqCommMethods;
	methods.putmessage = keeps_session ? put_message_in_session_mode : put_message;
	PqCommMethods = &methods;
}

/* Only the first value counts, so no client can undo it. */
static void
assign_keeps(const char *newval, void *extra)
{
	List	   *words;
	ListCell   *cell;
	bool		keeps_statements = false;

	if (is_pooled || newval[0] == '\0' || MyProcPort == NULL || !IsNormalProcessingMode() ||
		!SplitIdentifierString(pstrdup(newval), ',', &words))
		return;
	foreach(cell, words)
	{
		keeps_statements |= strcmp(lfirst(cell), STATEMENTS) == 0;
		keeps_session |= strcmp(lfirst(cell), SESSION) == 0;
	}
	pg_replica_keep_settings(words);
	if (!keeps_session)
		install_guards(keeps_statements);
	install_hooks();
	is_pooled = true;
}

/* An earlier library would show the list instead, which lets the connect_query fail. */
static const char *
show_keeps(void)
{
	return is_pooled ? "on" : "";
}

void
pg_replica_define_pooled_session(void)
{
	DefineCustomStringVariable(POOLER_KEEPS, "Marks a session as pooled, and lists what the pooler restores for each client.", NULL,
							   &pooler_keeps, "", PGC_USERSET,
							   GUC_NO_SHOW_ALL | GUC_NO_RESET_ALL | GUC_NOT_IN_SAMPLE | GUC_DISALLOW_IN_FILE,
							   NULL, assign_keeps, show_keeps);
}
