/** Which data nodes the durability set should have, and the change that leads there. */

import type { Millis, NodeId } from "../raft/types.js";
import type { LeaderAction, LeaderInput } from "./decisions.js";
import { acksFor, canSync, describeSet, hasSet, neededPositions, sameSet, wantedList } from "./durability.js";
import type { Heard } from "./heard.js";
import { leaseTimings, longestLeaseMs } from "./lease.js";
import { lsnDifference } from "./lsn.js";
import { currentHolder, isElectable, isReleased, majorityOf, memberById, nodeName, promotionOf } from "./membership.js";
import { isActive, onlyVotes } from "./positions.js";
import type { QuorumPolicy } from "./sites/policy.js";
import { keepsPolicy, quorumPolicy, strongestSet } from "./sites/sync-set.js";
import { formatToken, tokensEqual } from "./token.js";
import type { ControlState, SyncSet } from "./types.js";

/** This close to the primary's write position, in bytes, a standby has caught up: one WAL segment. */
const walSlackBytes = 16 * 1024 * 1024;

/** Step 1 of a change, when the set is not what it should be. The primary takes it from there. */
export function setChange(input: LeaderInput): LeaderAction | null {
  const { state } = input;
  const { durability, current } = state;
  const holder = currentHolder(state);
  if (durability.mode !== "quorum" || current === null || holder === null) return null;
  // A primary that leaves proves nothing any more, and what a joint configuration needs is not settled yet.
  if (state.handover !== null || isReleased(state) || input.raft.votersOutgoing.length > 0) return null;
  // Nor does one that is gone, and then a smaller k would only take from those who have everything the right to be chosen.
  if (!renews(input)) return null;
  const policy = quorumPolicy(state);
  const wanted = policy === undefined ? wantedSet(input, holder) : wantedUnder(policy, input, holder);
  if (wanted === null) return null;
  const aim = durability.target ?? (durability.inForce === null ? null : durability);
  if (aim !== null && sameSet(aim, wanted)) return null;
  const { members, acks } = wanted;
  const text = `Commits will wait for ${describeSet(state, wanted)}.`;
  const { version } = durability;
  return { type: "propose", command: { type: "beginSetChange", token: current, version, members, acks, text } };
}

function renews({ now, lastAcceptedMs, state }: LeaderInput): boolean {
  return lastAcceptedMs !== null && now - lastAcceptedMs < leaseTimings(longestLeaseMs(state)).suspectAfterMs;
}

/**
 * Who is in the set stays as long as it may: a dead standby costs nothing while others can acknowledge. Only when the
 * living ones are too few do the dead leave, since every write would wait for good. Who streams and has caught up enters.
 */
function wantedSet(input: LeaderInput, holder: NodeId): SyncSet {
  const { state, raft } = input;
  const present = (state.durability.target ?? state.durability).members;
  const able = state.members
    .filter((member) => member.id !== holder && canSync(member) && raft.voters.includes(member.id))
    .map(({ id }) => id);
  const standbys = able.filter((id) => present.includes(id) || hasCaughtUp(input, id));
  const staying = standbys.filter((id) => !state.leaving.includes(id));
  const without = setOf(input, holder, staying);
  // Who is to be removed goes when the others can do without it, not earlier.
  if (livingOf(input, staying, without.acks === staying.length).length >= without.acks) {
    return withoutCopied(input, holder, staying, without);
  }
  const withAll = setOf(input, holder, standbys);
  const living = livingOf(input, standbys, withAll.acks === able.length);
  if (living.length >= withAll.acks) return withoutCopied(input, holder, standbys, withAll);
  return hasWorkingMajority(input) ? setOf(input, holder, living) : withAll;
}

/**
 * Under a policy k does not grow with the set, so an absent standby leaves at once: the next election would need its position.
 * Standbys may enter as learners and before the primary opens, because a strict primary cannot open without them.
 * Returns null to keep the present set.
 */
function wantedUnder(policy: QuorumPolicy, input: LeaderInput, holder: NodeId): SyncSet | null {
  const { state, raft, gossip, now } = input;
  const primary = memberById(state, holder);
  if (primary === undefined) return null;
  const present = state.durability.target ?? state.durability;
  const able = state.members.filter((one) => one !== primary && canSync(one) && !state.leaving.includes(one.id));
  const mayEnter = (id: NodeId) =>
    state.phase.kind === "steady" ? hasCaughtUp(input, id) : isStreaming(state, gossip.get(id), now);
  const standbys = able.map(({ id }) => id).filter((id) => present.members.includes(id) || mayEnter(id));
  const streaming = standbys.filter((id) => !isLate(input, id));
  // If no standby streams although several are alive, the fault is likely the primary's, which must not continue alone.
  const living = streaming.length > 0 ? streaming : livingOf(input, standbys, able.length === 1);
  const set = strongestSet(
    policy,
    primary,
    able.filter(({ id }) => living.includes(id)),
    raft.voters,
  );
  if (set !== null && (set.acks > 0 || hasWorkingMajority(input))) return set;
  return keepsPolicy(state, primary, present) ? null : strongestSet(policy, primary, able, raft.voters);
}

/** In leases: a rewind is over by then, a copy may take hours. */
const longCopy = 20;

/**
 * Who is being copied has no position that an election could ask for. In the set it would keep one that has everything from being
 * chosen when the primary is lost, and without it as many acknowledge as before.
 */
function withoutCopied(input: LeaderInput, holder: NodeId, standbys: readonly NodeId[], set: SyncSet): SyncSet {
  const isCopied = (id: NodeId) => isLate(input, id, longCopy) && onlyVotes(input, id);
  const smaller = setOf(
    input,
    holder,
    standbys.filter((id) => !isCopied(id)),
  );
  return smaller.acks === set.acks && hasWorkingMajority(input) ? smaller : set;
}

/**
 * A node in rejoin helps its primary to keep the lease, not to do with fewer copies of a commit: with it counted as dead there
 * has to be a majority still. Else commits wait until one of them streams, or until an operator ends the promise.
 */
function hasWorkingMajority(input: LeaderInput): boolean {
  const { voters } = input.raft;
  return voters.filter((id) => isActive(input, id) && !onlyVotes(input, id)).length >= majorityOf(voters.length);
}

/**
 * Where every standby that there is has to acknowledge it is enough that one does not stream. So it is while nothing is promised: a node
 * that an operator promoted with a loss must not wait for the acknowledgement of a server that hangs. Else only whole nodes
 * are given up.
 */
function livingOf(input: LeaderInput, standbys: readonly NodeId[], needsAll: boolean): readonly NodeId[] {
  const isStrict = needsAll || input.state.durability.inForce === null;
  return standbys.filter((id) => !(isLate(input, id) && (isStrict || isSilent(input, id))));
}

function setOf(input: LeaderInput, holder: NodeId, standbys: readonly NodeId[]): SyncSet {
  const members = [holder, ...standbys].sort((a, b) => a - b);
  return { members, acks: acksFor(input.raft.voters, members) };
}

/** Clients hang then, with a primary that is in order otherwise. Null: they do not, or not for long. */
export function whyCommitsWait(input: LeaderInput): string | null {
  const { durability } = input.state;
  const holder = currentHolder(input.state);
  if (holder === null || !hasSet(durability)) return null;
  const { members, acks } = wantedList(durability, holder);
  const late = members.filter((id) => isLate(input, id));
  if (members.length - late.length >= acks) return null;
  const names = late.map((id) => nodeName(input.state, id)).join(", ");
  return `commits wait for ${describeSet(input.state, durability.target ?? durability)}; no WAL is reaching ${names}`;
}

/**
 * Commits wait at a primary that too few standbys can stream from, behind a firewall for example, and the others have all that was
 * acknowledged. It can hand over to nobody: who takes its place does so without its last word. By the word of the others alone,
 * so that any node can tell.
 */
export function isStranded({ state, gossip, now }: Pick<LeaderInput, "state" | "gossip" | "now">): boolean {
  const { durability, phase } = state;
  const holder = currentHolder(state);
  if (phase.kind !== "steady" || holder === null || !hasSet(durability)) return false;
  const { members, acks } = wantedList(durability, holder);
  const streaming = members.filter((id) => isStreaming(state, gossip.get(id), now));
  if (streaming.length >= acks) return false;
  const ready = durability.members.filter((id) => {
    const heard = gossip.get(id);
    const isHeard = heard !== undefined && now - heard.receivedAtMs <= longestLeaseMs(state);
    return id !== holder && isHeard && heard.gossip.role === "standby" && isElectable(memberById(state, id));
  });
  return ready.length >= neededPositions(durability);
}

/** Longer than a lease without streaming from a primary that could be streamed from. */
function isLate(input: LeaderInput, id: NodeId, leases = 1): boolean {
  const sinceMs = input.unsyncedSinceMs.get(id);
  return sinceMs !== undefined && input.now - sinceMs > leases * longestLeaseMs(input.state);
}

function isSilent(input: LeaderInput, id: NodeId): boolean {
  // A node that only votes will stream again, but no commit should wait for that long.
  if (onlyVotes(input, id)) return true;
  const heard = input.gossip.get(id);
  return !isActive(input, id) && (heard === undefined || input.now - heard.receivedAtMs > longestLeaseMs(input.state));
}

/** It streams from the open primary, and is at most a segment behind what the primary last said. */
export function hasCaughtUp(input: Pick<LeaderInput, "state" | "gossip" | "now">, id: NodeId): boolean {
  const { state, gossip, now } = input;
  const holder = currentHolder(state);
  if (state.phase.kind !== "steady" || holder === null || memberById(state, id) === undefined) return false;
  const own = gossip.get(id);
  const primary = gossip.get(holder);
  if (own === undefined || primary === undefined || now - primary.receivedAtMs > longestLeaseMs(state)) return false;
  if (!isStreaming(state, own, now)) return false;
  const received = own.gossip.receiveLsn ?? own.gossip.replayLsn;
  const written = primary.gossip.writeLsn;
  return received !== null && written !== null && lsnDifference(written, received) <= walSlackBytes;
}

/** Since when data nodes were not heard of as streaming from the current primary, on the leader's clock. */
export interface Unsynced {
  /** The primary that they are to stream from; the waiting begins anew with each. */
  readonly key: string;
  readonly sinceMs: ReadonlyMap<NodeId, Millis>;
}

export const noneUnsynced: Unsynced = { key: "", sinceMs: new Map() };

/** To be called whenever the leader looks at the world; nobody is late before there is a primary to stream from. */
export function trackUnsynced(
  before: Unsynced,
  { state, gossip, now }: Pick<LeaderInput, "state" | "gossip" | "now">,
): Unsynced {
  const promotion = promotionOf(state, state.current);
  const holder = currentHolder(state);
  if (promotion === undefined || holder === null || promotion.forkLsn === null) return noneUnsynced;
  const key = formatToken(promotion.token);
  const earlier: ReadonlyMap<NodeId, Millis> = before.key === key ? before.sinceMs : new Map();
  const sinceMs = new Map<NodeId, Millis>();
  for (const { id, kind } of state.members) {
    if (kind !== "data" || id === holder || isStreaming(state, gossip.get(id), now)) continue;
    sinceMs.set(id, earlier.get(id) ?? now);
  }
  return { key, sinceMs };
}

/** Heard of within a lease, with the current primary's marker replayed, and getting what that writes. */
function isStreaming(state: ControlState, heard: Heard | undefined, now: Millis): boolean {
  if (heard === undefined || now - heard.receivedAtMs > longestLeaseMs(state)) return false;
  const isConnected = heard.gossip.state === "streaming" && tokensEqual(heard.gossip.token, state.current);
  return isConnected && !getsNothing(state, heard, now);
}

/** A receiver that was connected again gets its last WAL segment once more first: on a slow network that takes a while. */
const resentMs = 30_000;

/**
 * Its receiver is connected, and for long nothing of what the primary has written came over: a network that loses large packets only,
 * for example, lets connections and agents through.
 */
export function getsNothing(state: ControlState, { getsNothingSinceMs }: Heard, now: Millis): boolean {
  return getsNothingSinceMs !== undefined && now - getsNothingSinceMs > Math.max(resentMs, 2 * longestLeaseMs(state));
}
