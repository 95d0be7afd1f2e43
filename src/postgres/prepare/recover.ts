/** Brings a stopped server to the clean shutdown that pg_rewind requires. */

import { existsSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { isUnable } from "../../control/values/unable.js";
import type { RejoinIntent } from "../../lifecycle/order.js";
import { markDurably, removeFileSync, replaceFileDurably } from "../../storage/durable-file.js";
import { lastConfigFile } from "../config/settings.js";
import { isThere, makeLinksAbsolute } from "../directory/entries.js";
import { surveyLayout } from "../directory/layout.js";
import type { ControlFileDetails } from "../formats/control-file.js";
import { runSingleUserRecovery, ToolError } from "../server/tools.js";
import { filesAhead } from "../wal/pages-ahead.js";
import { PrepareError } from "./errors.js";
import type { Rejoin } from "./rejoin.js";

/** Returns null when the data is ready to be staged, or the reason why it cannot be rewound. */
export async function recoverInPlace(rejoin: Rejoin, intent: RejoinIntent): Promise<string | null> {
  await rejoin.enter("recover");
  const problem = await recover(rejoin, intent);
  if (problem !== null) return problem;
  makeLinksAbsolute(rejoin.pgdata);
  const layout = surveyLayout(rejoin.pgdata, rejoin.major());
  await rejoin.update((record) => ({ ...record, layout }));
  return null;
}

async function recover(rejoin: Rejoin, intent: RejoinIntent): Promise<string | null> {
  const before = rejoin.readControl(rejoin.pgdata);
  if (isUnable(before)) return before.why;
  if (before.state === "shut down in recovery") return null;
  if (before.state === "shut down" && !isThere(join(rejoin.pgdata, "postmaster.pid"))) return null;
  // Until its first checkpoint, a promoted server replays again what it has replayed as a standby. That needs the library
  // (extension/wal/database_copies.c), which single-user mode loads only from PostgreSQL 15 on.
  if (before.state === "in archive recovery" || (rejoin.major() < 15 && before.minRecoveryPoint !== "0/0")) {
    // Single-user recovery of a standby would write a checkpoint at the end of the received WAL. If that is before the
    // divergence, pg_rewind takes it for a common checkpoint. Starting and stopping the server as a standby writes no WAL.
    await rejoin.postponeOnce(
      intent,
      "unclean",
      "this standby did not stop cleanly and must be restarted before a rewind",
    );
    return "this standby did not stop cleanly twice in a row";
  }
  // This must be on disk before the server writes WAL.
  await rejoin.enter("recover", { recovered: true });
  rejoin.info(`crash recovery (the server was ${before.state})`);
  // Single-user mode refuses to run as a standby.
  removeFileSync(join(rejoin.pgdata, "standby.signal"));
  removeFileSync(join(rejoin.pgdata, "recovery.signal"));
  const failure = await runRecovery(rejoin).finally(() => markDurably(join(rejoin.pgdata, "standby.signal")));
  const after = rejoin.readControl(rejoin.pgdata);
  if (isUnable(after)) return after.why;
  // Recovery is complete even if the session that follows it could not start.
  if (after.state === "shut down") return whyFilesAreAhead(rejoin.pgdata, after);
  if (failure === null) return `after crash recovery the server is "${after.state}"`;
  // A re-clone cannot help a server that was killed or that failed before reading its data, usually on its configuration.
  const hasReadData = failure.lastLines.some((line) => /database system (was|shutdown was)|PANIC|WAL redo/.test(line));
  const wasKilled = failure.exit?.signal === "SIGKILL" || failure.exit?.signal === "SIGTERM";
  if (!hasReadData || wasKilled) throw failure;
  return `crash recovery failed: ${failure.message}`;
}

/** pg_rewind would not find a page whose WAL the disk has lost. The checkpoint that ends recovery follows the last record. */
async function whyFilesAreAhead(pgdata: string, control: ControlFileDetails): Promise<string | null> {
  const search = { endLsn: control.checkpointLsn, trustsFileTimes: false };
  for await (const { path } of filesAhead(pgdata, control, search)) return `${path} is newer than this node's WAL`;
  return null;
}

/** Waits for processes of the old server to release the data directory. Returns any other failure. */
async function runRecovery(rejoin: Rejoin): Promise<ToolError | null> {
  const deadline = performance.now() + (rejoin.options.serverDeadlineMs ?? 10_000);
  for (;;) {
    try {
      await runSingleUserRecovery({ ...rejoin.tool, pgdata: rejoin.pgdata, configFile: configFile(rejoin) });
      return null;
    } catch (error) {
      if (!(error instanceof ToolError) || error.code === "TOOL_NOT_FOUND") throw error;
      if (!/lock file|still in use|being used by/.test(error.message)) return error;
      if (performance.now() > deadline) {
        const message = `a PostgreSQL server still uses ${rejoin.pgdata}: ${error.message}`;
        throw new PrepareError("PREPARE_SERVER_RUNNING", message, { cause: error });
      }
      await sleep(250);
    }
  }
}

/** The file that the server was last started with. If none is known, an empty one is enough for recovery. */
function configFile(rejoin: Rejoin): string | undefined {
  const named = rejoin.options.configFile ?? lastConfigFile(rejoin.pgdata);
  if (named !== undefined || existsSync(join(rejoin.pgdata, "postgresql.conf"))) return named;
  const empty = join(rejoin.stateDir, "recovery.conf.empty");
  replaceFileDurably(empty, "");
  return empty;
}
