/**
 * Finds a successor for a healthy primary whose commits wait because too few standbys can connect to it. The primary
 * moves only on evidence that the successor could commit, so it stays where it is if no node would do better.
 * Enforces invariant majority-makes-progress.
 */

import type { Millis, NodeId } from "../../raft/types.js";
import { neededPositions, wantedList } from "../durability/rules.js";
import type { Gossip } from "../peers/gossip.js";
import type { Member } from "../state/member.js";
import { byPreference, currentHolder, isElectable, majorityOf } from "../state/queries.js";
import { compareLsn } from "../values/lsn.js";
import { failsToFollow } from "../values/node-facts.js";
import { tokensEqual } from "../values/token.js";
import type { LeaderInput } from "./decisions.js";
import { compareHandicaps, handicapOf, ownHandicapOf } from "./handicap.js";
import { electors, heardWithin, isActive, onlyVotes } from "./presence.js";
import { quorumPolicy, strongestSet } from "./quorum/sync-set.js";

/**
 * The longest time until a standby tests the primary's port again. It then needs a part of a lease to report the
 * result.
 */
const retestMs: Millis = 10_000;

export function replacementOfStranded(input: LeaderInput): Member | undefined {
  const { state, gossip } = input;
  const { durability } = state;
  const holder = currentHolder(state);
  if (holder === null || durability.inForce === null || state.handover !== null) return undefined;
  const reportedBy = (id: NodeId): Gossip | undefined =>
    heardWithin(input, id, state.leaseMs) ? gossip.get(id)?.gossip : undefined;
  const reaches = (from: NodeId, to: NodeId): boolean | null => {
    const { stalled, facts } = reportedBy(from) ?? {};
    if (stalled === undefined || !tokensEqual(stalled.token, state.current)) return null;
    return stalled.reaches.includes(to) && !failsToFollow(facts, to);
  };
  const { members, acks } = wantedList(durability, holder);
  const cutOff = members.filter((id) => reaches(id, holder) === false);
  // Leave an unresponsive or restarting primary to the rules for those cases.
  if (cutOff.length === 0 || !reportedBy(holder)?.lease || reportedBy(holder)?.unresponsive === true) return undefined;
  // After an outage of either node, wait for a new test. Until then, the standby's report describes the outage and not
  // the port.
  const isJustBack = (id: NodeId) =>
    input.now - (gossip.get(id)?.unbrokenSinceMs ?? Number.NEGATIVE_INFINITY) < retestMs + state.leaseMs;
  if (isJustBack(holder) || cutOff.every(isJustBack)) return undefined;
  const isStreaming = (id: NodeId) => reportedBy(id)?.state === "streaming" && reaches(id, holder) === null;
  if (members.filter(isStreaming).length >= acks) return undefined;

  const isUp = ({ id }: Member) => id !== holder && isActive(input, id) && reportedBy(id)?.role === "standby";
  const standbys = electors(input).filter(isUp);
  const received = ({ id }: Member) => reportedBy(id)?.receiveLsn ?? reportedBy(id)?.replayLsn ?? "0/0";
  const isElected = (candidate: Member) =>
    standbys.filter((other) => compareLsn(received(other), received(candidate)) <= 0).length >=
    neededPositions(durability);
  // For a standby that still streams, use its periodic test of the other ports. That runs less often, and reports only
  // failures.
  const passedLastTest = (from: NodeId, to: NodeId) => {
    const { facts, unheard } = reportedBy(from) ?? {};
    const hasTested = isStreaming(from) && facts !== undefined && unheard?.includes(to) === false;
    return hasTested && !failsToFollow(facts, to);
  };
  const canCommit = (candidate: Member) => {
    const canFollow = ({ id }: Member) => reaches(id, candidate.id) ?? passedLastTest(id, candidate.id);
    const futureStandbys = state.members.filter((other) => other !== candidate && canFollow(other));
    return confirmsWith(input, candidate, futureStandbys.filter(isUp), standbys.length - 1);
  };
  const byHandicap = (a: Member, b: Member) => compareHandicaps(handicapOf(input, a), handicapOf(input, b));
  return standbys
    .filter((member) => isElectable(member) && ownHandicapOf(input, member) === "fit")
    .sort((a, b) => compareLsn(received(b), received(a)) || byHandicap(a, b) || byPreference(state, a, b))
    .find((member) => isElected(member) && canCommit(member));
}

/**
 * True if `primary` could commit with only `futureStandbys` following it.
 * @param running the number of other standbys in the set that are running, and so would be waited for
 */
function confirmsWith(
  input: LeaderInput,
  primary: Member,
  futureStandbys: readonly Member[],
  running: number,
): boolean {
  const { durability } = input.state;
  const policy = quorumPolicy(input.state);
  if (policy !== undefined) return (strongestSet(policy, primary, futureStandbys, input.raft.voters)?.acks ?? 0) > 0;
  const confirming = futureStandbys.filter(({ id }) => durability.members.includes(id));
  // One standby is enough if a majority remains without those that cannot follow, because the successor then reduces
  // the set.
  const { voters } = input.raft;
  const isOutside = (id: NodeId) => !durability.members.includes(id) && isActive(input, id) && !onlyVotes(input, id);
  const left = voters.filter(
    (id) => id === primary.id || confirming.some((member) => member.id === id) || isOutside(id),
  );
  const needed = left.length >= majorityOf(voters.length) ? 1 : Math.min(durability.acks, running);
  return confirming.length >= Math.max(1, needed);
}
