/** What a choice gives up: the lag limit of asynchronous mode, and the estimate that history records. */

import type { NodeId } from "../../../raft/types.js";
import type { Loss, Recruit } from "../../state/promotion.js";
import { tokensEqual } from "../../values/token.js";
import type { LeaderInput } from "../decisions.js";
import { judgeLag, type LagVerdict, type PrimaryEnd, primaryEnd, sharedUpTo } from "../lag.js";
import { estimateLoss, nothingLost } from "../lineage/loss.js";
import { dataVoters } from "../presence.js";
import { whyLagIsUnproven } from "../sightings.js";
import { lastCommitOf } from "../wal-handover.js";
import type { Ballot } from "./ballot.js";
import { type Admitted, type Candidate, candidatesAmong, hasAllWal } from "./evidence.js";
import { hasEveryCommit, shortfall, vouches } from "./suffice.js";

/**
 * Judges `chosen` by the lag limit, which an unknown lag exceeds. It does not apply under the quorum guarantee or to a node that
 * has every commit. A set alone is not enough, because its standbys may not have caught up yet.
 */
export function lagOf(input: LeaderInput, recruit: Recruit, admitted: Admitted, chosen: Candidate): LagVerdict {
  const isExempt =
    admitted.lastPrimary === null || input.state.durability.inForce !== null || hasEveryCommit(admitted, chosen);
  if (isExempt) return { tooFar: false, text: "" };
  const end = knownEnd(input, recruit, admitted);
  const known = judgeLag(input, end, sharedUpTo(input.state, end, chosen.report));
  const hasAllOf = (node: NodeId) => vouches(admitted, node, chosen);
  const unproven = known.tooFar ? null : whyLagIsUnproven(input, chosen.report, hasAllOf);
  return unproven === null ? known : { tooFar: true, text: unproven };
}

/** Whether the lag limit lets `next` take the place of `first`, whose WAL may hold commits that the old primary never reported. */
export function isWithinLag(
  input: LeaderInput,
  recruit: Recruit,
  admitted: Admitted,
  first: Candidate,
  next: Candidate,
): boolean {
  const end = { ...knownEnd(input, recruit, admitted), lsn: first.report.lsn };
  return !judgeLag(input, end, next.report.lsn).tooFar && !lagOf(input, recruit, admitted, next).tooFar;
}

/** Returns how much of the old primary's WAL is lost up to its last known commit, or undefined if there was no primary. */
export function lossBy(input: LeaderInput, recruit: Recruit, admitted: Admitted, chosen: Candidate): Loss | undefined {
  if (admitted.lastPrimary === null) return undefined;
  const transactions = mayHaveUnflushedCommits(input) ? null : 0;
  const continuesItself = chosen.node === admitted.lastPrimary && !chosen.hasLostWal;
  if (continuesItself || hasAllWal(admitted, chosen)) return { ...nothingLost, transactions };
  const end = knownEnd(input, recruit, admitted);
  const estimate = estimateLoss(end.lsn, sharedUpTo(input.state, end, chosen.report));
  return hasEveryCommit(admitted, chosen) ? { ...estimate, transactions } : estimate;
}

/** Whether an operator's acceptance of loss may really cost commits. It does not if the election would have kept them anyway. */
export function risksCommits({ state }: LeaderInput, recruit: Recruit, ballot: Ballot, chosen: Candidate): boolean {
  const { admitted, requirement } = ballot;
  if (!recruit.allowDataLoss || admitted.lastPrimary === null) return false;
  if (hasEveryCommit(admitted, chosen) || hasAllWal(admitted, chosen)) return false;
  return state.durability.inForce === null || shortfall(admitted, requirement, chosen) > 0;
}

/** How far the last primary is known to have written at least. It may have written more. */
function knownEnd(input: LeaderInput, recruit: Recruit, admitted: Admitted): PrimaryEnd {
  const heardOf = candidatesAmong(admitted, dataVoters(input)).map(({ report }) => report.lastPrimaryLsn);
  return primaryEnd(input, heardOf, [recruit.waitLsn, lastCommitOf(input)]);
}

/**
 * True if the last primary may have acknowledged commits that never reached its own disk, as with synchronous_commit = off.
 * No choice of a node can keep them.
 */
function mayHaveUnflushedCommits({ state: { lastGranted, released }, gossip }: LeaderInput): boolean {
  if (lastGranted === null) return false;
  if (released?.shutdownLsn && tokensEqual(released.token, lastGranted.token)) return false;
  return tokensEqual(gossip.get(lastGranted.holder)?.gossip.unflushedUnder ?? null, lastGranted.token);
}
