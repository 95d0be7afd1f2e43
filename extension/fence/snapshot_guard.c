/*
 * snapshot_guard.c
 *		Refuses an imported snapshot that would damage a standby.
 *
 * A snapshot that is taken during recovery lists all running transactions in subxip. Some minor releases omit that list
 * when they export a snapshot whose subtransactions have overflowed. A session that imports it takes the running
 * transactions for aborted, and sets hint bits that say so. Their rows are then missing on this server for good.
 *
 * The test looks at the snapshot instead of the release, so it refuses nothing that is safe.
 */
#include "postgres.h"

#include "nodes/parsenodes.h"
#include "utils/snapmgr.h"

#include "fence/snapshot_guard.h"

bool
pg_replica_imports_snapshot(const Node *statement)
{
	const VariableSetStmt *set = (const VariableSetStmt *) statement;

	return IsA(statement, VariableSetStmt) && set->kind == VAR_SET_MULTI && strcmp(set->name, "TRANSACTION SNAPSHOT") == 0;
}

/* Call this after the import, and before the snapshot has been used. */
void
pg_replica_check_imported_snapshot(void)
{
	Snapshot	snapshot = GetTransactionSnapshot();

	/* An xmin below xmax is a running transaction, so a complete list is not empty. */
	if (snapshot->takenDuringRecovery && snapshot->suboverflowed && snapshot->subxcnt == 0 &&
		!TransactionIdEquals(snapshot->xmin, snapshot->xmax))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("pg_replica: cannot import this snapshot, because it would damage the standby"),
				 errdetail("This release of PostgreSQL exports a standby's snapshots incorrectly while a transaction with many subtransactions is open on the primary."),
				 errhint("Run pg_dump without --jobs, or on the primary. A newer release of PostgreSQL has the fix.")));
}
