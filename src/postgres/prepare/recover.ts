/** Brings a stopped server to the clean shutdown that pg_rewind requires, and stages its data. */

import { existsSync, rmSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { lastConfigFile } from "../configuration.js";
import type { ControlFileDetails } from "../control-file.js";
import { replaceFileDurably } from "../durable-file.js";
import { runSingleUserRecovery, ToolError } from "../tools.js";
import { isThere, moveOut } from "./entries.js";
import { PrepareError } from "./errors.js";
import type { Rejoin } from "./rejoin.js";
import { readSourceWal, type Source } from "./source.js";
import { hasRelativeWalLink, surveyLayout, writeLayout } from "./state.js";
import { isInHistory } from "./wal-chain.js";

/** Null when everything is staged; otherwise why a rewind is impossible. */
export async function recoverAndMoveOut(rejoin: Rejoin, source: Source): Promise<string | null> {
  if (isThere(join(rejoin.pgdata, "PG_VERSION"))) {
    if (hasRelativeWalLink(rejoin.pgdata)) return "pg_wal is a relative link";
    rejoin.enter("recover");
    const problem = await recover(rejoin, source);
    if (problem !== null) return problem;
    writeLayout(rejoin.stateDir, surveyLayout(rejoin.pgdata, rejoin.major()));
    rejoin.enter("move-out");
  }
  rejoin.makeDirectory(rejoin.staging);
  moveOut(rejoin.pgdata, rejoin.staging, (name) => rejoin.step(`move-out:${name}`));
  rejoin.enter("ready");
  return null;
}

/**
 * A server that somebody has promoted, and that ended before its first checkpoint. Up to version 15 pg_rewind takes the timeline of
 * the last one for the server's own, and sees no divergence; recovery ends with one on the timeline that it is on.
 */
async function hidesTimeline(_rejoin: Rejoin, control: ControlFileDetails, source: Source): Promise<boolean> {
  const { timeline, minRecoveryPointTimeline: own } = control;
  return own > timeline && !isInHistory((await readSourceWal(source)).history, source.timeline, own);
}

async function recover(rejoin: Rejoin, source: Source): Promise<string | null> {
  const before = rejoin.readControl(rejoin.pgdata);
  if (typeof before === "string") return before;
  const clean = before.state === "shut down" || before.state === "shut down in recovery";
  const isHidden = clean && (await hidesTimeline(rejoin, before, source));
  if (clean && !isHidden && !isThere(join(rejoin.pgdata, "postmaster.pid"))) return null;
  if (before.state === "in archive recovery") {
    // Single-user recovery would write a checkpoint at the end of the received WAL. When that end is before the fork,
    // pg_rewind takes it for a checkpoint that both sides have, and replay would begin where the primary has none.
    return "this standby did not stop cleanly, and crash recovery would write WAL that pg_rewind takes for the primary's";
  }
  // Durable before the server writes: see `Phase.recovered`.
  rejoin.phase = { ...rejoin.phase, recovered: true };
  rejoin.enter("recover");
  rejoin.info(`crash recovery (the server was ${before.state})`);
  // --single refuses standby mode.
  rmSync(join(rejoin.pgdata, "standby.signal"), { force: true });
  rmSync(join(rejoin.pgdata, "recovery.signal"), { force: true });
  const problem = await recoverWhenUnused(rejoin);
  if (problem !== null) return problem;
  const after = rejoin.readControl(rejoin.pgdata);
  if (typeof after === "string") return after;
  return after.state === "shut down" ? null : `after crash recovery the server is "${after.state}"`;
}

async function recoverWhenUnused(rejoin: Rejoin): Promise<string | null> {
  const deadline = performance.now() + (rejoin.options.serverDeadlineMs ?? 10_000);
  for (;;) {
    try {
      await runSingleUserRecovery({ ...rejoin.tool, pgdata: rejoin.pgdata, configFile: configFile(rejoin) });
      return null;
    } catch (error) {
      if (!(error instanceof ToolError) || error.code === "TOOL_NOT_FOUND") throw error;
      const inUse = /lock file|still in use|being used by/.test(error.message);
      if (!inUse) return `crash recovery failed: ${error.message}`;
      if (performance.now() > deadline) {
        const message = `a PostgreSQL server still uses ${rejoin.pgdata}: ${error.message}`;
        throw new PrepareError("PREPARE_SERVER_RUNNING", message, { cause: error });
      }
      await sleep(250);
    }
  }
}

/** Outside PGDATA (Debian): as the server was last started. Without any: an empty one will do for recovery. */
function configFile(rejoin: Rejoin): string | undefined {
  const named = rejoin.options.configFile ?? lastConfigFile(rejoin.pgdata);
  if (named !== undefined || existsSync(join(rejoin.pgdata, "postgresql.conf"))) return named;
  const empty = join(rejoin.stateDir, "recovery.conf.empty");
  replaceFileDurably(empty, "");
  return empty;
}
