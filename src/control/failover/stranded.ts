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
import { electors, heardWithin, isActive, onlyVotes } from "./positions.js";
import { quorumPolicy, strongestSet } from "./quorum/sync-set.js";

/** A standby needs up to this long to test the primary's port again, and then a part of a lease to report the result. */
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
  // An unresponsive or restarting primary has rules of its own.
  if (cutOff.length === 0 || !reportedBy(holder)?.lease || reportedBy(holder)?.unresponsive === true) return undefined;
  // After an outage of either node, the standby's report describes the outage and not the port.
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
  // A standby that still streams tests the other ports too, but less often, and reports only failures.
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

/** @param running the number of other standbys in the set that are running, and so would be waited for */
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
  // The successor reduces the set to the standbys that stream, if a majority remains without the others.
  const { voters } = input.raft;
  const isOutside = (id: NodeId) => !durability.members.includes(id) && isActive(input, id) && !onlyVotes(input, id);
  const left = voters.filter(
    (id) => id === primary.id || confirming.some((member) => member.id === id) || isOutside(id),
  );
  const needed = left.length >= majorityOf(voters.length) ? 1 : Math.min(durability.acks, running);
  return confirming.length >= Math.max(1, needed);
}
