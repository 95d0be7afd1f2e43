/** Recognizes failures of the promotion marker that an operator has to repair on the lease holder. */
import { ServerError } from "../../postgres/errors.js";

/** By SQLSTATE. Transaction ID limits and prepared transactions are replicated, so another node would fail in the same way. */
const reasons: ReadonlyMap<string, string> = new Map([
  [
    "54000",
    "PostgreSQL has stopped assigning transaction IDs to prevent wraparound. Connect to that node as a superuser, " +
      "finish old prepared transactions (see pg_prepared_xacts) with COMMIT PREPARED or ROLLBACK PREPARED, " +
      "drop stale replication slots, and run VACUUM in each database. The node then opens automatically.",
  ],
  [
    "55P03",
    "a lock on a system catalog blocks the promotion. Connect to that node as a superuser and find the holder " +
      "in pg_locks and pg_prepared_xacts. Finish a prepared transaction with COMMIT PREPARED or ROLLBACK PREPARED, " +
      "or terminate the session. The node then opens automatically.",
  ],
]);

/** Returns the cause and the remedy, or null if promoting another node might help. */
export function whyMarkerIsBlocked(error: unknown): string | null {
  return error instanceof ServerError ? (reasons.get(error.sqlState ?? "") ?? null) : null;
}
