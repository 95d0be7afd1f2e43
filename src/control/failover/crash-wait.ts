/**
 * Without the quorum guarantee, commits may exist only on the last primary. While its host is up, an election waits
 * for them. Normally a standby soon has them (`wal-handover.ts`). Otherwise the server recovers as a standby, reports the
 * highest position and is chosen again. After `pg_replica.crash_recovery_timeout` without progress, they are given up.
 * Enforces invariant crash-keeps-commits.
 */
import type { Millis, NodeId } from "../../raft/types.js";
import { assumedSettings } from "../config/agent-config.js";
import { lastAdvanceMs } from "../peers/advance.js";
import type { Gossip } from "../peers/gossip.js";
import type { ControlState } from "../state/control-state.js";
import type { Member } from "../state/member.js";
import { isElectable, memberById, promotionOf } from "../state/queries.js";
import { type Finding, warning } from "../values/findings.js";
import type { Lsn } from "../values/lsn.js";
import { compareLsn } from "../values/lsn.js";
import type { Token } from "../values/token.js";
import { tokensEqual } from "../values/token.js";
import { finalCommitOf, hasEveryCommit } from "./completeness.js";
import type { LeaderInput } from "./decisions.js";
import { holderWaitMs } from "./lease.js";
import { type Candidate, isRejoining, positionOf, type Recruit } from "./positions.js";
import { walOfferOf, whyReplayIsAwaited, whyWalHandoverIsAwaited } from "./wal-handover.js";

export type CrashVerdict =
  | { readonly waits: true; readonly why: string }
  /** `remark` is empty, or tells history why commits on a running host were given up. */
  | { readonly waits: false; readonly remark: string };

const nothingAtRisk: CrashVerdict = { waits: false, remark: "" };

/**
 * The most fetched WAL that the chosen node may still have to replay. A promotion replays it all first and could time
 * out, so with a larger backlog the election waits.
 */
const promotionBacklogBytes = 64 * 1024 * 1024;

/** How long an operator's failover waits for a primary whose own limit is 0, as when its storage has failed: the default limit. */
const requestedWaitMs: Millis = assumedSettings.crashRecoveryTimeoutMs;

/** Decides whether to promote `chosen` now, or to wait for commits that only the last primary may have. */
export function judgeCrash(input: LeaderInput, recruit: Recruit, chosen: Candidate): CrashVerdict {
  const { lastGranted, durability, leaseMs } = input.state;
  if (lastGranted === null || durability.inForce !== null) return nothingAtRisk;
  const holder = memberById(input.state, lastGranted.holder);
  // If the last primary has recovered and reported, the election has already compared it with the others.
  if (holder === undefined || positionOf(input, holder.id) !== null) return nothingAtRisk;
  const handover = whyWalHandoverIsAwaited(input, recruit, chosen);
  if (handover !== null) return { waits: true, why: handover };
  const heard = input.gossip.get(holder.id);
  const awaitReplay = (members: readonly Member[], leastBytes: number): CrashVerdict | null => {
    const mayWait = !recruit.allowDataLoss && heard?.gossip.crashWaitMs !== 0;
    const why = mayWait ? whyReplayIsAwaited(input, chosen, members, leastBytes) : null;
    return why === null ? null : { waits: true, why };
  };
  if (hasEveryCommit(input, chosen)) return awaitReplay([chosen.member], promotionBacklogBytes) ?? nothingAtRisk;
  if (heard === undefined) {
    // Wait half a lease for the last primary's gossip. A leader whose agent has just started cannot tell yet whether
    // that host is up.
    const isEarly = input.now - input.raft.electedAtMs <= leaseMs / 2;
    return isEarly ? { waits: true, why: `waiting to hear from ${holder.name}, the last primary` } : nothingAtRisk;
  }
  // Do not wait for an agent before 0.4.0. It does not say where its commits end, so every failover would have to wait.
  const { crashWaitMs } = heard.gossip;
  if (crashWaitMs === undefined) return nothingAtRisk;
  // A failover that an operator requested waits even if the last primary cannot be promoted again or its limit is 0.
  // The operator is told of the wait, and can end it by accepting the loss.
  const isRequested = recruit.reason === "operator";
  const limitMs = isRequested && crashWaitMs === 0 ? requestedWaitMs : crashWaitMs;
  const end = finalCommitOf(input);
  const lacks = end === null ? `may lack commits of ${holder.name}` : `lacks commits of ${holder.name} up to ${end}`;
  const giveUp = (why: string): CrashVerdict => ({
    waits: false,
    remark: `Node ${chosen.member.name} ${lacks}, ${why}.`,
  });
  if (holder.id !== input.selfId && input.now - heard.receivedAtMs > silenceLimitMs(heard.gossip, leaseMs)) {
    // The host is lost, so no more WAL will come. Wait only for the standbys to replay what they have fetched.
    const replay = awaitReplay(input.state.members.filter(isElectable), 0);
    return replay ?? (heard.gossip.role === "stopped" ? giveUp("whose agent no longer answers") : nothingAtRisk);
  }
  // The host is up and may have more commits. Wait for them, unless one of these reasons applies.
  if (recruit.allowDataLoss) return giveUp("and an operator accepted their loss");
  if ((!isRequested && !isElectable(holder)) || isRejoining(input, holder.id))
    return giveUp("which cannot be promoted again");
  if (limitMs === 0) return giveUp("whose storage has failed or whose pg_replica.crash_recovery_timeout is 0");
  const limit = crashWaitMs === 0 ? `${limitMs / 1000} s` : `pg_replica.crash_recovery_timeout (${limitMs / 1000} s)`;
  const lastProgressMs = Math.max(input.outageSinceMs, lastAdvanceMs(input.state, input.gossip));
  if (input.now - lastProgressMs > limitMs) return giveUp(`which did not recover within ${limit}`);
  const awaited = `${holder.name} to ${walOfferOf(input) === null ? "" : "hand over its WAL or "}recover`;
  return { waits: true, why: `${chosen.member.name} ${lacks}; waiting for ${awaited}, up to ${limit}` };
}

/**
 * How long the last primary's agent may be silent before its host counts as lost. That depends on its last gossip.
 *
 * If it reported a stopped server, the host survived the crash and may be restarting the agent, so the limit is long.
 * If it still held the lease, the whole host probably failed. It has then been silent for at least 0.8 of a lease when
 * the failover begins, so a limit of half a lease adds no delay.
 */
function silenceLimitMs({ lease, role }: Gossip, leaseMs: Millis): Millis {
  if (role === "stopped") return holderWaitMs(leaseMs);
  return lease === null ? leaseMs : leaseMs / 2;
}

/**
 * Returns the position from which the last primary scans its WAL for commits that no standby has: the highest replay
 * position of a promotable standby on the history of `token`. Returns null if there is no such standby.
 *
 * A receive position would not do. It can lie inside a record, and the standby may later report a lower position.
 */
export function unreplicatedFrom(
  { state, gossip }: Pick<LeaderInput, "state" | "gossip">,
  selfId: NodeId,
  token: Token,
): { readonly timeline: number; readonly lsn: Lsn } | null {
  const timeline = promotionOf(state, token)?.timeline ?? null;
  const positions = state.members.flatMap((member) => {
    const reported = gossip.get(member.id)?.gossip;
    if (member.id === selfId || !isElectable(member) || reported?.role !== "standby") return [];
    return tokensEqual(reported.token, token) && reported.timeline === timeline ? [reported.replayLsn] : [];
  });
  const lsn = positions
    .filter((position) => position !== null)
    .sort(compareLsn)
    .at(-1);
  return timeline === null || lsn === undefined ? null : { timeline, lsn };
}

/** Warn about a crash_recovery_timeout below this. Only a small, idle server restarts and recovers in less time. */
const shortestUsefulTimeoutMs = 5000;

/** Warns if a crash of this node as the primary would be slow, or would lose commits. A time limit of zero is a deliberate choice. */
export function checkCrashWait(
  state: ControlState,
  selfId: NodeId,
  timeoutMs: Millis,
  isAuthenticated = true,
): Finding[] {
  if (state.durability.mode === "quorum" || !isElectable(memberById(state, selfId))) return [];
  if (!isAuthenticated && state.members.length > 1) {
    const problem =
      "the nodes do not authenticate each other, so this one cannot hand its last WAL to a standby after a crash";
    return [warning("crash", "pg_replica.secret_file", problem, "Give all nodes a shared secret or certificates.")];
  }
  if (timeoutMs === 0 || timeoutMs >= shortestUsefulTimeoutMs) return [];
  const problem = `${timeoutMs} ms is too short for crash recovery, so a crash of this server as the primary can lose commits`;
  const fix = "Raise pg_replica.crash_recovery_timeout. A number without a unit is in milliseconds.";
  return [warning("crash", "pg_replica.crash_recovery_timeout", problem, fix)];
}

/** Tracks `LeaderInput.outageSinceMs`. It runs on every node, so that a change of leader does not restart the wait. */
export class OutageClock {
  /** Null in the steady phase. */
  sinceMs: Millis | null = null;
  #lastOpened: Token | null = null;

  note({ phase, promotions }: ControlState, now: Millis): void {
    if (phase.kind === "steady") {
      this.sinceMs = null;
      return;
    }
    // Restart the clock if another primary has opened. A node that catches up on the log can go from one outage to the
    // next without seeing the steady phase.
    const lastOpened = promotions.findLast(({ hasOpened }) => hasOpened === true)?.token ?? null;
    if (this.sinceMs === null || !tokensEqual(lastOpened, this.#lastOpened)) this.sinceMs = now;
    this.#lastOpened = lastOpened;
  }
}
