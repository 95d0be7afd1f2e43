/** What the cluster says about a node whose server is down. A vote-only agent finds that out, and returns it to `prepare`. */

import { majorityOf } from "../control/state/queries.js";
import type { Lsn } from "../control/values/lsn.js";
import type { NodeId } from "../raft/types.js";
import { type Lifecycle, without } from "./record.js";

export type Verdict =
  /** The server may start in recovery. */
  | { readonly kind: "standby" }
  /** The restart permit has been claimed for the data that ends at this shutdown checkpoint. */
  | { readonly kind: "primary"; readonly shutdownLsn: Lsn }
  /** The server must not start. */
  | { readonly kind: "hold"; readonly hold: string }
  /** The agent has recorded an order to rejoin. */
  | { readonly kind: "rejoin" };

/** What `prepare` asks of a vote-only agent. */
export type Question =
  /** Only vote, until `prepare` ends the agent. */
  | { readonly duty: "rejoin" }
  /** When may the held server start? */
  | { readonly duty: "hold" }
  /** May the server start as the primary from this shutdown checkpoint? */
  | { readonly duty: "start"; readonly shutdownLsn: Lsn }
  /** May a start that has failed be tried again? */
  | { readonly duty: "start"; readonly hasBackups: boolean; readonly failedStarts: number };

/** Only the answer of a blocked agent lifts a hold. */
export function withVerdict(record: Lifecycle, duty: Question["duty"], verdict: Verdict): Lifecycle {
  if (verdict.kind === "hold") return { ...record, hold: verdict.hold };
  return duty === "hold" && verdict.kind !== "rejoin" ? without(record, "hold") : record;
}

/** What a vote-only agent knows after a failed start. */
export interface Hearing {
  /** The reason for a hold, if the cluster is stopped or this node's data is outdated. */
  readonly hold: string | null;
  readonly isRejoinOrdered: boolean;
  readonly isRecloneAsked: boolean;
  /** The other nodes have no majority without this one. */
  readonly isMissed: boolean;
  readonly hasPrimary: boolean;
  readonly hasLeader: boolean;
  /** This agent's log is current, or it has waited a lease for that. */
  readonly isInformed: boolean;
  /** The other voters. A silent one has neither been heard nor found unreachable. */
  readonly peers: ReadonlyMap<NodeId, "heard" | "silent" | "unreachable">;
}

/** A passing fault is over by then, and the last parameters that worked have been tried. */
const startsBeforeRepair = 3;

/** Returns null while the cluster needs this agent more than another attempt to start its server. */
export function judgeFailedStart(
  { hasBackups, failedStarts }: Extract<Question, { hasBackups: boolean }>,
  hearing: Hearing,
): Verdict | null {
  if (hearing.hold !== null) return { kind: "hold", hold: hearing.hold };
  if (hearing.isRejoinOrdered) return { kind: "rejoin" };
  if (hearing.isMissed || hearing.isRecloneAsked || mayLearnMore(hearing)) return null;
  // A restore needs this node's vote if no server starts.
  if (hasBackups && !hearing.hasPrimary) return null;
  // A server that keeps failing may need `reinit`, which only this agent can accept.
  return failedStarts >= startsBeforeRepair && hearing.hasLeader ? null : { kind: "standby" };
}

/** A silent peer, or the leader that a majority is about to elect, may yet tell of a restore or upgrade. */
function mayLearnMore({ isInformed, peers }: Hearing): boolean {
  const states = [...peers.values()];
  const heard = states.filter((state) => state === "heard").length;
  return !isInformed && (states.includes("silent") || heard + 1 >= majorityOf(states.length + 1));
}
