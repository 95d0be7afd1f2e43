/**
 * Without the quorum guarantee, commits may exist only on the last primary. While its host is up, an election waits
 * for them. Normally a standby soon has them (`wal-handover.ts`). Otherwise the server recovers as a standby, reports the
 * highest position and is chosen again. After `pg_replica.crash_recovery_timeout` without progress, they are given up.
 * Enforces invariant crash-keeps-commits.
 */

import type { Millis } from "../../../raft/types.js";
import { witnessSettings } from "../../config/agent-config.js";
import { lastAdvanceMs, replayStallMs } from "../../peers/advance.js";
import type { Gossip } from "../../peers/gossip.js";
import type { Member } from "../../state/member.js";
import type { Recruit } from "../../state/promotion.js";
import { comparePreference, isElectable, memberById } from "../../state/queries.js";
import { lsnDifference } from "../../values/lsn.js";
import { tokensEqual } from "../../values/token.js";
import { sortsDifferently } from "../collations.js";
import type { LeaderInput } from "../decisions.js";
import { holderWaitMs } from "../lease.js";
import { dataVoters, heardWithin, isRejoining } from "../presence.js";
import { lacks, walHandoverTimeoutMs, walOfferOf } from "../wal-handover.js";
import { type Admitted, type Candidate, candidatesAmong, ceilingOf, comparePoints } from "./evidence.js";
import { hasEveryCommit } from "./suffice.js";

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
const requestedWaitMs: Millis = witnessSettings.crashRecoveryTimeoutMs;

/** Decides whether to promote `chosen` now, or to wait for commits that only the last primary may have. */
export function judgeCrash(input: LeaderInput, recruit: Recruit, admitted: Admitted, chosen: Candidate): CrashVerdict {
  const { lastGranted, durability, leaseMs } = input.state;
  if (lastGranted === null || durability.inForce !== null) return nothingAtRisk;
  const doubted = whyDataCheckIsAwaited(input, recruit, admitted, chosen);
  if (doubted !== null) return { waits: true, why: doubted };
  const holder = memberById(input.state, lastGranted.holder);
  // If the last primary has recovered and reported, the election has already compared it with the others.
  if (holder === undefined || candidatesAmong(admitted, [holder]).length > 0) return nothingAtRisk;
  const handover = whyWalHandoverIsAwaited(input, recruit, admitted, chosen);
  if (handover !== null) return { waits: true, why: handover };
  const heard = input.gossip.get(holder.id);
  const awaitReplay = (members: readonly Member[], leastBytes: number): CrashVerdict | null => {
    const mayWait = !recruit.allowDataLoss && heard?.gossip.crashWaitMs !== 0;
    const why = mayWait ? whyReplayIsAwaited(input, chosen, members, leastBytes) : null;
    return why === null ? null : { waits: true, why };
  };
  if (hasEveryCommit(admitted, chosen)) return awaitReplay([chosen.member], promotionBacklogBytes) ?? nothingAtRisk;
  if (heard === undefined) {
    // Wait half a lease for the last primary's gossip. A leader whose agent has just started cannot tell yet whether
    // that host is up.
    const isEarly = input.now - input.raft.electedAtMs <= leaseMs / 2;
    return isEarly ? { waits: true, why: `waiting to hear from ${holder.name}, the last primary` } : nothingAtRisk;
  }
  const { crashWaitMs = 0 } = heard.gossip;
  // A failover that an operator requested waits even if the last primary cannot be promoted again or its limit is 0.
  // The operator is told of the wait, and can end it by accepting the loss.
  const isRequested = recruit.reason === "operator";
  const limitMs = isRequested && crashWaitMs === 0 ? requestedWaitMs : crashWaitMs;
  const end = ceilingOf(admitted, holder.id)?.lsn;
  const lack =
    end === undefined ? `may lack commits of ${holder.name}` : `lacks commits of ${holder.name} up to ${end}`;
  const giveUp = (why: string): CrashVerdict => ({
    waits: false,
    remark: `Node ${chosen.member.name} ${lack}, ${why}.`,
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
  return { waits: true, why: `${chosen.member.name} ${lack}; waiting for ${awaited}, up to ${limit}` };
}

/**
 * Says which former primary has more WAL than `chosen`, but was passed over because its data files or its collations are in doubt, or returns null.
 * Like one that still recovers, it gets `pg_replica.crash_recovery_timeout` to finish its check or hand its WAL over.
 */
function whyDataCheckIsAwaited(
  input: LeaderInput,
  recruit: Recruit,
  admitted: Admitted,
  chosen: Candidate,
): string | null {
  const { state, gossip, now, outageSinceMs } = input;
  if (recruit.allowDataLoss || hasEveryCommit(admitted, chosen)) return null;
  const waitedMs = now - Math.max(outageSinceMs, lastAdvanceMs(state, gossip));
  const doubted = candidatesAmong(admitted, dataVoters(input)).find((candidate) => {
    const { node, report } = candidate;
    const isInDoubt =
      report.dataCheck !== undefined || (node === admitted.lastPrimary && sortsDifferently(input, node));
    const isAhead = isInDoubt && !report.damagedUpTo && comparePoints(candidate, chosen) > 0;
    const mayWait = waitedMs <= (gossip.get(node)?.gossip.crashWaitMs ?? 0);
    return isAhead && mayWait && heardWithin(input, node, holderWaitMs(state.leaseMs));
  });
  if (doubted === undefined) return null;
  const awaited = `${doubted.member.name} to ${doubted.report.dataCheck ? "check its data files or " : ""}hand over its WAL`;
  return `${chosen.member.name} may lack commits; waiting for ${awaited}, up to pg_replica.crash_recovery_timeout`;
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
 * Says why the election waits briefly for the handover, or returns null. If the chosen node has all offered WAL, the old
 * primary needs no rewind. If a preferred node has it too, that node wins.
 */
function whyWalHandoverIsAwaited(
  input: LeaderInput,
  recruit: Recruit,
  admitted: Admitted,
  chosen: Candidate,
): string | null {
  const { state, now, phaseSinceMs, roundTripMs = 0 } = input;
  const offer = walOfferOf(input);
  if (offer === null || recruit.allowDataLoss) return null;
  if (now - phaseSinceMs >= walHandoverTimeoutMs(state.leaseMs) + 2 * roundTripMs) return null;
  const matters = ({ member }: Candidate) =>
    member.id === chosen.member.id ||
    member.id === recruit.target ||
    (isElectable(member) && comparePreference(state, member, chosen.member) < 0);
  const behind = candidatesAmong(admitted, dataVoters(input)).find(
    (candidate) => matters(candidate) && lacks(candidate.report, offer),
  );
  return behind === undefined ? null : `waiting a moment for ${behind.member.name} to fetch the last primary's WAL`;
}

/**
 * Says which of `members` is still replaying more than `leastBytes` of handed WAL beyond the chosen position, or returns
 * null. Fetching can run far ahead of replay, and only replayed positions are reported.
 */
function whyReplayIsAwaited(
  { state, gossip, now }: LeaderInput,
  chosen: Candidate,
  members: readonly Member[],
  leastBytes: number,
): string | null {
  const replaying = members.find(({ id }) => {
    const advance = gossip.get(id)?.advance;
    if (advance === undefined || advance.atMs === null || now - advance.atMs > replayStallMs) return false;
    const isLastPrimarys = tokensEqual(advance.token, state.lastGranted?.token ?? null);
    return isLastPrimarys && lsnDifference(advance.handedLsn, chosen.report.lsn) > leastBytes;
  });
  return replaying === undefined ? null : `waiting for ${replaying.name} to replay the last primary's WAL`;
}
