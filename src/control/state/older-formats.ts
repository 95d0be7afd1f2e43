/**
 * What the entries and snapshots of peer protocols 1 to 5 leave implicit. Logs keep such entries for ever, and every member must
 * compute the same state from them, so nothing in this file may change.
 */
import type { Token } from "../values/token.js";
import type { ControlState, HistoryEntry, HistoryFact } from "./control-state.js";
import type { Command } from "./entries.js";
import type { Origin } from "./standby.js";

/** The protocol that introduced each kind of entry and each field. Any other is from protocol 1, or from 6 or later. */
const introduced: Readonly<Record<number, string>> = {
  2: `createJoinToken claimJoinToken revokeJoinToken permitRestart claimRestart demoteCluster setUpstream upstreamTimeline
    standbyLeader promoteCluster recordSlots recordArchive configure notice poolerKey bootstrap.upstream promote.adopted promote.set
    promote.interim handover.drain schedule.drain *.member.tags.site *.member.tags.novote *.member.tags.replicatefrom
    *.member.tags.custom`,
  3: `startOperation cancelOperation beginStep completeStep abortOperation stopCluster leaseEnded commitGeneration setRepository
    startBackupJob finishBackupJob failBackupJob recordBackupRange exposeCredentials rotationProgress dismissRotation
    removeMember.keepsCredentials createJoinToken.seal handover.step demoteCluster.successorToken setUpstream.began
    beginSetChange.despiteTags recordSlots.record.isChecked recordSlots.record.slots.logical.snapshotAt configure.document.backup`,
  4: `bootstrap.limitsLagByTime opened.sawParent upstreamTimeline.followed upstreamTimeline.acceptedUnder upstreamTimeline.failover
    startOperation.plan.needsAllStandbys startOperation.plan.overwrites startOperation.plan.steps.securing *.member.tags.delayed`,
  5: "promoteCluster.fact cancelHandover.fact notice.fact",
};

/** Up to protocol 5, an entry that changes the state also raises `protocol` to the one that its own fields need. */
export function withImpliedProtocol(state: ControlState, command: Command): ControlState {
  const uses = (path: string) => has({ [command.type]: command, "*": command }, path.split("."));
  for (let protocol = 5; protocol > (state.protocol ?? 1); protocol--) {
    if (introduced[protocol]?.split(/\s+/).some(uses)) return { ...state, protocol };
  }
  return state;
}

function has(value: unknown, [field, ...deeper]: readonly string[]): boolean {
  if (field === undefined) return value !== undefined;
  if (Array.isArray(value)) return value.some((item) => has(item, [field, ...deeper]));
  return typeof value === "object" && value !== null && has((value as Record<string, unknown>)[field], deeper);
}

/**
 * Adds the fact that an older entry has only in its text. No other code may decide on the text of a history entry.
 * Enforces invariant same-state-everywhere.
 */
export function withFact(entry: HistoryEntry): HistoryEntry {
  const fact = entry.fact ?? factIn(entry);
  return fact === undefined ? entry : { ...entry, fact };
}

/** Leaves out the facts that a snapshot of the cluster's protocol cannot hold. They came from `withFact`, so none is lost. */
export function withStorableFacts(state: ControlState): ControlState {
  const isStored = ({ kind }: HistoryFact) => (state.protocol ?? 1) >= (kind === "canceledByOperator" ? 6 : 5);
  const history = state.history.map(({ fact, ...entry }) => (fact && isStored(fact) ? { ...entry, fact } : entry));
  return { ...state, history };
}

const gapAdvice = "; if the archive has a gap there, take a new base backup";
const damagedCopy = ", so the archived copy of that WAL may be damaged too";

function factIn({ kind, text }: HistoryEntry): HistoryFact | undefined {
  if (kind === "cancelHandover" && text.includes("drain timed out")) return { kind: "drainTimeout" };
  if (kind === "cancelHandover" && text === "The switchover was canceled by an operator.")
    return { kind: "canceledByOperator" };
  if (kind === "promoteCluster" && text.includes("commits that the upstream made after"))
    return { kind: "upstreamLoss" };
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
