/*
 * fence.c
 *		Prevents all backends from writing unless this node holds an open lease.
 *
 * Each backend reads the clock itself, so the fence holds even if the supervisor and the agent are killed, frozen or
 * swapped out. The lease is checked when a statement starts (rejecting what a hot standby rejects), when a writing
 * transaction commits, and between the commit and its acknowledgement. A check that finds the lease lapsed first waits
 * for a renewal (lapse.c). If the last check fails, the connection closes, as it would if the server died.
 * In quorum mode, reads need the lease too (dependents.c, answers.c).
 * docs/internals/fence.md gives the reasoning and the behavior of each class of statements.
 *
 * The following are exempt:
 * - A server in recovery. PostgreSQL itself rejects writes, and the lease applies from the promotion on.
 * - Autovacuum. It changes no visible row and acknowledges nothing, and stopping it could exhaust transaction IDs.
 * - The agent's marker session (a superuser with this supervisor's marker_key) before `open`, but never past the
 *   deadline.
 * - A superuser who repairs what blocks the marker (repair.c), also never past the deadline.
 * - A transaction that wrote only to temporary tables, which never outlive the session.
 *
 * Parallel workers inherit XactReadOnly, cannot obtain XIDs and leave the commit to their leader, so they are checked
 * only after running a function that writes without an XID. Other background workers (logical apply, other extensions)
 * are fenced like clients, because their commits must not be confirmed either. They do not start work until the node is
 * open (worker_wait.c).
 */
#include "postgres.h"

#include <sys/socket.h>

#include "access/transam.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "executor/executor.h"
#include "libpq/libpq-be.h"
#include "miscadmin.h"
#include "nodes/parsenodes.h"
#include "parser/parsetree.h"
#include "replication/logicalworker.h"
#include "replication/syncrep.h"
#include "replication/walsender.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "tcop/dest.h"
#include "tcop/pquery.h"
#include "tcop/utility.h"
#include "utils/guc.h"
#include "utils/guc_tables.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"

#include "base/common.h"
#include "base/fault_points.h"
#include "base/lease.h"
#include "base/settings.h"
#include "fence/arrivals.h"
#include "fence/dependents.h"
#include "fence/fence.h"
#include "fence/fence_state.h"
#include "fence/lapse.h"
#include "fence/lost_commits.h"
#include "fence/marker_guard.h"
#include "fence/quorum.h"
#include "fence/repair.h"
#include "fence/sessions.h"
#include "fence/snapshot_guard.h"
#include "fence/stall.h"

#define LEASE_ENDED "the lease expired during a commit"

#if PG_VERSION_NUM >= 190000
#define is_cluster_or_repack(statement) IsA(statement, RepackStmt)
#else
#define is_cluster_or_repack(statement) IsA(statement, ClusterStmt)
#endif

static ExecutorStart_hook_type previous_executor_start = NULL;
static ExecutorEnd_hook_type previous_executor_end = NULL;
static ProcessUtility_hook_type previous_process_utility = NULL;
static TablespaceCheck check_tablespace = NULL;

/* State of the current transaction, reset when it ends. */
typedef struct TransactionFacts
{
	bool		has_effect;		/* it performed a write that may not need an XID */
	bool		beyond_temporary;	/* it may have changed more than temporary tables */
	bool		changes_rows;	/* it ran DML on WAL-logged tables, even if no row matched */
	bool		has_passed_hold;	/* its commit has been considered for the hold of stall.c */
	bool		had_id;			/* it had an XID when its commit was checked */
	bool		must_be_acknowledged;	/* the lease must be checked again before the reply */
	bool		is_marker;		/* it is in the marker session; set while catalogs are readable */
	bool		is_housekeeping;	/* it is in that session or in autovacuum; set likewise */
	bool		is_repair;		/* the current utility statement was admitted as a repair */
	bool		became_read_only;	/* the fence made it read-only, not the client */
	uint64		token_version;	/* when its commit was checked */
} TransactionFacts;

static TransactionFacts transaction = {0};

static void check_commit(const char *what);

bool
pg_replica_is_repairing(void)
{
	return transaction.is_repair;
}

static const char *
state_detail(FenceState state)
{
	return state == FENCE_NO_LEASE
		? "This node does not hold a valid primary lease."
		: "This node has been promoted, but does not accept writes yet.";
}

static void
refuse(FenceState state, const char *what)
{
	ereport(ERROR,
			(errcode(ERRCODE_READ_ONLY_SQL_TRANSACTION),
			 errmsg("cannot execute %s: pg_replica does not currently allow writes on this node", what),
			 errdetail("%s", state_detail(state)),
			 state == FENCE_NOT_OPEN && pg_replica_lease_allows_repair() ?
			 errhint("The node needs a repair; see pg_replica explain. A superuser can run COMMIT PREPARED, ROLLBACK PREPARED, "
					 "and VACUUM without FULL or ANALYZE.") :
			 errhint("Connect to the current primary; SELECT pg_replica.status() names it. If there is none, see "
					 "\"No node accepts writes\" in docs/operating/troubleshooting.md.")));
}

/*
 * Holds the transaction during a stall, unless its commit would not wait for a standby anyway. A transaction is considered only
 * once, because it may since have done what a rollback cannot undo, such as the commit of a foreign server's half.
 */
static void
hold_transaction(bool has_record)
{
	if (transaction.has_passed_hold)
		return;
	transaction.has_passed_hold = true;
	if (pg_replica_is_stalled() && !proc_exit_inprogress &&
		(pg_replica_commit_is_covered() || (pg_replica_commit_is_relaxed() && has_record && SyncRepRequested())))
		pg_replica_await_end_of_stall();
}

void
pg_replica_hold_commit(XactEvent event)
{
	bool		has_record = event == XACT_EVENT_PRE_PREPARE ||
		(XactLastRecEnd != InvalidXLogRecPtr && TransactionIdIsValid(GetTopTransactionIdIfAny()));

	if (has_record || transaction.changes_rows)
		hold_transaction(has_record);
}

/*
 * Checks the lease before a foreign server commits. PostgreSQL calls the most recently registered transaction callback first,
 * so postgres_fdw would commit remotely before our usual check. A refusal would then roll back only the local half of the
 * transaction. This callback is registered after that of postgres_fdw, in the few sessions that need it.
 */
static void
check_before_remote_commit(XactEvent event, void *arg)
{
	if (event != XACT_EVENT_PRE_COMMIT)
		return;
	pg_replica_hold_commit(event);
	check_commit("COMMIT");
}

/* Makes that callback the newest, so that it runs first. Not for the executor, which another library's callback may be running. */
static void
precede_remote_commits(void)
{
	UnregisterXactCallback(check_before_remote_commit, NULL);
	RegisterXactCallback(check_before_remote_commit, NULL);
}

/* ---- statements ---- */

static void
become_read_only(void)
{
	transaction.became_read_only |= !XactReadOnly;
	XactReadOnly = true;
}

/* The assign hook of transaction_read_only. Once the client has asked for that mode, the fence must not lift it. */
static void
note_chosen_mode(bool read_only, void *extra)
{
	if (read_only)
		transaction.became_read_only = false;
}

/* Called at the start of every statement, which must then pass the result to admit_statement(). */
static FenceState
check_statement(void)
{
	if (unlikely(pg_replica_drain_since() != 0))
		pg_replica_await_drain();
	pg_replica_update_dependence();
	return pg_replica_lease_open_for_statement() ? FENCE_CLEAR : pg_replica_session_fence_state();
}

/*
 * Makes a statement wait if this session's reads need the lease, and returns the state afterwards. Unlike the wait for the answer
 * (answers.c), this one can be canceled. If the lease does not return, the session ends. A statement that `writes` gets the
 * usual read-only error from the caller instead, which tells its client more.
 */
static FenceState
admit_read(FenceState state, bool writes)
{
	if (!pg_replica_reads_need_lease())
		return state;
	if (pg_replica_await_readable(state))
		return FENCE_CLEAR;
	state = pg_replica_fence_state(false);
	if (!writes || state == FENCE_CLEAR)
		ereport(FATAL,
				(errcode(ERRCODE_ADMIN_SHUTDOWN),
				 errmsg("terminating connection because this node has lost the primary lease"),
				 errdetail("Another node may have become the primary, so the data here may be outdated."),
				 errhint("Connect to the current primary.")));
	return state;
}

/*
 * Returns the state under which a new statement runs. During a lapse, a statement that `writes` waits for a renewal. Any
 * other runs as if it had started just before the deadline: should it write after all, its commit is checked.
 */
static FenceState
admit_statement(FenceState state, bool writes)
{
	if (state != FENCE_CLEAR && pg_replica_may_await_lease())
		state = writes ? pg_replica_await_lease(state) : FENCE_CLEAR;
	/*
	 * Lift the read-only mode that the fence imposed. A serializable transaction keeps it, because PostgreSQL may have
	 * stopped tracking its conflicts.
	 */
	if (unlikely(transaction.became_read_only) && state == FENCE_CLEAR && !IsolationIsSerializable())
		XactReadOnly = false;
	pg_replica_session_sees(state != FENCE_CLEAR);
	return state;
}

static bool
changes_rows(const QueryDesc *query)
{
	return query->operation != CMD_SELECT || query->plannedstmt->hasModifyingCTE;
}

static const char *
operation_name(CmdType operation)
{
	switch (operation)
	{
		case CMD_INSERT:
			return "INSERT";
		case CMD_UPDATE:
			return "UPDATE";
		case CMD_DELETE:
			return "DELETE";
		case CMD_SELECT:
			return "a data-modifying WITH";
		default:
			return "MERGE";
	}
}

static bool
is_temporary(Oid relation)
{
	return OidIsValid(relation) && get_rel_persistence(relation) == RELPERSISTENCE_TEMP;
}

/* Returns the range table index of the statement's next target table, or 0 after the last. `position` starts at -1. */
static Index
next_target(const PlannedStmt *statement, int *position)
{
#if PG_VERSION_NUM >= 190000
	*position = bms_next_member(statement->resultRelationRelids, *position);
	return Max(*position, 0);
#else
	*position += 1;
	return *position < list_length(statement->resultRelations) ? list_nth_int(statement->resultRelations, *position) : 0;
#endif
}

/*
 * Returns a target table's persistence, from the executor if that has the relation open. In any case the relation is
 * already locked.
 */
static char
persistence_of(const PlannedStmt *statement, const EState *executor, Index target)
{
	if (executor != NULL && executor->es_plannedstmt == statement && executor->es_relations[target - 1] != NULL)
		return executor->es_relations[target - 1]->rd_rel->relpersistence;
	return get_rel_persistence(rt_fetch(target, statement->rtable)->relid);
}

/*
 * Returns the persistence of the most durable target table. A statement without targets counts as unlogged, because it
 * is not known to be temporary.
 */
static char
persistence_of_targets(const PlannedStmt *statement, const EState *executor)
{
	int			position = -1;
	Index		target = next_target(statement, &position);
	char		longest = target != 0 ? RELPERSISTENCE_TEMP : RELPERSISTENCE_UNLOGGED;

	for (; target != 0; target = next_target(statement, &position))
	{
		char		persistence = persistence_of(statement, executor, target);

		if (persistence == RELPERSISTENCE_PERMANENT)
			return persistence;
		if (persistence != RELPERSISTENCE_TEMP)
			longest = persistence;
	}
	return longest;
}

static void
note_change(char persistence)
{
	if (persistence == RELPERSISTENCE_TEMP)
		return;
	transaction.beyond_temporary = true;
	transaction.changes_rows = persistence == RELPERSISTENCE_PERMANENT;
}

/* True if a finished statement has a foreign table as a target, or has routed a row to a foreign partition. */
static bool
has_foreign_target(const QueryDesc *query)
{
	int			position = -1;
	Index		target;
	ListCell   *cell;

	while ((target = next_target(query->plannedstmt, &position)) != 0)
		if (rt_fetch(target, query->plannedstmt->rtable)->relkind == RELKIND_FOREIGN_TABLE)
			return true;
	foreach(cell, query->estate->es_tuple_routing_result_relations)
		if (((const ResultRelInfo *) lfirst(cell))->ri_FdwRoutine != NULL)
			return true;
	return false;
}

/* Registers check_before_remote_commit() after the first write to a foreign table. By then, the wrapper has registered its own. */
static void
executor_end(QueryDesc *query)
{
	static bool is_registered = false;

	if (changes_rows(query) && !is_registered && !(query->estate->es_top_eflags & EXEC_FLAG_EXPLAIN_ONLY) &&
		has_foreign_target(query))
	{
		RegisterXactCallback(check_before_remote_commit, &is_registered);
		is_registered = true;
	}
	(previous_executor_end ? previous_executor_end : standard_ExecutorEnd) (query);
}

static void
executor_start(QueryDesc *query, int eflags)
{
	const PlannedStmt *statement = query->plannedstmt;
	FenceState	state = check_statement();
	bool		writes = changes_rows(query) && !(eflags & EXEC_FLAG_EXPLAIN_ONLY);
	bool		is_fenced_write = state != FENCE_CLEAR && writes && persistence_of_targets(statement, NULL) != RELPERSISTENCE_TEMP;
	bool		needs_writable = is_fenced_write || (!changes_rows(query) && statement->rowMarks != NIL);

	pg_replica_note_relations(statement->rtable);
	state = admit_statement(admit_read(state, needs_writable), needs_writable);
	if (state != FENCE_CLEAR)
	{
		if (is_fenced_write)
			refuse(state, operation_name(query->operation));
		/* Read-only mode blocks row locks, nextval() and writes inside functions. */
		become_read_only();
	}
	FAULT_POINT("statement_checked");
	if (previous_executor_start)
		previous_executor_start(query, eflags);
	else
		standard_ExecutorStart(query, eflags);
	if (writes && !transaction.changes_rows)
		note_change(persistence_of_targets(statement, query->estate));
}

bool
pg_replica_changes_rows(void)
{
	return transaction.changes_rows;
}

/*
 * Called before a built-in function that writes (fence_functions.c). `checks_read_only` means that the function itself refuses
 * to write in a read-only transaction.
 */
void
pg_replica_check_function(const char *name, bool checks_read_only)
{
	FenceState	state = admit_statement(check_statement(), true);

	if (state == FENCE_CLEAR)
		transaction.has_effect = true;
	else if (checks_read_only)
		become_read_only();
	else if (!pg_replica_is_marker_session())
		refuse(state, name);
}

/* COMMIT or ROLLBACK, AND CHAIN */
static bool
is_chained(const Node *statement)
{
	return IsA(statement, TransactionStmt) && ((const TransactionStmt *) statement)->chain;
}

/* Statements that PostgreSQL runs in a read-only transaction although they write. */
static bool
writes_though_read_only(const Node *statement)
{
	return pg_replica_finishes_prepared(statement) || IsA(statement, NotifyStmt) || IsA(statement, VacuumStmt) ||
		IsA(statement, ReindexStmt) || is_cluster_or_repack(statement);
}

/* Those of the above whose work can become final unseen by check_commit(). process_utility() checks the lease after them. */
static bool
needs_lease_recheck(const Node *statement)
{
	return pg_replica_finishes_prepared(statement) || IsA(statement, VacuumStmt);
}

/*
 * Can this statement itself change anything but temporary tables? Nested statements are checked separately. This
 * matters only for unlogged tables, because every other change shows in the WAL.
 */
static bool
goes_beyond_temporary(const Node *statement)
{
	switch (nodeTag(statement))
	{
		case T_TransactionStmt:
		case T_VariableSetStmt:
		case T_VariableShowStmt:
		case T_PrepareStmt:
		case T_ExecuteStmt:
		case T_DeallocateStmt:
		case T_DeclareCursorStmt:
		case T_FetchStmt:
		case T_ClosePortalStmt:
		case T_ExplainStmt:
		case T_ConstraintsSetStmt:
		case T_CallStmt:
		case T_DoStmt:
#if PG_VERSION_NUM >= 190000
		case T_WaitStmt:
#endif
			return false;
		case T_CopyStmt:
			{
				const CopyStmt *copy = (const CopyStmt *) statement;

				return copy->is_from && !is_temporary(RangeVarGetRelid(copy->relation, NoLock, true));
			}
		default:
			return true;
	}
}

/* False for the statements that also run on a fenced server, and so have no reason to wait. */
static bool
needs_lease(const Node *statement)
{
	switch (nodeTag(statement))
	{
		case T_AlterSystemStmt:
		case T_CheckPointStmt:
		case T_DiscardStmt:
		case T_ListenStmt:
		case T_LoadStmt:
		case T_UnlistenStmt:
			return false;
		case T_LockStmt:
			return ((const LockStmt *) statement)->mode > RowExclusiveLock;
		default:
			return writes_though_read_only(statement) || goes_beyond_temporary(statement);
	}
}

/*
 * True for the statements that create or remove directories, or slots on a publisher, if they run outside a transaction block.
 * A rollback at their commit would leave that work in place, so a stall holds them before they begin.
 */
static bool
outlasts_rollback(const Node *statement)
{
	switch (nodeTag(statement))
	{
		case T_CreatedbStmt:
		case T_AlterDatabaseStmt:
		case T_DropdbStmt:
		case T_CreateTableSpaceStmt:
		case T_DropTableSpaceStmt:
		case T_CreateSubscriptionStmt:
		case T_AlterSubscriptionStmt:
		case T_DropSubscriptionStmt:
			return true;
		default:
			return false;
	}
}

static void
check_utility(const Node *statement)
{
	FenceState	state;

	transaction.is_repair = false;
	/* A chained transaction inherits the mode that the client chose, not the one that the fence imposed. */
	if (is_chained(statement) && transaction.became_read_only)
		XactReadOnly = false;
	/* Check nothing in an aborted transaction. Catalogs cannot be read there, and COMMIT and ROLLBACK must work. */
	if (IsAbortedTransactionBlockState())
		return;
	pg_replica_guard_marker(statement);
	/* These deliver an application's data without the executor. */
	if (IsA(statement, ListenStmt) || (IsA(statement, CopyStmt) && ((const CopyStmt *) statement)->relation != NULL))
		pg_replica_end_monitoring();
	state = check_statement();
	/* This covers the remote writes that no statement shows, such as those of a remote view that is only read. */
	if (IsA(statement, TransactionStmt) && ((const TransactionStmt *) statement)->kind == TRANS_STMT_COMMIT &&
		(state != FENCE_CLEAR || pg_replica_is_stalled()))
		precede_remote_commits();
	/* Let a transaction begin and end without the check for reads, because those statements read nothing. */
	if (!IsA(statement, TransactionStmt) || pg_replica_finishes_prepared(statement))
		state = admit_read(state, state != FENCE_CLEAR && needs_lease(statement));
	state = admit_statement(state, state != FENCE_CLEAR && needs_lease(statement));
	if (state == FENCE_CLEAR)
	{
		if (IsA(statement, CreateTableSpaceStmt))
			check_tablespace((const CreateTableSpaceStmt *) statement);
		if (IsA(statement, NotifyStmt))
			transaction.has_effect = true;
	}
	else if (state == FENCE_NOT_OPEN && pg_replica_permits_repair(statement))
		transaction.is_repair = true;
	else if (writes_though_read_only(statement))
		refuse(state, CreateCommandName((Node *) statement));
	else if (!IsA(statement, TransactionStmt))
		become_read_only();
	if (!transaction.beyond_temporary && goes_beyond_temporary(statement))
		transaction.beyond_temporary = true;
}

/*
 * The last check: may the client be told of work that is already final? That needs a valid lease, under the token with which
 * the commit began. The token matters to a process that sleeps while the lease ends and is opened again under a new token: it
 * would otherwise never notice the gap. Another extension's worker is exempt from the token check, because it is meant to
 * wait for that opening. So are autovacuum and the marker session, which have no user to answer.
 *
 * For example, a backend writes its commit record, and the machine is paused until another node has been promoted. The
 * backend then finds the lease expired, and its client is disconnected instead of being told of a commit that the new
 * primary lacks.
 * Enforces invariant reply-needs-lease.
 */
static bool
may_acknowledge(FenceState state, uint64 token_version, bool statement_is_done)
{
	if (state != FENCE_CLEAR && pg_replica_await_lease_to_reply(state, statement_is_done) != FENCE_CLEAR)
		return false;
	return pg_replica_token_version() == token_version || pg_replica_is_foreign_worker() || transaction.is_housekeeping ||
		RecoveryInProgress();
}

/* Checks the lease after a statement that finished its work under another transaction's XID, or without one. */
static void
recheck_lease(bool is_repair, uint64 token_version, bool statement_is_done)
{
	FAULT_POINT("after_commit");
	if (is_repair ? pg_replica_fence_state(true) != FENCE_CLEAR
		: !may_acknowledge(pg_replica_session_fence_state(), token_version, statement_is_done))
		pg_replica_suppress_acknowledgement(LEASE_ENDED);
	FAULT_POINT("before_answer");
}

static void
process_utility(UTILITY_PARAMETERS)
{
	/* Inspect the statement first, because the standard function may free the tree of a transaction statement. */
	bool		needs_recheck = needs_lease_recheck(statement->utilityStmt);
	bool		finishes_prepared = pg_replica_finishes_prepared(statement->utilityStmt);
	bool		copies_in = IsA(statement->utilityStmt, CopyStmt) && ((const CopyStmt *) statement->utilityStmt)->is_from;
	bool		imports_snapshot = pg_replica_imports_snapshot(statement->utilityStmt);
	bool		is_repair;
	uint64		token_version;

	if (outlasts_rollback(statement->utilityStmt) && !IsInTransactionBlock(context == PROCESS_UTILITY_TOPLEVEL))
	{
		hold_transaction(true);
		pg_replica_spare_statement();
	}
	check_utility(statement->utilityStmt);
	/* Save these now, because VACUUM commits internally, which resets the transaction's facts. */
	is_repair = transaction.is_repair;
	token_version = pg_replica_token_version();
	FAULT_POINT("statement_checked");
	(previous_process_utility ? previous_process_utility : standard_ProcessUtility) (UTILITY_ARGUMENTS);
	if (imports_snapshot)
		pg_replica_check_imported_snapshot();
	/* No hook shows whether COPY has sent rows to a foreign server. */
	if (copies_in)
		precede_remote_commits();
	/* Record the end of a prepared transaction here, because no transaction callback sees its commit. */
	if (finishes_prepared)
		pg_replica_note_commit(XactLastRecEnd);
	if (needs_recheck)
		recheck_lease(is_repair, token_version, finishes_prepared);
}

/* ---- commit ---- */

/*
 * Makes the client see a closed connection instead of success. The commit record is already written, so nothing here
 * may throw. The backend exits at its next interrupt check, before flushing any output.
 */
void
pg_replica_suppress_acknowledgement(const char *reason)
{
	whereToSendOutput = DestNone;
	if (MyProcPort != NULL && MyProcPort->sock != PGINVALID_SOCKET)
		(void) shutdown(MyProcPort->sock, SHUT_RDWR);
	ProcDiePending = true;
	InterruptPending = true;
	SetLatch(MyLatch);
	ereport(LOG,
			(errmsg("pg_replica: %s; disconnecting the client without a reply", reason)));
}

/*
 * True if the transaction changed only temporary tables, and so may commit without a lease. It must have written no
 * WAL, and PostgreSQL then commits it asynchronously, without standbys. A page image written by a read counts as WAL
 * here, so such a commit is refused.
 */
static bool
changed_only_temporary(void)
{
	return (MyXactFlags & XACT_FLAGS_ACCESSEDTEMPNAMESPACE) != 0 && XactLastRecEnd == InvalidXLogRecPtr &&
		!transaction.beyond_temporary && !transaction.has_effect;
}

/*
 * True if this apply worker has just finished a prepared transaction. It does that without a statement, inside a
 * transaction that has no XID of its own.
 */
static bool
has_finished_prepared(void)
{
	return IsLogicalWorker() && !TransactionIdIsValid(GetTopTransactionIdIfAny()) &&
		XactLastRecEnd != InvalidXLogRecPtr;
}

static void
check_commit(const char *what)
{
	FenceState	state;

	transaction.must_be_acknowledged = false;
	transaction.token_version = pg_replica_token_version();
	transaction.had_id = TransactionIdIsValid(GetTopTransactionIdIfAny());
	if ((!transaction.had_id && !transaction.has_effect && !has_finished_prepared()) ||
		changed_only_temporary())
		return;
	FAULT_POINT("before_check");
	state = pg_replica_fence_state(false);
	if (state == FENCE_NOT_OPEN && pg_replica_is_marker_session())
	{
		transaction.is_marker = true;
		state = pg_replica_fence_state(true);
	}
	/* A prepared transaction that a worker finished cannot be undone; only its confirmation can be withheld. */
	if (state != FENCE_CLEAR && !has_finished_prepared())
	{
		state = pg_replica_await_lease(state);
		if (state != FENCE_CLEAR)
			refuse(state, what);
		pg_replica_restart_commit_clock();
	}
	transaction.must_be_acknowledged = true;
	transaction.is_housekeeping = pg_replica_is_housekeeping();
}

/* The last check before the commit record. check_before_remote_commit() may have made an earlier one. */
static void
check_before_record(const char *what)
{
	check_commit(what);
	if (transaction.must_be_acknowledged)
		FAULT_POINT("after_check");
}

/*
 * True if the transaction first wrote after the pre-commit check. The commit callback of a library that was loaded before ours
 * runs after ours, and may write. PostgreSQL also truncates or drops temporary tables at that point, which counts only if the
 * transaction may have changed other tables too.
 */
static bool
has_written_since(void)
{
	return !transaction.had_id && TransactionIdIsValid(GetTopTransactionIdIfAny()) &&
		(transaction.beyond_temporary || (MyXactFlags & XACT_FLAGS_ACCESSEDTEMPNAMESPACE) == 0);
}

/*
 * Records where a commit ends before any client learns of it, even if it is not flushed. PostgreSQL does not keep the end of
 * a PREPARE record, but a standby that is past its start has all of it.
 */
static void
note_commit(XactEvent event)
{
	if (transaction.is_housekeeping)
		return;
	if (event == XACT_EVENT_PREPARE)
		pg_replica_note_commit(ProcLastRecPtr + 1);
	else if (TransactionIdIsValid(GetTopTransactionIdIfAny()) || IsLogicalWorker())
		pg_replica_note_commit(XactLastCommitEnd);
}

/* Decides whether a commit may be acknowledged. The commit is already final, and confirmed by any required standbys. */
static void
check_acknowledgement(XactEvent event)
{
	if (!transaction.must_be_acknowledged && !has_written_since())
		return;
	note_commit(event);
	FAULT_POINT("after_commit");
	/*
	 * The statement counts as done only outside a portal. A procedure, or a utility statement that commits internally,
	 * still has work that can be canceled.
	 */
	if (!may_acknowledge(pg_replica_fence_state(transaction.is_marker), transaction.token_version, ActivePortal == NULL))
		pg_replica_suppress_acknowledgement(LEASE_ENDED);
	FAULT_POINT("before_answer");
}

void
pg_replica_fence_event(XactEvent event)
{
	switch (event)
	{
		case XACT_EVENT_PRE_COMMIT:
			check_before_record("COMMIT");
			if (transaction.had_id)
				pg_replica_before_commit(transaction.is_housekeeping);
			return;

		case XACT_EVENT_PRE_PREPARE:
			check_before_record("PREPARE TRANSACTION");
			return;

		case XACT_EVENT_PARALLEL_PRE_COMMIT:
			/*
			 * Check in the parallel worker, because the leader does not know what a function wrote here without an XID.
			 */
			if (transaction.has_effect)
				check_before_record("a parallel query");
			return;

		case XACT_EVENT_COMMIT:
		case XACT_EVENT_PREPARE:
			check_acknowledgement(event);
			break;

		default:
			break;
	}
	memset(&transaction, 0, sizeof(transaction));
}

/* Call this after the other modules have installed their hooks, because the last hook installed is the outermost. */
void
pg_replica_install_statement_fence(TablespaceCheck check)
{
	check_tablespace = check;
	TYPED_SETTING(bool, pg_replica_find_setting("transaction_read_only"))->assign_hook = note_chosen_mode;
	previous_executor_start = ExecutorStart_hook;
	ExecutorStart_hook = executor_start;
	previous_executor_end = ExecutorEnd_hook;
	ExecutorEnd_hook = executor_end;
	previous_process_utility = ProcessUtility_hook;
	ProcessUtility_hook = process_utility;
}
