/**
 * Decides how a node brings its server in line with the committed state. Actions are idempotent, so a restarted agent
 * resumes where it stopped. `lineage/lineage.ts` decides whether local WAL belongs to the new primary's history.
 * `decisions.ts` describes each action.
 *
 * The decisions compare `state.current` with the tokens that say how far this node has got:
 *
 * - `pledge` (on disk): it has promised to follow no older primary. `pledgedFor` is set once this agent process has also
 *   stopped the WAL receiver and reported.
 * - `pointedAt` (on disk): the primary that it was last told to follow. `server.followingToken` is the one that the running
 *   server follows.
 * - `promotedUnder` (on disk): it has begun a promotion, which may or may not have ended recovery.
 * - `server.markerToken`: the last marker in its data.
 */

import type { NodeId } from "../../raft/types.js";
import { mayEverHaveHad } from "../config/revisions.js";
import { hasSet, sameSet, wantedList } from "../durability/rules.js";
import { isOutdated } from "../generation/rules.js";
import { confirmsCommits } from "../membership/delay.js";
import type { ControlState } from "../state/control-state.js";
import type { SyncList } from "../state/durability.js";
import type { Member } from "../state/member.js";
import type { Recruit } from "../state/promotion.js";
import {
  currentHolder,
  isElectable,
  isFormerMember,
  isMarked,
  isReleased,
  memberById,
  nodeName,
  promotionOf,
} from "../state/queries.js";
import type { Lsn } from "../values/lsn.js";
import type { Token } from "../values/token.js";
import { compareTokens, formatToken, tokensEqual } from "../values/token.js";
import type { NodeAction, NodeInput } from "./decisions.js";
import { leaseTimings, longestLeaseMs } from "./lease.js";
import {
  afterLostWal,
  type Branch,
  judgeLineage,
  overshot,
  sharedTimeline,
  sharesPromotion,
} from "./lineage/lineage.js";
import { claimLoss } from "./lineage/loss.js";
import { quorumPolicy } from "./quorum/sync-set.js";
import { judgeStandby, stuckMs } from "./repair.js";
import { takingWal } from "./wal-handover.js";

export function decideNode(input: NodeInput): NodeAction {
  const { state } = input;
  // Check for removal first. A removed node receives no more entries, so it must not wait to catch up.
  if (isRemoved(input)) return afterRemoval(input);
  if (state.clusterId === "" || state.current === null) {
    return isBehind(input) ? behind() : none("waiting for the cluster's first primary");
  }
  if (isBehind(input)) return behind();
  const member = memberById(state, input.selfId);
  if (member === undefined) return notMemberYet(input);
  if (member.kind === "witness") return none("");
  // Do nothing in a stopped cluster or with outdated data. src/agent/generation/start-blocker.ts stops and holds the
  // server.
  if (state.stop !== undefined || isOutdated(state.generation?.token, input, input.server.markerToken)) return none("");
  if (state.standby !== undefined) return inStandbyCluster(input, state.current, state.standby.leader);
  switch (state.phase.kind) {
    case "empty":
      return none("waiting for the cluster's first primary");
    case "recruit":
      return whileRecruiting(input, state.current);
    case "promoted":
      return whilePromoted(input);
    case "granted":
    case "steady":
      if (currentHolder(state) === input.selfId) return asHolder(input, state.current);
      return takingWal(input) ?? asStandby(input, state.current);
  }
}

// While the leader chooses: pledge and report.

function whileRecruiting(input: NodeInput, token: Token): NodeAction {
  const { state, server } = input;
  if (state.phase.kind !== "recruit") return none("");
  if (isAdopting(input)) return { type: "adopt", token, text: "adopting this server as the first primary" };
  if (server.inRecovery === false) {
    const text = `a failover is under way (token ${formatToken(token)}): this server will restart as a standby`;
    // If an operator replaces the primary, let it write its last commits first. It may be healthy, and have been
    // committing until now.
    return state.phase.reason === "operator" ? { type: "demote", text, awaitsWal: true } : demote(text);
  }
  if (keepsStreaming(input, state.phase)) return none("streaming until the old primary has stopped accepting writes");
  const reporting = tokensEqual(input.pledgedFor, token)
    ? (releaseOwnLease(input) ??
      none(`replication is stopped; waiting for the choice of the new primary (token ${formatToken(token)})`))
    : pledgeTo(input, token, state.phase.waitLsn);
  // A standby normally fetches a crashed primary's last WAL before it reports. If fetching is slow, report first: the
  // election may need this report to have enough of them, and can then choose another node.
  if (reporting.type !== "none" && input.offered?.isSlow === true) return reporting;
  return takingWal(input) ?? reporting;
}

/**
 * True if this standby must delay its pledge, because the old primary may still commit. An operator's failover begins
 * while the old primary still has its lease. On a slow disk, that primary learns of the failover seconds late, and goes
 * on acknowledging commits. Without the quorum guarantee, a standby that pledged now would miss them. The wait costs
 * nothing, because no other node can be granted the lease before it ends.
 */
function keepsStreaming({ state, server, mayPrimaryCommit }: NodeInput, { reason, allowDataLoss }: Recruit): boolean {
  const isAtRisk = reason === "operator" && !allowDataLoss && state.durability.inForce === null;
  return isAtRisk && server.streaming && mayPrimaryCommit === true;
}

/**
 * A pledge is a promise, saved on disk, not to stream from a primary with an older token. Without it, this standby
 * could confirm another commit after reporting its position, and the election could choose a node that lacks it.
 * Enforces invariant pledge-before-report.
 */
function pledgeTo(input: NodeInput, token: Token, waitLsn: Lsn | null): NodeAction {
  const text = `a new primary is being chosen (token ${formatToken(token)}): stopping replication and reporting the WAL position`;
  return { ...pledging(input, token, text), waitLsn };
}

function pledging(input: NodeInput, token: Token, text: string): Extract<NodeAction, { type: "pledge" }> {
  return { type: "pledge", token, waitLsn: null, keepsDelay: isSpare(input), text };
}

function whilePromoted(input: NodeInput): NodeAction {
  if (isAdopting(input)) return none("waiting for the first grant");
  if (input.server.inRecovery === false) return demote("another promotion has been committed; this server must stop");
  return latePledge(input) ?? releaseOwnLease(input) ?? none("waiting until no earlier lease can be running");
}

/**
 * A node that missed the election disconnects from the old primary now, since any further WAL would have to be rewound.
 */
function latePledge(input: NodeInput): NodeAction | null {
  const { state, server, pledgedFor } = input;
  const { current } = state;
  const { followingToken } = server;
  if (current === null || tokensEqual(pledgedFor, current)) return null;
  // Disconnect from an unrecorded upstream. The node has lost its state directory and joined again with a new member ID.
  // The server still streams under the former ID, whose confirmations do not count.
  if (server.followsUnknown === true) {
    const text = "disconnecting from a primary that was configured before this node's state directory was created";
    return pledging(input, current, text);
  }
  if (followingToken === null || tokensEqual(followingToken, current)) return null;
  // Disconnect from the old primary, because this node's position cannot be judged while that primary can still advance
  // it.
  const text = `leaving the primary of ${formatToken(followingToken)}: ${formatToken(current)} has replaced it`;
  return pledging(input, current, text);
}

/** Releases the lease of a former primary that is back in recovery, so that the grant need not wait. */
function releaseOwnLease(input: NodeInput): NodeAction | null {
  const { state, selfId, server, promotedUnder } = input;
  const { lastGranted } = state;
  if (lastGranted === null || lastGranted.holder !== selfId || isReleased(state)) return null;
  if (server.inRecovery !== true || !tokensEqual(promotedUnder, lastGranted.token)) return null;
  return releasing(input, lastGranted.token);
}

function releasing({ state, selfId, promotedElsewhere }: NodeInput, token: Token): NodeAction {
  // If the promotion was before this machine's last boot, nothing proves that the promoted server has exited. This machine
  // may be a clone whose original is still writing. The leader talks to only one of the two, so the original's lease is
  // over once this one has been in contact with a leader for W (`ledForMs`).
  if (promotedElsewhere && promotedElsewhere.ledForMs < leaseTimings(longestLeaseMs(state)).waitOutMs) {
    return none(
      `waiting until the lease of ${formatToken(token)} is over: it was held before this machine was started`,
    );
  }
  const text = `Node ${nodeName(state, selfId)} has restarted as a standby, and is no longer the primary.`;
  return { type: "release", token, text };
}

// The chosen node: promote, write the marker and open.

function asHolder(input: NodeInput, token: Token): NodeAction {
  const { state, server, lease } = input;
  // Wait for the server, unless it is known to be in recovery. One that rejects connections can be promoted once its
  // position is known.
  if (server.inRecovery === null || !(server.reachable || server.inRecovery)) {
    return none("the local server does not answer");
  }
  if (isReleased(state)) {
    return server.inRecovery
      ? none("the lease was released; waiting for the next failover to begin")
      : demote("the lease of this server was released");
  }
  // The server began its promotion under this token and is in recovery, as after a restart. A token is good for one
  // promotion only, so release it and let the leader choose again.
  if (server.inRecovery && tokensEqual(input.promotedUnder, token)) return releasing(input, token);
  // The node may have been chosen for a position that it reported before a restart, and have lost WAL since. Under the
  // guarantee, that takes a new election.
  if (server.inRecovery && tokensEqual(input.pledgeAtStart ?? null, token) && state.durability.inForce !== null) {
    return {
      type: "release",
      token,
      text: `Node ${nodeName(state, input.selfId)} was restarted during its election.`,
    };
  }
  if (!server.inRecovery && !tokensEqual(input.promotedUnder, token) && !isAdopting(input)) {
    return demote(`this server left recovery, but not by the promotion under ${formatToken(token)}`);
  }
  // Catch up with the log first, because installing a stale synchronous list could acknowledge commits that no standby
  // has.
  if (!input.caughtUp) return none("waiting to catch up with the replicated log since the start of this agent");
  // The first primary of a former standby cluster pledges now. It was chosen without pledges, so it may still read the
  // upstream or its archive.
  const isFirst = tokensEqual(state.origin?.token ?? null, token);
  if (server.inRecovery && isFirst && !tokensEqual(input.pledgedFor, token)) {
    return pledging(input, token, "disconnecting from the upstream");
  }
  if (server.inRecovery && input.whyIncomplete) return none(`not promoting this server: ${input.whyIncomplete}`);
  if (server.inRecovery) return promotion(input, token, `promoting this server under token ${formatToken(token)}`);
  // Start a requested switchover only once the server has this token's lease. A restarted agent must resume its
  // renewals first, because preparing a switchover can take minutes.
  if (state.handover !== null && tokensEqual(state.handover.from, token) && tokensEqual(lease.token, token)) {
    const { target, demotion } = state.handover;
    const to = target === null ? "the most advanced node" : nodeName(state, target);
    return { type: "switchover", token, text: `switching over to ${demotion ? `cluster ${demotion.successor}` : to}` };
  }
  const list = listOf(input);
  // Likewise, take the steps of quorum mode only once the server has this token's lease, because they may take a long
  // time.
  if (list !== null && tokensEqual(lease.token, token)) return asPrimary(input, token, list);
  const leftover = list === null ? leftoverList(input.sync, token, state.durability.isChosen === true) : null;
  if (leftover !== null) return leftover;
  const isOpen = lease.open && tokensEqual(lease.token, token);
  if (state.phase.kind === "steady" && isOpen) return server.markerToken === null ? marking(state, token) : none("");
  return promotion(input, token, `opening this server under token ${formatToken(token)}`);
}

/** The action skips the steps that are already done, so it also resumes the lease of a server that has left recovery. */
function promotion(input: NodeInput, token: Token, text: string): NodeAction {
  const parent = promotionOf(input.state, token)?.parent ?? null;
  return { type: "promote", token, parent, list: listOf(input), text };
}

/**
 * The primary's steps in quorum mode: set the list of synchronous standbys, write the marker unless the promotion did,
 * wait until enough of them have caught up (`proveSyncList`), enable writes, and complete a change of the set.
 * Enforces invariant open-after-proof.
 */
function asPrimary({ state, server, lease, sync }: NodeInput, token: Token, list: SyncList): NodeAction {
  const promotion = promotionOf(state, token);
  const named = formatToken(token);
  if (sync.list === null || !sameSet(sync.list, list)) {
    const names = list.members.map((id) => nodeName(state, id)).join(", ");
    const text = list.acks === 0 ? "commits wait for no standby" : `commits wait for ${list.acks} of ${names}`;
    return { type: "setSyncList", token, list, text };
  }
  // Under an inherited list, a non-member can confirm a commit. That is safe only while elections rely on no standby.
  if (sync.inheritedAcks !== undefined && state.durability.acks > 0) return endingInherited(token, list);
  const { timeline = null, forkLsn = null } = promotion ?? {};
  if (timeline === null || forkLsn === null || !tokensEqual(server.markerToken, token)) {
    return marking(state, token);
  }
  const isOpen = state.phase.kind === "steady" && lease.open;
  const { version, target } = state.durability;
  if (isOpen && target === null) return none("");
  if (sync.provenLsn === null) {
    return { type: "proveSyncList", token, list, text: "waiting until the synchronous standbys have caught up" };
  }
  if (!isOpen) return { type: "open", token, timeline, forkLsn, text: `opening this server under token ${named}` };
  if (sync.inheritedAcks !== undefined && list.acks > 0) {
    // The members have caught up. Replace the list if they make as many copies, or as many as the operator now asks for.
    const needed = Math.min(sync.inheritedAcks, quorumPolicy(state)?.acks ?? sync.inheritedAcks);
    // The list is also the only record that commits may never have a single copy, until the quorum rules say so.
    const hasRules = mayEverHaveHad(state.config, ({ quorum }) => quorum);
    return hasRules && list.acks >= needed ? endingInherited(token, list) : none("");
  }
  return {
    type: "settle",
    token,
    version,
    lsn: sync.provenLsn,
    text: "the new list of synchronous standbys is in force",
  };
}

function endingInherited(token: Token, list: SyncList): NodeAction {
  const text = "replacing the synchronous_standby_names from before the adoption";
  return { type: "setSyncList", token, list: { ...list, endsInherited: true }, text };
}

function marking(state: ControlState, token: Token): NodeAction {
  const parent = promotionOf(state, token)?.parent ?? null;
  return { type: "mark", token, parent, text: `writing the marker of ${formatToken(token)}` };
}

/**
 * The list that this primary has to have in force; null in asynchronous mode, or when no set was committed yet.
 * Enforces invariant list-follows-log.
 */
function listOf({ state, selfId }: NodeInput): SyncList | null {
  return hasSet(state.durability) ? wantedList(state.durability, selfId) : null;
}

/**
 * Removes the synchronous list, but only after quorum mode has ended in the log.
 * @param endsInherited false to keep an inherited list, as a new cluster's primary must until it has a set
 */
function leftoverList(sync: NodeInput["sync"], token: Token, endsInherited: boolean): NodeAction | null {
  if (endsInherited && sync.inheritedAcks !== undefined) return endingInherited(token, { members: [], acks: 0 });
  if (sync.list === null || sync.list.acks === 0) return null;
  const text = "commits on this server no longer wait for a standby";
  return { type: "setSyncList", token, list: { members: [], acks: 0 }, text };
}

// Every other node: follow, or rejoin.

function asStandby(input: NodeInput, token: Token): NodeAction {
  const { state, server } = input;
  const current = promotionOf(state, token);
  const primary = current === undefined ? undefined : memberById(state, current.holder);
  if (server.inRecovery === false) {
    return demote(
      `the primary is ${primary?.name ?? "another node"} under token ${formatToken(token)}; this server must stop`,
    );
  }
  if (current === undefined || primary === undefined) return none("the primary is not a member of the cluster");
  const { timeline, forkLsn } = current;
  if (timeline === null || forkLsn === null) {
    const waiting = none(`waiting for ${primary.name} to write its marker under token ${formatToken(token)}`);
    return latePledge(input) ?? waiting;
  }
  // Carry out an operator's re-clone before looking at the server, which may fail to start or reject connections.
  if (input.isRecloneAsked === true && state.phase.kind === "steady") {
    const text = `an operator asked for a re-clone from ${primary.name}`;
    return { type: "rejoin", token, primary, method: "rebuild", timeline, text };
  }
  const damage = whyDataIsUnusable(input, token);
  if (damage !== null) {
    const text = `${damage}; re-cloning from ${primary.name}`;
    const loss = claimLoss(state, token, input.selfId, branchOf(input));
    return { type: "rejoin", token, primary, method: "rebuild", timeline, loss, text };
  }
  const repair = repairing(input, token, primary, timeline);
  if (repair !== null) return repair;
  const { pointedAt, promotedUnder } = input;
  // In a former standby cluster, the log may not describe this node's WAL. Compare timeline histories instead.
  if (state.origin && !sharesPromotion(state, token, { marker: server.markerToken, pointedAt, promotedUnder })) {
    return tracking(input, token, primary);
  }
  if (!server.reachable || server.inRecovery === null) {
    return latePledge(input) ?? whileRejectingConnections(input, token, primary, timeline);
  }
  if (tokensEqual(server.followingToken, token)) return preparedList(input, token) ?? none("");
  return latePledge(input) ?? joinPrimary(input, token, primary, timeline);
}

/**
 * Returns why this node must be re-cloned before it follows the primary of `token`, or null. A standby that has lost WAL of
 * that same primary only has to receive it again.
 */
function whyDataIsUnusable({ data, pointedAt }: NodeInput, token: Token): string | null {
  if (data === undefined || !("why" in data)) return null;
  return data.kind === "short" && tokensEqual(pointedAt, token) ? null : data.why;
}

function branchOf({ server, pointedAt, promotedUnder }: NodeInput): Branch {
  const { markerToken: marker, replayLsn, timeline } = server;
  return { marker, pointedAt, promotedUnder, replayLsn, timeline };
}

const checkingData = "waiting until the data files are checked before following the new primary";

/**
 * A server that has run crash recovery restarts before it gets more WAL. In PostgreSQL 15 to 19, it can otherwise stop
 * advancing its minimum recovery point. pg_rewind would then skip the later changes, and a lost WAL file would go unnoticed.
 */
export const restartAfterCrash = "restarting this server after its crash recovery, before it receives more WAL";

/**
 * Returns the rejoin that repairs a stuck standby, if its remedy needs `prepare`. The reconciler applies the lighter
 * remedies beside any action.
 */
function repairing(input: NodeInput, token: Token, primary: Member, timeline: number): NodeAction | null {
  const repair = judgeStandby(input);
  if (repair === null || repair.remedy === "reconnect" || repair.remedy === "refetch") return null;
  const { remedy: method, ...details } = repair;
  const rejoin = { type: "rejoin", token, primary, method, timeline, ...details } as const;
  // A restart needs `prepare` only if history files must be removed, which `unpromotedOn` indicates.
  return method !== "restart" || "unpromotedOn" in details ? rejoin : null;
}

/**
 * Decides whether a standby follows the new primary, or is first rewound or re-cloned. It replays all local WAL before
 * the decision, because only then does its replay position show whether it has WAL past the switch point.
 */
function joinPrimary(input: NodeInput, token: Token, primary: Member, timeline: number): NodeAction {
  const { state, server, pointedAt } = input;
  // Re-clone after an unfinished rejoin, which could be completed only from the primary that it began with.
  if (server.rejoining === true && !tokensEqual(pointedAt, token)) {
    const text = `a rejoin was not completed before ${primary.name} became primary; re-cloning from it`;
    return { type: "rejoin", token, primary, method: "rebuild", timeline, text };
  }
  // We save the new upstream (`pointedAt`) before reloading PostgreSQL. After a crash between the two they differ, so
  // trust the server's setting if it has one.
  const isResuming = tokensEqual(server.followingToken ?? pointedAt, token);
  // Replay WAL that was handed over before following. Unread WAL past the switch point would otherwise be replayed once
  // the server follows, and corrupt it.
  if (server.hasHandedWal === true)
    return pledging(input, token, `replaying handed WAL before following ${primary.name}`);
  const isReplayed = isResuming || (server.replayDone && server.replayLsn !== null);
  const isHeld = !isReplayed && (server.standsStillForMs ?? 0) >= stuckMs;
  // If replay is paused, delayed or blocked, run the pledge action, which also makes replay finish. The node could not
  // follow the new primary otherwise.
  if (isHeld && !isSpare(input))
    return pledging(input, token, `replaying all local WAL before following ${primary.name}`);
  const branch = branchOf(input);
  const loss = claimLoss(state, token, input.selfId, branch);
  const verdict = (isReplayed && afterLostWal(state, branch, input.reached)) || judgeLineage(state, token, branch);
  // Rewind a delayed standby at once if it is already past the switch point. Waiting for its replay would keep
  // nothing, because the rewind brings it to the primary's present anyway.
  const needsRewind = isHeld && loss === null && verdict.kind === "rewind" && overshot(state, token, branch) !== null;
  if (!isReplayed && !needsRewind)
    return none("waiting until all local WAL is replayed before following the new primary");
  if (verdict.kind !== "rebuild" && input.data?.kind === "pending") return none(checkingData);
  if (verdict.kind === "follow") {
    if (server.ranCrashRecovery === true) return { type: "restart", token, loss, text: restartAfterCrash };
    const text = `following ${primary.name} under token ${formatToken(token)}`;
    return { type: "follow", token, primary, loss, text };
  }
  const text = `${verdict.why}; ${verdict.kind === "rewind" ? "rewinding" : "re-cloning"} from ${primary.name}`;
  const shared = sharedTimeline(state, token, branch);
  const timelines = shared === null ? { timeline } : { timeline, sharedTimeline: shared };
  const rejoin = { type: "rejoin", token, primary, method: verdict.kind, ...timelines, loss, text } as const;
  const isOptional = verdict.kind === "rewind" && mayNeedNoRewind(state, token, branch);
  return isOptional ? { ...rejoin, unpromotedOn: branch.timeline } : rejoin;
}

/**
 * True if the only reason to rewind is that this node once began a promotion. The server may never have left recovery,
 * and then needs no rewind. That can be checked only after it has stopped.
 */
function mayNeedNoRewind(
  state: ControlState,
  token: Token,
  branch: Branch,
): branch is Branch & { readonly timeline: number } {
  if (branch.promotedUnder === null || branch.timeline === null) return false;
  return judgeLineage(state, token, { ...branch, promotedUnder: null }).kind === "follow";
}

/**
 * Handles a standby that rejects connections until it receives more WAL, as after a checkpoint with overflowed
 * subtransactions. If it already followed this primary, it resumes. Otherwise it is judged by its position, or by
 * pg_rewind if the log cannot identify its WAL.
 */
function whileRejectingConnections(input: NodeInput, token: Token, primary: Member, timeline: number): NodeAction {
  const { server, caughtUp, pointedAt } = input;
  const silent = none("the local server does not answer");
  if (!caughtUp || tokensEqual(server.followingToken, token)) return silent;
  const isChecked = input.data?.kind !== "pending" && server.ranCrashRecovery !== true;
  if (tokensEqual(pointedAt, token) && isChecked) {
    if ((server.rejectingForMs ?? 0) < stuckMs) return silent;
    const text = `the local server does not accept connections yet and may be waiting for WAL: following ${primary.name} under token ${formatToken(token)} again`;
    return { type: "follow", token, primary, text };
  }
  if (server.inRecovery === true) return joinPrimary(input, token, primary, timeline);
  if (!server.replayDone) return silent;
  // An unfinished rejoin can only be completed from the primary that it began with, so the node is re-cloned. So is a node
  // whose data files cannot be checked, because its position is unknown.
  const method = server.rejoining === true || input.data?.kind === "pending" ? "rebuild" : "rewind";
  const text = `the local server does not accept connections and has no more WAL: ${method} from ${primary.name}`;
  return { type: "rejoin", token, primary, method, timeline, text };
}

/** Installs in advance the synchronous list that this standby would need as primary. A promotion checks it again. */
function preparedList({ state, selfId, sync, caughtUp }: NodeInput, token: Token): NodeAction | null {
  const { durability } = state;
  if (state.phase.kind !== "steady" || !caughtUp) return null;
  // A clone has its source's inherited list, which must not return at a later promotion.
  if (!hasSet(durability) || sync.inheritedAcks !== undefined) return leftoverList(sync, token, true);
  const { members } = durability.target ?? durability;
  if (!members.includes(selfId)) return null;
  const list = wantedList(durability, selfId);
  if (sync.list !== null && sameSet(sync.list, list)) return null;
  return { type: "setSyncList", token, list, text: "" };
}

// Nodes that take no part: behind the log, removed, being adopted, or in a standby cluster.

/**
 * True if the node's durable state is newer than its applied log, as after an agent restart. Acting on the stale state
 * could stop a healthy primary.
 */
function isBehind({ state, pledge, pointedAt, promotedUnder, server }: NodeInput): boolean {
  const { current } = state;
  const newer = (token: Token | null) => token !== null && (current === null || compareTokens(token, current) > 0);
  if (newer(pledge) || newer(pointedAt) || newer(promotedUnder)) return true;
  // A newer marker also proves that the log is behind, because a marker is written only after its grant. Without this
  // check, a new clone that replays the Raft log would mistake an old primary for the current one.
  if (newer(server.markerToken)) return true;
  if (current === null) return false;
  const { kind } = state.phase;
  // Under the current token, the phase can be behind too. A node promotes only once `grant` is applied, and is pointed
  // at a primary only once that primary has written its marker.
  if (tokensEqual(promotedUnder, current) && kind !== "granted" && kind !== "steady") return true;
  return tokensEqual(pointedAt, current) && !isMarked(state) && state.standby === undefined;
}

function behind(): NodeAction {
  const text = "waiting to catch up with the replicated log: this node has acted on a newer token than it has applied";
  return { type: "none", text, isBehind: true };
}

function notMemberYet({ server }: NodeInput): NodeAction {
  return server.inRecovery === false
    ? demote("this node is not a member of the cluster, but its server is not in recovery")
    : none("waiting to catch up with the replicated log: this node is not in it yet");
}

/**
 * True if this node was removed, according to its own log or to its peers. Only the peers can tell a node that was down
 * at the time.
 */
function isRemoved({ state, selfId, removedAt = 0 }: NodeInput): boolean {
  return removedAt > 0 || isFormerMember(state, selfId);
}

function afterRemoval({ server }: NodeInput): NodeAction {
  if (server.inRecovery === false) {
    return demote("this node was removed from the cluster, but its server is not in recovery");
  }
  if (server.followingToken !== null || server.followsUnknown === true) {
    return { type: "leave", text: "this node was removed from the cluster: its server no longer follows a primary" };
  }
  return none("this node was removed from the cluster");
}

/** True if the founding node runs outside recovery and no other node can ever have been the primary. */
function isAdopting({ state, selfId, server, promotedUnder }: NodeInput): boolean {
  if (server.inRecovery !== false || server.markerToken !== null || promotedUnder !== null) return false;
  if (state.phase.kind === "recruit") return state.promotions.length === 0 && state.members[0]?.id === selfId;
  return state.promotions.length === 1 && currentHolder(state) === selfId;
}

function inStandbyCluster(input: NodeInput, token: Token, leaderId: NodeId | null): NodeAction {
  if (input.server.inRecovery === false) return demote("this is a standby cluster; this server must stop");
  // Wait until the log is current. Markers are ignored in a standby cluster, so `isBehind` cannot detect a new node's
  // stale log.
  if (!input.caughtUp) return none("");
  const leader = memberById(input.state, leaderId ?? 0);
  if (leader === undefined) return none("");
  return tracking(input, token, leader.id === input.selfId ? null : leader);
}

function tracking(input: NodeInput, token: Token, source: Member | null): NodeAction {
  const { data, server } = input;
  const track = { type: "track", token, source, keepsDelay: isSpare(input), text: "" } as const;
  if (input.isRecloneAsked === true) return track;
  if (data?.kind === "ahead" || data?.kind === "no-checkpoint") return { ...track, whyDamaged: data.why };
  if (data?.kind === "pending") return none(checkingData);
  return server.ranCrashRecovery === true ? { ...track, restartsFirst: true } : track;
}

// For the caller of `decideNode`.

/**
 * True if the action should begin without another poll of the server, because clients are waiting for it. The last
 * observation is at most one gossip interval old. `before` is the previous action.
 */
export function isUrgent({ type }: NodeAction, before: NodeAction["type"], { phase }: ControlState): boolean {
  const isRecruited = type === "pledge" && phase.kind === "recruit";
  const isProven = type === "open" && before === "proveSyncList";
  return isRecruited || isProven || type === "promote";
}

// Shared by the sections above.

/** True if this node can neither be promoted nor confirm commits. */
function isSpare({ state, selfId }: NodeInput): boolean {
  return !isElectable(memberById(state, selfId)) && !confirmsCommits(state, selfId);
}

function none(text: string): NodeAction & { readonly type: "none" } {
  return { type: "none", text };
}

/** Enforces invariant no-token-no-primary. */
function demote(text: string): NodeAction {
  return { type: "demote", text };
}
