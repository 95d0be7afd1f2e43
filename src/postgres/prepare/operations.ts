/** Carries out the steps of a rejoin (`src/lifecycle/repair.ts`) on the data directory. */

import { existsSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { isUnable } from "../../control/values/unable.js";
import type { RejoinIntent } from "../../lifecycle/order.js";
import type { RepairOperations, Setback } from "../../lifecycle/repair.js";
import { makeDirectory, moveOut } from "../directory/entries.js";
import { timelineOf } from "../formats/wal-chain.js";
import { removeLaterHistories } from "../wal/chosen-timeline.js";
import { PrepareError } from "./errors.js";
import { keepDivergedWal } from "./keep-wal.js";
import { reclone } from "./reclone.js";
import { recoverInPlace } from "./recover.js";
import type { Rejoin } from "./rejoin.js";
import { rewind } from "./rewind.js";
import { hasRewindRecord, removeRejoinFiles } from "./state.js";

export function operationsOf(rejoin: Rejoin): RepairOperations {
  // Only `move-in` runs without an order.
  const intent = rejoin.record.order as RejoinIntent;
  return {
    data: {
      get standbyTimeline() {
        return standbyTimeline(rejoin);
      },
      get hasRewindResult() {
        return existsSync(rejoin.shadow.path);
      },
      get canRepeatRewind() {
        return hasRewindRecord(rejoin.stateDir);
      },
    },
    recover: () =>
      withSource(async () => {
        rejoin.removeScratch();
        // Change nothing until there is a server to rejoin from. Crash recovery ends with a checkpoint, which removes WAL.
        await keepDivergedWal(rejoin, intent, await rejoin.findSource(intent));
        const why = await recoverInPlace(rejoin, intent);
        return why === null ? null : { kind: "cannot-rewind", why };
      }),
    async moveOut() {
      makeDirectory(rejoin.staging);
      moveOut(rejoin.pgdata, rejoin.staging, (name) => rejoin.step(`move-out:${name}`));
    },
    rewind: () =>
      withSource(async () => {
        rejoin.removeScratch();
        const result = await rewind(rejoin, intent);
        if (isUnable(result)) return { kind: "cannot-rewind", why: result.why };
        rejoin.outcome = { ...result, why: intent.why };
        return result.action;
      }),
    async apply() {
      rejoin.shadow.apply();
      rejoin.step("applied");
    },
    clone: (reason) =>
      withSource(async () => {
        const sourceNode = await reclone(rejoin, intent, reason);
        const why = reason === intent.why ? reason : `${intent.why}; full copy: ${reason}`;
        rejoin.outcome = { action: "rebuilt", why, sourceNode };
        return null;
      }),
    async keep(kept, why) {
      if (kept === "given-up") rejoin.options.log("warning", `postponing the rejoin: ${why}`);
      else if (rejoin.journal === null) {
        rejoin.info("this server was never promoted, so it has not diverged from the primary");
        // The server would follow the history file of a promotion that has written no WAL.
        removeLaterHistories(rejoin.pgdata, intent.unpromotedOn as number);
      }
      if (rejoin.outcome.action !== kept) rejoin.outcome = { action: kept, why, sourceNode: null };
      rejoin.removeScratch();
      rejoin.removeResumable();
    },
    moveIn: async (journal) => rejoin.moveIn(journal),
    cleanUp: async (kept) => removeRejoinFiles(rejoin.stateDir, kept),
  };
}

async function withSource<const T>(work: () => Promise<T | Setback>): Promise<T | Setback> {
  try {
    return await work();
  } catch (error) {
    if (!(error instanceof PrepareError) || error.code !== "PREPARE_SOURCE_NOT_READY") throw error;
    return { kind: "no-source", why: error.message, error };
  }
}

function standbyTimeline(rejoin: Rejoin): number | null {
  const control = rejoin.readControl(rejoin.pgdata);
  if (isUnable(control) || !["shut down in recovery", "in archive recovery"].includes(control.state)) return null;
  const names = readdirSync(join(rejoin.pgdata, "pg_wal")).filter((name) => !name.endsWith(".history"));
  return names.reduce((newest, name) => Math.max(newest, timelineOf(name)), 0);
}
