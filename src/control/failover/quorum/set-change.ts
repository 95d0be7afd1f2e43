/**
 * Chooses the synchronous set of quorum mode (`state.durability`), and proposes changes to it. The set has N members,
 * including the primary. A commit waits for k (`acks`) standbys, and an election needs N - k positions.
 *
 * A change has three steps (docs/internals/protocol.md section 6):
 *
 * 1. The leader proposes the new set as `durability.target`. Elections now use both sets' members and the smaller k.
 * 2. The primary *proves* the new set: it writes a WAL record and waits until k of the new standbys have flushed it.
 * 3. The primary settles the change, and elections use the new set alone.
 *
 * A poor choice here cannot lose a commit in an election, but it can block commits or the next election. For example, five
 * nodes with k = 2 need three positions. If a change to k = 1 is begun and never proved, they need four.
 *
 * A standby is *late* if it has not streamed for a lease, and *silent* if its agent is not heard either, or reports that
 * its server is down or rejoining.
 */

import type { Millis, NodeId } from "../../../raft/types.js";
import { acksFor, canSync, describeSet, hasSet, neededPositions, sameSet, wantedList } from "../../durability/rules.js";
import type { Heard } from "../../peers/heard.js";
import type { ControlState } from "../../state/control-state.js";
import type { SyncSet } from "../../state/durability.js";
import type { CommandBody } from "../../state/entries.js";
import type { Member } from "../../state/member.js";
import type { QuorumPolicy } from "../../state/policy.js";
import {
  currentHolder,
  isElectable,
  isReleased,
  majorityOf,
  memberById,
  nodeName,
  promotionOf,
} from "../../state/queries.js";
import { lsnDifference } from "../../values/lsn.js";
import type { Token } from "../../values/token.js";
import { formatToken, tokensEqual } from "../../values/token.js";
import { streamsWithoutConnections } from "../../view/progress.js";
import type { LeaderAction, LeaderInput } from "../decisions.js";
import { longestLeaseMs } from "../lease.js";
import { heardWithin, isActive, isStillReplaying, onlyVotes } from "../presence.js";
import { chooseSingleCopy, keepsSecondCopy } from "./second-copy.js";
import { keepsPolicy, mayStandIn, quorumPolicy, setDespiteTags, strongestSet } from "./sync-set.js";

/** A standby within one WAL segment of the primary's write position has caught up. */
const walSlackBytes = 16 * 1024 * 1024;

/** Proposes step 1 of a change if the set differs from the desired one. The primary does the remaining steps. */
export function setChange(input: LeaderInput): LeaderAction | null {
  const { state } = input;
  const { durability, current } = state;
  const holder = currentHolder(state);
  if (durability.mode !== "quorum" || current === null || holder === null) return null;
  // Change nothing while the primary departs, because it cannot prove a set, or during a joint configuration, whose
  // voters are not final.
  if (state.handover !== null || isReleased(state) || input.raft.votersOutgoing.length > 0) return null;
  // Nor while the primary has failed. It cannot prove a set either, and a smaller k would only block the election of
  // complete standbys.
  if (!renews(input)) return null;
  if (input.gossip.get(holder)?.gossip.unresponsive === true) return null;
  // A new cluster's node begins with a set of its own, whatever the policy. Elections then rely on no standby before its proof.
  const isFounding = !hasSet(durability) && state.members.length === 1 && state.superseded.length === 0;
  const usual = isFounding ? wantedSet(input, holder) : usualSet(input, holder);
  const wanted = isOverruled(input, usual)
    ? wantedUnder({ ...quorumPolicy(state), strict: true }, input, holder)
    : usual;
  if (wanted === null) return null;
  // Do not let a primary that may be unreachable commit alone, because no standby could then replace it
  // (`unreachable.ts`).
  const isInDoubt = !state.paused && input.gossip.get(holder)?.gossip.doubtsAddress === true;
  if (isInDoubt && wanted.acks === 0 && durability.acks > 0) return null;
  // Propose even an unchanged set while the guarantee is not in force, because only a proof can restore it.
  const aim = durability.target ?? (durability.inForce === null ? null : durability);
  if (aim !== null && sameSet(aim, wanted)) return null;
  return { type: "propose", command: changeTo(state, current, wanted) };
}

function usualSet(input: LeaderInput, holder: NodeId): SyncSet | null {
  const policy = quorumPolicy(input.state);
  return policy === undefined ? wantedSet(input, holder) : wantedUnder(policy, input, holder);
}

/** The strict rule decides instead if the primary would commit alone, and the cluster keeps a second copy by default. */
function isOverruled({ state }: LeaderInput, usual: SyncSet | null): boolean {
  return usual?.acks === 0 && keepsSecondCopy(state);
}

/** Returns a sentence to append to the reason for a wait, or "" unless only the default of `second-copy.ts` causes that wait. */
export function howToChooseSingleCopy(input: LeaderInput): string {
  const holder = currentHolder(input.state);
  const wouldHelp = holder !== null && isOverruled(input, usualSet(input, holder));
  return wouldHelp ? `. To go on with a single copy of new commits, run "${chooseSingleCopy}"` : "";
}

function changeTo(state: ControlState, token: Token, set: SyncSet): CommandBody {
  const { members, acks } = set;
  const despiteTags = members.some((id) => id !== currentHolder(state) && !canSync(memberById(state, id)));
  const why = despiteTags
    ? " The quorum rules override tags and maintenance, because no other standby can satisfy them."
    : "";
  const text = `Commits will wait for ${describeSet(state, set)}.${why}`;
  const { version } = state.durability;
  return { type: "beginSetChange", token, version, members, acks, ...(despiteTags && { despiteTags }), text };
}

/** Whether the leader has accepted a renewal so recently that the primary's lease is not about to end. */
function renews({ now, lastAcceptedMs, state }: LeaderInput): boolean {
  return lastAcceptedMs !== null && now - lastAcceptedMs < 0.9 * longestLeaseMs(state);
}

/**
 * Returns the desired set if the operator has set no quorum policy. A failed standby stays while k others can acknowledge:
 * `acksFor` chooses k so that any majority has enough positions for an election. Failed standbys leave only when too few
 * live ones remain, because writes would otherwise block forever. A standby joins when it streams and has caught up.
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
  // A node that is being removed leaves only when the others can acknowledge without it.
  if (liveStandbysOf(input, staying, true).length >= without.acks) {
    return withoutRecloning(input, holder, staying, without);
  }
  const withAll = setOf(input, holder, standbys);
  const living = liveStandbysOf(input, standbys, withAll.acks === able.length);
  if (living.length >= withAll.acks) return withoutRecloning(input, holder, standbys, withAll);
  const smaller = setOf(input, holder, living);
  return hasWorkingMajority(input) && isProvable(input, holder, smaller) ? smaller : withAll;
}

/**
 * Whether enough standbys of the set stream now. A lower k that the primary cannot prove would only add to the positions that
 * an election needs. Standbys that fail together become late one by one, so it is not enough that some are not late yet.
 */
function isProvable({ unsyncedSinceMs }: LeaderInput, holder: NodeId, { members, acks }: SyncSet): boolean {
  return members.filter((id) => id !== holder && !unsyncedSinceMs.has(id)).length >= acks;
}

/**
 * Returns the desired set under a quorum policy, which is the `quorum` section of the cluster configuration, or null to keep
 * the present set. A policy can fix k, so that each further member adds a position that an election needs. A late standby
 * therefore leaves at once. Standbys may enter as learners and before the primary opens, because a `strict` policy forbids
 * the primary to commit alone.
 */
function wantedUnder(policy: QuorumPolicy, input: LeaderInput, holder: NodeId): SyncSet | null {
  const { state, raft, gossip, now } = input;
  const primary = memberById(state, holder);
  if (primary === undefined) return null;
  const present = state.durability.target ?? state.durability;
  const able = withoutLeaving(policy, input, primary);
  const mayEnter = (id: NodeId) =>
    state.phase.kind === "steady" ? hasCaughtUp(input, id) : isStreaming(state, gossip.get(id), now);
  const standbys = able.map(({ id }) => id).filter((id) => present.members.includes(id) || mayEnter(id));
  const streaming = standbys.filter((id) => !isLate(input, id));
  // If no standby streams, keep those that are alive. The fault is then likely the primary's, which must not continue
  // alone.
  const living = streaming.length > 0 ? streaming : liveStandbysOf(input, standbys, able.length === 1);
  const available = able.filter(({ id }) => living.includes(id));
  const set = strongestSet(policy, primary, available, raft.voters);
  // True if the set would lower k because one standby has failed, while another has stopped streaming but is not late yet.
  const hasFailedTwice = set !== null && set.acks < state.durability.acks && !isProvable(input, holder, set);
  if (set !== null && !hasFailedTwice && (set.acks > 0 || hasWorkingMajority(input))) return set;
  const standIns = state.members
    .filter((member) => member !== primary && mayStandIn(policy, member) && !state.leaving.includes(member.id))
    .map(({ id }) => id)
    .filter((id) => !isLate(input, id) && (present.members.includes(id) || mayEnter(id)));
  if (set === null && standIns.length > 0) return { members: [holder, ...standIns].sort((a, b) => a - b), acks: 1 };
  if (keepsPolicy(state, policy, primary, present)) return null;
  const awaited = strongestSet(policy, primary, able, raft.voters) ?? setDespiteTags(state, policy, primary);
  if (awaited !== null) return awaited;
  // Fall back to local standbys if no set can satisfy the policy. After force-quorum, there may be no member in another
  // site.
  return strongestSet({ ...policy, second_site: "preferred", strict: true }, primary, available, raft.voters);
}

/** The standbys that may be in the set. One that is being removed stays until the others can confirm without it. */
function withoutLeaving(policy: QuorumPolicy, input: LeaderInput, primary: Member): readonly Member[] {
  const { state, raft } = input;
  const { members } = state.durability.target ?? state.durability;
  const all = state.members.filter((member) => member !== primary && canSync(member));
  const staying = all.filter(({ id }) => !state.leaving.includes(id));
  const ready = staying.filter(({ id }) => (members.includes(id) ? !isLate(input, id) : hasCaughtUp(input, id)));
  const acksOf = (standbys: readonly Member[]) => strongestSet(policy, primary, standbys, raft.voters)?.acks ?? 0;
  if (acksOf(ready) >= acksOf(staying)) return staying;
  return all.filter((member) => staying.includes(member) || members.includes(member.id));
}

/**
 * How many leases a node may spend on a rejoin before it leaves the set. A rewind finishes within this time, whereas a
 * re-clone may take hours.
 */
const longReclone = 20;

/**
 * Drops nodes that are being re-cloned, which have no position to report. In the set they would block the election of a
 * complete standby, and dropping them does not reduce the number of acknowledgements.
 */
function withoutRecloning(input: LeaderInput, holder: NodeId, standbys: readonly NodeId[], set: SyncSet): SyncSet {
  const isRecloning = (id: NodeId) => isLate(input, id, longReclone) && onlyVotes(input, id);
  const smaller = setOf(
    input,
    holder,
    standbys.filter((id) => !isRecloning(id)),
  );
  return smaller.acks === set.acks && hasWorkingMajority(input) ? smaller : set;
}

/**
 * Whether a majority remains if rejoining nodes count as failed. Their votes keep the primary's lease, but must not let
 * it reduce the number of copies of a commit. Without that majority, commits wait until one of them streams or an
 * operator ends quorum mode.
 */
function hasWorkingMajority(input: LeaderInput): boolean {
  const { voters } = input.raft;
  return voters.filter((id) => isActive(input, id) && !onlyVotes(input, id)).length >= majorityOf(voters.length);
}

/**
 * Returns the standbys that count as alive. A late standby counts as failed only if one of these holds too:
 *
 * - Every standby must acknowledge (`needsAll`).
 * - The guarantee is not in force. A node that was promoted with data loss must not wait for a hung server.
 * - The standby is silent.
 * - It is still replaying the previous primary's WAL, which can take minutes. Beside such a standby, so does a server that
 *   is not up as a standby, such as a former primary that is stopping or recovering.
 * - It has been late for several leases, and the cluster has a majority without the late standbys.
 */
function liveStandbysOf(input: LeaderInput, standbys: readonly NodeId[], needsAll: boolean): readonly NodeId[] {
  const isStrict = needsAll || input.state.durability.inForce === null;
  // Allow less time if the primary has not opened, because it would be replaced before `longStall` is over.
  const leases = input.state.phase.kind === "steady" ? longStall : 2;
  const isDispensable = (id: NodeId) => isLate(input, id, leases) && hasStreamingMajority(input, standbys);
  const isAnyReplaying = standbys.some((id) => isStillReplaying(input, id));
  const isRestarting = (id: NodeId) => isAnyReplaying && input.gossip.get(id)?.gossip.role !== "standby";
  const hasFailed = (id: NodeId) =>
    isStrict || isSilent(input, id) || isStillReplaying(input, id) || isRestarting(id) || isDispensable(id);
  // Halve the time while a standby is still replaying. Clients have already waited through the election, in which that
  // standby was late too.
  const lateLeases = isAnyReplaying ? 0.5 : 1;
  return standbys.filter((id) => !(isLate(input, id, lateLeases) && hasFailed(id)));
}

/** After how many leases a live standby that does not stream counts as failed. It is unlikely to reconnect later. */
export const longStall = 5;

/** Whether some of these standbys stream, and the others could be down without the loss of the majority. */
function hasStreamingMajority(input: LeaderInput, standbys: readonly NodeId[]): boolean {
  const { voters } = input.raft;
  const isOut = (id: NodeId) => standbys.includes(id) && isLate(input, id);
  const working = voters.filter((id) => isActive(input, id) && !onlyVotes(input, id) && !isOut(id));
  return standbys.some((id) => !isLate(input, id)) && working.length >= majorityOf(voters.length);
}

function setOf(input: LeaderInput, holder: NodeId, standbys: readonly NodeId[]): SyncSet {
  const members = [holder, ...standbys].sort((a, b) => a - b);
  return { members, acks: acksFor(input.raft.voters, members) };
}

/** Returns why commits block on an otherwise healthy primary, or null if they do not or only briefly. */
export function whyCommitsWait(input: LeaderInput): string | null {
  const { durability } = input.state;
  const holder = currentHolder(input.state);
  if (holder === null || !hasSet(durability)) return null;
  const { members, acks } = wantedList(durability, holder);
  const late = members.filter((id) => isLate(input, id) && !confirmsWhileClosed(input, id, holder));
  if (members.length - late.length >= acks) return null;
  const names = late.map((id) => nodeName(input.state, id)).join(", ");
  return `commits wait for ${describeSet(input.state, durability.target ?? durability)}; no WAL is reaching ${names}${howToChooseSingleCopy(input)}`;
}

/**
 * True if the standby streams from the primary but accepts no connections. It then reports no marker and never counts
 * as streaming, although it confirms commits.
 */
function confirmsWhileClosed(input: LeaderInput, id: NodeId, holder: NodeId): boolean {
  const reported = heardWithin(input, id, input.state.leaseMs) ? input.gossip.get(id)?.gossip : undefined;
  return reported?.upstream === nodeName(input.state, holder) && streamsWithoutConnections(reported);
}

/**
 * Whether commits block because too few standbys can stream from the primary, for example through a firewall, while the
 * standbys have every acknowledged commit. A switchover is impossible, so a successor must do without the primary's
 * final WAL. Only the standbys' gossip is used, so that any node can decide.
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

/** Whether the node has not streamed from an available primary for more than `leases` leases. */
function isLate(input: LeaderInput, id: NodeId, leases = 1): boolean {
  const sinceMs = input.unsyncedSinceMs.get(id);
  return sinceMs !== undefined && input.now - sinceMs > leases * longestLeaseMs(input.state);
}

function isSilent(input: LeaderInput, id: NodeId): boolean {
  // Treat a node whose server is down or rejoining as silent. It will stream again, but commits should not wait that
  // long.
  if (onlyVotes(input, id)) return true;
  const heard = input.gossip.get(id);
  return !isActive(input, id) && (heard === undefined || input.now - heard.receivedAtMs > longestLeaseMs(input.state));
}

/** Whether the node streams from the writable primary and is within a segment of its last reported position. */
export function hasCaughtUp(input: Pick<LeaderInput, "state" | "gossip" | "now">, id: NodeId): boolean {
  const { state, gossip, now } = input;
  const holder = currentHolder(state);
  if (state.phase.kind !== "steady" || holder === null || memberById(state, id) === undefined) return false;
  const own = gossip.get(id);
  const primary = gossip.get(holder);
  if (own === undefined || primary === undefined || now - primary.receivedAtMs > longestLeaseMs(state)) return false;
  if (!canConfirm(state, own, now)) return false;
  const received = own.gossip.receiveLsn ?? own.gossip.replayLsn;
  const written = primary.gossip.writeLsn;
  return received !== null && written !== null && lsnDifference(written, received) <= walSlackBytes;
}

/** When each data node stopped streaming from the current primary, by the leader's clock. */
export interface Unsynced {
  /** Identifies the primary. The timers restart when it changes. */
  readonly key: string;
  readonly sinceMs: ReadonlyMap<NodeId, Millis>;
}

export const noneUnsynced: Unsynced = { key: "", sinceMs: new Map() };

/** Call this before each leader decision. No node is late until there is a primary to stream from. */
export function trackUnsynced(
  before: Unsynced,
  { state, gossip, now }: Pick<LeaderInput, "state" | "gossip" | "now">,
): Unsynced {
  const promotion = promotionOf(state, state.current);
  const holder = currentHolder(state);
  if (promotion === undefined || holder === null || promotion.forkLsn === null) return noneUnsynced;
  // Reset the timers while the primary restarts in place, because no standby can stream then.
  const hasRestarted = tokensEqual(state.restartPermit?.token ?? null, state.current);
  if (hasRestarted && !gossip.get(holder)?.gossip.lease) return noneUnsynced;
  const key = formatToken(promotion.token);
  const earlier: ReadonlyMap<NodeId, Millis> = before.key === key ? before.sinceMs : new Map();
  const sinceMs = new Map<NodeId, Millis>();
  const leaseMs = longestLeaseMs(state);
  const isReplaceable = hasLiveStandbys({ state, gossip, now });
  for (const { id, kind } of state.members) {
    if (kind !== "data" || id === holder || canConfirm(state, gossip.get(id), now)) continue;
    // Make a silent node late at once if others can replace it. It has counted as streaming for a lease, and commits
    // have been waiting since.
    const isLost = isReplaceable && gossip.has(id) && !heardWithin({ gossip, now }, id, leaseMs);
    sinceMs.set(id, Math.min(earlier.get(id) ?? now, isLost ? now - leaseMs - 1 : now));
  }
  return { key, sinceMs };
}

/** True if some standbys could confirm commits, and none of them is about to turn out silent too. */
function hasLiveStandbys(input: Pick<LeaderInput, "state" | "gossip" | "now">): boolean {
  const { state, gossip, now } = input;
  const streaming = state.members.filter((member) => canSync(member) && isStreaming(state, gossip.get(member.id), now));
  const areHeard = streaming.every(({ id }) => heardWithin(input, id, state.leaseMs / 2));
  return state.phase.kind === "steady" && streaming.length > 0 && areHeard;
}

/** A stuck receiver is its own node's fault. It therefore makes that node late, but is no sign that the primary is stranded. */
function canConfirm(state: ControlState, heard: Heard | undefined, now: Millis): boolean {
  return isStreaming(state, heard, now) && heard?.gossip.isReceiverStuck !== true;
}

/** Whether the node was seen within a lease, has replayed the current marker and is receiving WAL. */
function isStreaming(state: ControlState, heard: Heard | undefined, now: Millis): boolean {
  if (heard === undefined || now - heard.receivedAtMs > longestLeaseMs(state)) return false;
  const isConnected = heard.gossip.state === "streaming" && tokensEqual(heard.gossip.token, state.current);
  return isConnected && !getsNothing(state, heard, now);
}

/**
 * How long a connected standby may receive no new WAL. A reconnected WAL receiver first fetches its last segment again,
 * which takes time on a slow network.
 */
const resentMs = 30_000;

/**
 * Whether the WAL receiver is connected but has long received no new WAL. For example, a network that drops only large
 * packets still passes connections and agent traffic.
 */
export function getsNothing(state: ControlState, { getsNothingSinceMs }: Heard, now: Millis): boolean {
  return getsNothingSinceMs !== undefined && now - getsNothingSinceMs > Math.max(resentMs, 2 * longestLeaseMs(state));
}
