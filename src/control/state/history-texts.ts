/**
 * Before peer protocol 5, log entries carry a `HistoryFact` only in their text. This file writes those sentences, and adds the
 * fact to an entry that lacks it. Older members write and read the same words, so the words must not change.
 *
 * No other file may decide on the text of a history entry.
 */
import type { Lsn } from "../values/lsn.js";
import type { Token } from "../values/token.js";
import { isUnable, type Unable } from "../values/unable.js";
import type { ControlState, HistoryEntry, HistoryFact } from "./control-state.js";
import type { Origin } from "./standby.js";

const drainTimedOut = "drain timed out";

/** The cause of a canceled switchover or restart. */
export function describeDrainTimeout(timeoutMs: number, blockers: string): string {
  return `the ${drainTimedOut} after ${timeoutMs / 1000} s waiting for ${blockers}`;
}

export const canceledByOperator = "The switchover was canceled by an operator.";

/** The notice of a restart whose drain failed. */
export function describeCanceledRestart(node: string, at: string, cause: string): string {
  return `The restart of node "${node}" was canceled at ${at}: ${cause}.`;
}

const upstreamCommits = "commits that the upstream made after";

/** Ends the entry of a standby cluster's forced promotion. */
export function describeUpstreamLoss(endLsn: Lsn, lostBytes: number | null): string {
  return `any ${upstreamCommits} ${endLsn} are lost${lostBytes ? ` (at least ${lostBytes} bytes of WAL)` : ""}`;
}

export interface KeptWal {
  readonly path: string;
  readonly isComplete: boolean;
}

/** Completes a notice that begins with the node's name. */
export function describeKeptWal(fromLsn: Lsn, kept: KeptWal | Unable): string {
  if (isUnable(kept)) return `could not keep its WAL past ${fromLsn} because of this error: ${kept.why}`;
  return `keeps ${kept.isComplete ? "" : "part of "}its WAL past ${fromLsn} in "${kept.path}"`;
}

const gapAdvice = "; if the archive has a gap there, take a new base backup";

/** Completes a notice that begins with the node's name, about WAL that a restore may be unable to pass. */
export function describeArchiveGap(what: string): string {
  return what + gapAdvice;
}

const damagedCopy = ", so the archived copy of that WAL may be damaged too";

/** A `what` for `describeArchiveGap`. */
export function describeDamagedWal(lsn: Lsn): string {
  return `keeps receiving damaged WAL after ${lsn} and needs a re-clone${damagedCopy}`;
}

/** Completes an entry of a log, a snapshot or a view. Enforces invariant same-state-everywhere. */
export function withFact(entry: HistoryEntry): HistoryEntry {
  const fact = entry.fact ?? factIn(entry);
  return fact === undefined ? entry : { ...entry, fact };
}

/**
 * Older members must be able to read a snapshot. They know no fact before protocol 5, and "canceledByOperator" in no
 * protocol. Those facts have come from `withFact`, so none is lost.
 */
export function forOlderMembers(state: ControlState): ControlState {
  const isStored = ({ kind }: HistoryFact) => (state.protocol ?? 1) >= 5 && kind !== "canceledByOperator";
  const history = state.history.map(({ fact, ...entry }) => (fact && isStored(fact) ? { ...entry, fact } : entry));
  return { ...state, history };
}

function factIn({ kind, text }: HistoryEntry): HistoryFact | undefined {
  if (kind === "cancelHandover" && text.includes(drainTimedOut)) return { kind: "drainTimeout" };
  if (kind === "cancelHandover" && text === canceledByOperator) return { kind: "canceledByOperator" };
  if (kind === "promoteCluster" && text.includes(upstreamCommits)) return { kind: "upstreamLoss" };
  if (kind !== "notice") return undefined;
  const [, restarted] = /^The restart of node "([^"]+)" was canceled/.exec(text) ?? [];
  if (restarted !== undefined) return { kind: "canceledRestart", node: restarted };
  if (text.endsWith(`${gapAdvice}.`)) {
    const problem = text.slice(0, text.lastIndexOf(gapAdvice));
    const damagedAfter = problem.endsWith(damagedCopy) && / after ([0-9A-F]{1,8}\/[0-9A-F]{1,8})/.exec(problem)?.[1];
    return { kind: "archiveGap", problem, ...(damagedAfter && { damagedAfter }) };
  }
  const [, node, fromLsn] = /^Node (\S+) .*?its WAL past ([0-9A-F]{1,8}\/[0-9A-F]{1,8}) /.exec(text) ?? [];
  return node === undefined || fromLsn === undefined ? undefined : { kind: "keptWal", node, fromLsn };
}

/** The entries that give a standby cluster a new token. */
const standbyTokenEntries: ReadonlySet<string> = new Set(["demoteCluster", "setUpstream", "standbyLeader"]);

/**
 * The last token of the standby cluster. Before protocol 5 only the history has it, and may drop it at any time, so it cannot
 * be added to the state: a member that starts from a snapshot would disagree. The promotion's own token is the safe substitute.
 */
export function lastStandbyToken({ from, token }: Origin, history: readonly HistoryEntry[]): Token {
  const isSource = ({ kind, index }: HistoryEntry) => index < token.index && standbyTokenEntries.has(kind);
  return from ?? history.findLast(isSource)?.token ?? token;
}
