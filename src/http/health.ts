/**
 * The health checks: which node answers 200 to which path. Paths, parameters and codes are Patroni's, so that load
 * balancers and monitoring that are configured for it keep working.
 */

import type { ServerState } from "../control/peers/gossip.js";
import { lsnDifference } from "../control/values/lsn.js";
import type { MemberView, NodeView } from "../control/view/node-view.js";
import { standbyLeaderOf } from "../control/view/progress.js";
import type { HealthQuery } from "./query.js";

export type HealthCheck = (view: NodeView, query: HealthQuery) => boolean;

/** The states in which a server answers queries. A witness can also be in some of them. */
const upStates: ReadonlySet<ServerState> = new Set([
  "running",
  "streaming",
  "catching up",
  "in recovery",
  "promoting",
  "removed",
]);

/**
 * True if the local server answers queries, even as a primary whose lease has expired. A witness has no server start
 * time.
 */
export function isUp({ self }: NodeView): boolean {
  return upStates.has(self.state) && self.postmasterStartTime !== null;
}

/** States in which the server is up and not changing its role. */
const replicaStates: ReadonlySet<ServerState> = new Set(["running", "streaming", "catching up", "in recovery"]);

/**
 * True if ordinary clients may write: a quorum has confirmed the lease within its duration, and the promotion marker is
 * in the WAL. A Raft election alone changes neither, so the health check keeps returning 200.
 */
export function isWritablePrimary(view: NodeView): boolean {
  const { self } = view;
  return self.role === "primary" && self.writable && (self.leaseRemainingMs ?? 0) > 0;
}

/** True on the node that follows the upstream. Without a majority, it may have been replaced. */
export function isStandbyLeader({ self, standbyCluster, quorum }: NodeView): boolean {
  return standbyCluster?.leader === self.name && quorum && self.role === "standby" && replicaStates.has(self.state);
}

function isLeader(view: NodeView): boolean {
  return isWritablePrimary(view) || isStandbyLeader(view);
}

/** A leader whose rows the cluster has not lost, and that lacks none which another node has. */
function isReadableLeader(view: NodeView): boolean {
  return isLeader(view) && hasSoundData(view);
}

function hasSoundData(view: NodeView): boolean {
  const { diverged, incomplete } = view.self;
  return diverged !== true && incomplete !== true && !ownMember(view)?.facts?.cannotServeReads;
}

/** Describes a standby's WAL source in Patroni's terms. */
export function replicationState(view: NodeView): HealthQuery["replicationState"] {
  if (view.self.role !== "standby") return null;
  if (view.self.state === "streaming") return "streaming";
  return replicaStates.has(view.self.state) ? "in archive recovery" : null;
}

type ReplicaQuery = Pick<HealthQuery, "lagBytes" | "replicationState">;

function isReplica(view: NodeView, query: ReplicaQuery): boolean {
  const { self } = view;
  if (self.role !== "standby" || !replicaStates.has(self.state) || !hasSoundData(view)) return false;
  if (self.mayBeOutdated === true || isStandbyLeader(view)) return false;
  if (query.replicationState !== null && replicationState(view) !== query.replicationState) return false;
  return withinLag(view, query);
}

/** An unknown lag counts as exceeding the limit. */
function withinLag(view: NodeView, query: ReplicaQuery): boolean {
  if (query.lagBytes === null) return true;
  // A standby cluster keeps serving reads when it cannot ask its upstream.
  const [lead, own] = [standbyLeaderOf(view)?.lsn, view.self.replayLsn];
  const lagBytes = view.self.lagBytes ?? (lead && own ? lsnDifference(lead, own) : null);
  return lagBytes !== null && lagBytes <= query.lagBytes;
}

export function isBalancedReplica(view: NodeView, query: ReplicaQuery): boolean {
  return isReplica(view, query) && !view.self.tags.noloadbalance && !isWithheld(ownMember(view));
}

/** True if the member gets no reads, whatever its tags. */
function isWithheld(member: MemberView | undefined): boolean {
  // Its indexes were built in the primary's order, so they can miss rows there.
  const sortsDifferently = member?.mismatches?.some(({ facts }) => facts?.sortsDifferently) === true;
  return member?.maintenance !== undefined || member?.facts?.cannotServeReads === true || sortsDifferently;
}

/** Returns this node's member record. */
export function ownMember(view: NodeView): MemberView | undefined {
  return view.members.find((member) => member.id === view.self.id);
}

function confirmsCommits(member: MemberView | undefined): boolean {
  return member?.syncState === "sync" || member?.syncState === "quorum";
}

/** Without a majority, this node cannot know that commits still wait for it. */
function confirmsEveryCommit(view: NodeView): boolean {
  const { syncSet, quorum } = view;
  return quorum && syncSet !== undefined && syncSet.acks === syncSet.members.length - 1;
}

/** False if the agent's loop is late by more than one lease period on the primary, or two elsewhere. */
export function isAlive(view: NodeView): boolean {
  const limitMs = view.self.role === "primary" ? view.leaseMs : 2 * view.leaseMs;
  return view.leaseMs === 0 || view.self.loopAgeMs <= limitMs;
}

const primary: HealthCheck = isWritablePrimary;

/** Matches a standby whose acknowledgement counts toward a commit. */
const isQuorumReplica: HealthCheck = (view, query) =>
  isBalancedReplica(view, query) && confirmsCommits(ownMember(view));

/** Matches a standby that has every acknowledged commit, because no other can confirm one in its place. */
const isSynchronousReplica: HealthCheck = (view, query) => isQuorumReplica(view, query) && confirmsEveryCommit(view);

/** If every standby confirms commits, they all match. A load balancer would otherwise have no server for this path. */
const asynchronous: HealthCheck = (view, query) => {
  const isOffered = (member: MemberView) =>
    member.syncState === "async" && !member.tags.noloadbalance && !isWithheld(member);
  return isBalancedReplica(view, query) && !(confirmsCommits(ownMember(view)) && view.members.some(isOffered));
};

export const healthChecks: Readonly<Record<string, HealthCheck>> = {
  "/": primary,
  "/primary": primary,
  // Patroni's former name, which older configurations still use.
  "/master": primary,
  "/read-write": primary,
  "/leader": isLeader,
  "/replica": isBalancedReplica,
  "/read-only": (view, query) => isReadableLeader(view) || isBalancedReplica(view, query),
  "/standby-leader": isStandbyLeader,
  "/standby_leader": isStandbyLeader,
  "/sync": isSynchronousReplica,
  "/synchronous": isSynchronousReplica,
  "/read-only-sync": (view, query) => isReadableLeader(view) || isSynchronousReplica(view, query),
  "/read-only-synchronous": (view, query) => isReadableLeader(view) || isSynchronousReplica(view, query),
  "/quorum": isQuorumReplica,
  "/read-only-quorum": (view, query) => isReadableLeader(view) || isQuorumReplica(view, query),
  "/async": asynchronous,
  "/asynchronous": asynchronous,
  "/health": (view) => isUp(view) && view.self.mayBeOutdated !== true,
  "/liveness": isAlive,
  "/readiness": (view, query) => isReadableLeader(view) || isReady(view, query),
};

/** A rolling update stops the next node once this passes, so a standby must stream unless the caller asks for another state. */
function isReady(view: NodeView, asked: HealthQuery): boolean {
  // After a restart, a delayed standby streams only once it has replayed its own WAL.
  const isSpare = ownMember(view)?.tags.delayed && !view.syncSet?.members.includes(view.self.id);
  const query: HealthQuery = { ...asked, replicationState: asked.replicationState ?? (isSpare ? null : "streaming") };
  if (query.lagBytes === null || query.mode !== "write") return isReplica(view, query);
  // Measure the lag of received WAL, which excludes WAL that awaits replay.
  return isReplica(view, { ...query, lagBytes: query.lagBytes + unappliedBytes(view) });
}

function unappliedBytes(view: NodeView): number {
  const { receiveLsn, replayLsn } = view.self;
  if (receiveLsn === null || replayLsn === null) return 0;
  return Math.max(0, lsnDifference(receiveLsn, replayLsn));
}

/** Patroni ignores tags in these checks, so that a load balancer finds the leader wherever it is. */
const leaderChecks: readonly HealthCheck[] = [primary, isLeader, isStandbyLeader];

/** A tag that the node does not have never matches (Patroni's rule). */
export function passes(check: HealthCheck, view: NodeView, query: HealthQuery): boolean {
  const tags = patroniTags(view.self.tags);
  const hasTag = ({ name, value }: HealthQuery["tags"][number]) =>
    Object.hasOwn(tags, name) && String(tags[name]).toLowerCase() === value.toLowerCase();
  return check(view, query) && (leaderChecks.includes(check) || query.tags.every(hasTag));
}

/** Returns the tags under the names that operators configure. */
export function patroniTags(tags: NodeView["self"]["tags"]): Record<string, boolean | number | string> {
  const { custom, delayed: _, nofailover, failoverPriority, nosync, noloadbalance, ...others } = tags;
  return { ...custom, ...others, nofailover, failover_priority: failoverPriority, nosync, noloadbalance };
}
