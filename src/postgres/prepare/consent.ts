/**
 * The rule for deleting what may be a user's only copy (docs/internals/deletions.md): the loss is named first, and
 * someone has agreed to it. The absence of a directory, or of a file in it, is not consent to delete anything else.
 */
import { existsSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { divergedWalDirectory } from "../../control/failover/lineage/loss.js";
import type { RejoinIntent } from "../../lifecycle/order.js";
import type { Layout } from "../../lifecycle/record.js";
import { formerMembersName } from "../../storage/removal.js";
import { formerStateName } from "../../storage/secrets.js";
import { isSegmentName } from "../formats/wal-chain.js";
import { PrepareError } from "./errors.js";
import { dataDirectoriesOf } from "./spaces.js";

/**
 * `RejoinIntent.why` of the only re-clone that neither an operator nor the node's agent has requested.
 * These words are stored in the order, and no other field has this fact, so they must not change.
 */
export const emptiedReason = "the data directory was emptied";

const namesIn = (directory: string): string[] => (existsSync(directory) ? readdirSync(directory) : []);

/**
 * Names what a re-clone into an emptied data directory would delete. The directory may only have been moved aside, and
 * still need that WAL and those tablespaces.
 */
export function lostByReclone(pgdata: string, layout: Layout): string[] {
  const wal = layout.walDirectory ?? join(pgdata, "pg_wal");
  const spaces = dataDirectoriesOf(layout).filter((directory) => namesIn(directory).length > 0);
  return [
    ...(namesIn(wal).some(isSegmentName) ? [`the WAL in "${wal}"`] : []),
    ...spaces.map((directory) => `the tables in "${directory}"`),
  ];
}

/** Refuses to refill an emptied directory if a database has been put back since the request. @throws PrepareError */
export function refuseReturnedData(pgdata: string, { why }: RejoinIntent): void {
  if (why !== emptiedReason || !existsSync(join(pgdata, "PG_VERSION"))) return;
  const message = `"${pgdata}" was empty when a re-clone was requested, but now holds a database: move it aside, and start the node again`;
  throw new PrepareError("PREPARE_WOULD_DELETE", message);
}

const dataInState: Readonly<Record<string, string>> = {
  staging: "the database of an unfinished rejoin",
  "pgsql_tmp.retired": "the database from before a restore or upgrade",
  [divergedWalDirectory]: "the WAL of commits that a failover discarded",
  "pgsql_tmp.unarchived": "the unarchived WAL",
  [formerStateName]: "the state from before force-quorum",
  [formerMembersName]: "the state from before a removal",
};

/** Returns the entries of a state directory that hold data. */
export function keptInState(stateDir: string): string[] {
  return Object.keys(dataInState).filter((name) => namesIn(join(stateDir, name)).length > 0);
}

/** Names the data that would be deleted with a state directory. */
export function lostWithState(stateDir: string): string[] {
  return keptInState(stateDir).map((name) => `${dataInState[name]} in "${join(stateDir, name)}"`);
}
