/** Decides what `prepare` does next before a start of the server. The command and the simulator carry out the steps. */

import type { Lsn } from "../control/values/lsn.js";
import { isHeld, isRejoinPending, type Lifecycle } from "./record.js";
import type { Verdict } from "./verdict.js";

export type StartStep =
  /** Find the server's programs, and order a re-clone if the data directory was emptied. */
  | "locate"
  /** Repair and read the configuration, which may name another state directory. */
  | "configure"
  /** Ask a blocked agent when the server may start. */
  | "hold"
  /** Carry out any pending rejoin (`repair.ts`), and make the data fit to start. */
  | "repair"
  /** If the last start has failed, ask whether the cluster needs this node's vote more than another attempt. */
  | "vote"
  /** Ask the cluster for the restart permit. */
  | "claim"
  /** Let the server start: as the primary if there is a permit, and otherwise as a standby. */
  | "start";

/** How far one run of `prepare` has come. None of it outlasts the run. */
export interface StartProgress {
  readonly last: StartStep | null;
  /** The shutdown checkpoint from which the cluster has allowed a start as the primary. */
  readonly permit: Lsn | null;
}

export const notBegun: StartProgress = { last: null, permit: null };

/** @param isEmptied true if `locate` has found no data, so that a hold has nothing to protect */
export function nextStep(record: Lifecycle, isEmptied: boolean, { last, permit }: StartProgress): StartStep {
  // During a hold, the data, the settings and the programs may all have changed.
  if (last === null || last === "hold") return "locate";
  const isRepaired = last !== "locate" && last !== "configure";
  // A hold comes before anything that reads the data, which may be half converted or half swapped.
  if (isHeld(record) && (isRepaired || !isEmptied)) return "hold";
  if (!isRepaired) return last === "locate" ? "configure" : "repair";
  // The agents of the last steps accept `reinit`.
  if (isRejoinPending(record)) return "locate";
  if (last === "repair") return "vote";
  return last === "vote" && record.restart !== undefined && permit === null ? "claim" : "start";
}

/** @param record as the step and its verdict have left it */
export function afterStep(
  { permit }: StartProgress,
  step: StartStep,
  verdict: Verdict | null,
  record: Lifecycle,
): StartProgress {
  const granted = verdict?.kind === "primary" ? verdict.shutdownLsn : permit;
  return { last: step, permit: isHeld(record) || isRejoinPending(record) ? null : granted };
}
