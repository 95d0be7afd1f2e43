/**
 * The standby with the most WAL may sort text differently, or lack a replication slot. It then offers its WAL to the others
 * (`yieldsToOthers`), and the election waits while a better standby fetches that.
 */

import type { NodeId } from "../../../raft/types.js";
import type { Member } from "../../state/member.js";
import type { Recruit } from "../../state/promotion.js";
import { tokensEqual } from "../../values/token.js";
import { sortsDifferently } from "../collations.js";
import type { LeaderInput } from "../decisions.js";
import { handicapOf, keepsSlots, lacksSlots } from "../handicap.js";
import type { Ballot } from "./ballot.js";
import { type Candidate, comparePoints } from "./evidence.js";
import { hasEveryCommit } from "./suffice.js";
import { fetchStallMs } from "./wait-for-target.js";

export function whyFetchIsAwaited(
  input: LeaderInput,
  recruit: Recruit,
  ballot: Ballot,
  chosen: Candidate,
): string | null {
  if (recruit.target !== null || recruit.allowDataLoss) return null;
  return whyCommitsAreAwaited(input, ballot, chosen) ?? whySlotsAreAwaited(input, ballot, chosen);
}

/** Without the quorum guarantee, a node that sorts differently may have commits that `chosen` lacks. */
function whyCommitsAreAwaited(input: LeaderInput, { admitted, candidates }: Ballot, chosen: Candidate): string | null {
  if (input.state.durability.inForce !== null || hasEveryCommit(admitted, chosen)) return null;
  const source = candidates.find((other) => isBehind(chosen, other) && sortsDifferently(input, other.node));
  if (source === undefined || hasStalled(input, [source.node, chosen.node])) return null;
  return `waiting for ${chosen.member.name} to fetch the WAL of ${source.member.name}, which sorts text differently`;
}

function whySlotsAreAwaited(input: LeaderInput, { contenders, eligible }: Ballot, chosen: Candidate): string | null {
  if (!lacksSlots(input, chosen.node)) return null;
  const isAwaited = (member: Member) => {
    if (!keepsSlots(input, member) || handicapOf(input, member) !== "fit") return false;
    // Its replay does not prolong the wait for a report, because a backlog can take hours.
    if (!input.reports.has(member.id)) return !hasStalled(input, [chosen.node]);
    const position = eligible.find(({ node }) => node === member.id);
    return position !== undefined && isBehind(position, chosen) && !hasStalled(input, [chosen.node, member.id]);
  };
  const keeper = contenders.find(isAwaited);
  if (keeper === undefined) return null;
  return `waiting for ${keeper.name} to catch up, because ${chosen.member.name} would lose a replication slot`;
}

/** WAL can be fetched only within one history. */
function isBehind(a: Candidate, b: Candidate): boolean {
  return tokensEqual(a.token, b.token) && comparePoints(a, b) < 0;
}

function hasStalled({ gossip, now, phaseSinceMs, firstReportMs }: LeaderInput, nodes: readonly NodeId[]): boolean {
  const advancedAtMs = nodes.map((id) => gossip.get(id)?.advance?.atMs ?? phaseSinceMs);
  return now - Math.max(phaseSinceMs, firstReportMs ?? phaseSinceMs, ...advancedAtMs) > fetchStallMs;
}
