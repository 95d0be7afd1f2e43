/** Keeps the node's diverged WAL before a rejoin changes anything. Only a former primary's agent has done that already. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { describeError } from "../../control/errors.js";
import { unkeptWalAdvice } from "../../control/failover/lineage/loss.js";
import { describeKeptWal } from "../../control/state/history-texts.js";
import { formatLsn } from "../../control/values/lsn.js";
import type { RejoinIntent } from "../../lifecycle/order.js";
import { isFullDisk } from "../../storage/errors.js";
import { timelineOf } from "../formats/wal-chain.js";
import { DivergedWal, writtenSegments } from "../wal/diverged-wal.js";
import { readHistory, withoutUnreached } from "../wal/timeline-history.js";
import { releaseLeftovers } from "./archive.js";
import { findDivergence, type Lineage } from "./divergence.js";
import { PrepareError } from "./errors.js";
import type { Rejoin } from "./rejoin.js";
import { readSourceLineage, readSourceWal, type Source } from "./source.js";
import type { PrepareOptions } from "./types.js";

/**
 * Does not read pg_control, which may be the reason for the rejoin.
 * @throws PrepareError to postpone an automatic rejoin that would destroy the only copy of acknowledged commits
 */
export async function keepDivergedWal(rejoin: Rejoin, intent: RejoinIntent, source: Source): Promise<void> {
  const data = [rejoin.pgdata, rejoin.staging].find((directory) => existsSync(join(directory, "pg_wal")));
  // The operator has chosen to discard what a restore leaves behind, and the archive has it.
  if (!rejoin.isIntact() || data === undefined || intent.hold !== undefined) return;
  const mayExpire = intent.walMayExpire === true;
  try {
    const directory = join(data, "pg_wal");
    const timeline = (await writtenSegments(directory)).reduce((last, { name }) => Math.max(last, timelineOf(name)), 1);
    const own = { timeline, history: withoutUnreached(readHistory(data, timeline)) };
    const divergence = findDivergence(own, await lineageOf(source), intent.sharedTimeline ?? timeline);
    if (divergence === null) return;
    const fromLsn = formatLsn(divergence);
    const kept = await new DivergedWal(rejoin.stateDir).keep(directory, {
      token: intent.token,
      timeline,
      fromLsn,
      mayExpire,
    });
    if (kept !== null) rejoin.info(`this node ${describeKeptWal(fromLsn, kept)}`);
  } catch (error) {
    const failure = `could not keep the WAL that this rejoin discards: ${describeError(error)}`;
    if (mayExpire || intent.isRequested) return rejoin.options.log("warning", failure);
    if (error instanceof PrepareError) throw error;
    const message = `${failure}. ${unkeptWalAdvice(intent.node ?? "NODE")}`;
    throw new PrepareError("PREPARE_SOURCE_NOT_READY", message, { cause: error });
  }
}

/** A rewind reads the history with SQL. A re-clone must do without, because its source may be a standby or lack the grants. */
function lineageOf(source: Source): Promise<Lineage> {
  return readSourceWal(source)
    .then(({ history }) => ({ timeline: source.timeline, history }))
    .catch(() => readSourceLineage(source))
    .catch((cause: unknown) => {
      const message = `could not read the timeline history of ${source.node}: ${describeError(cause)}`;
      throw new PrepareError("PREPARE_SOURCE_NOT_READY", message, { cause });
    });
}

type Place = Pick<PrepareOptions, "pgdata" | "log"> & { readonly stateDir: string };

/** The agent does this only while the server runs, which a full disk may prevent. */
export function pruneDivergedWal({ stateDir, log }: Place): Promise<void> {
  return logRemoval(new DivergedWal(stateDir).prune(), "because it is too old or the volume is nearly full", log);
}

/** Gives the space back if the rejoin failed for lack of it, so that the next attempt can succeed. */
export async function releaseKeptWal(cause: unknown, { pgdata, stateDir, log }: Place): Promise<void> {
  if (!isFullDisk(cause) && !/No space left|quota exceeded/i.test(describeError(cause))) return;
  releaseLeftovers({ pgdata, stateDir, log });
  await logRemoval(new DivergedWal(stateDir).makeRoomOn(pgdata), "to make room for the rejoin", log);
}

function logRemoval(removal: Promise<string[]>, why: string, log: Place["log"]): Promise<void> {
  return removal.then(
    (paths) => {
      for (const path of paths) log("warning", `removed the diverged WAL in "${path}" ${why}`);
    },
    (error: unknown) => log("warning", `could not remove diverged WAL: ${describeError(error)}`),
  );
}
