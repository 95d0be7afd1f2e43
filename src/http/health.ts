/**
 * The health checks: which node answers 200 to which path. Paths, parameters and codes are Patroni's, so that load
 * balancers and monitoring that are configured for it keep working.
 */
import { lsnDifference } from "../control/index.js";
import type { MemberView, NodeView, ServerState } from "../control/types.js";
import type { HealthQuery } from "./query.js";

export type HealthCheck = (view: NodeView, query: HealthQuery) => boolean;

/** A server answers queries in these states. A witness is in some of them, too. */
const upStates: ReadonlySet<ServerState> = new Set([
  "running",
  "streaming",
  "catching up",
  "in recovery",
  "promoting",
  "removed",
]);

/** The local server answers queries, also as a primary whose lease is over. A witness has none, and so no start of one. */
export function isUp({ self }: NodeView): boolean {
  return upStates.has(self.state) && self.postmasterStartTime !== null;
}

/** Up and not on its way to another role. */
const replicaStates: ReadonlySet<ServerState> = new Set(["running", "streaming", "catching up", "in recovery"]);

/**
 * Ordinary clients may write here now: the lease is live, which a quorum confirmed within the lease time, and the
 * promotion is open (its marker is in the WAL). A leader election alone does not end that, so it does not end the 200.
 */
export function isWritablePrimary(view: NodeView): boolean {
  const { self } = view;
  return self.role === "primary" && self.writable && (self.leaseRemainingMs ?? 0) > 0;
}

/** The words of Patroni for how a standby gets its WAL. */
export function replicationState(view: NodeView): HealthQuery["replicationState"] {
  if (view.self.role !== "standby") return null;
  if (view.self.state === "streaming") return "streaming";
  return replicaStates.has(view.self.state) ? "in archive recovery" : null;
}

function isReplica(view: NodeView, query: HealthQuery): boolean {
  const { self } = view;
  if (self.role !== "standby" || !replicaStates.has(self.state) || self.diverged === true) return false;
  if (query.replicationState !== null && replicationState(view) !== query.replicationState) return false;
  return withinLag(view, query);
}

/** Not knowing how far behind the replica is counts as too far. */
function withinLag(view: NodeView, query: HealthQuery): boolean {
  if (query.lagBytes === null) return true;
  return view.self.lagBytes !== null && view.self.lagBytes <= query.lagBytes;
}

function isBalancedReplica(view: NodeView, query: HealthQuery): boolean {
  return isReplica(view, query) && !view.self.tags.noloadbalance && ownMember(view)?.maintenance === undefined;
}

/** What the cluster has written down of this node. */
export function ownMember(view: NodeView): MemberView | undefined {
  return view.members.find((member) => member.id === view.self.id);
}

function isSynchronous(view: NodeView): boolean {
  const own = ownMember(view);
  return own?.syncState === "sync" || own?.syncState === "quorum";
}

/** The agent's loop is late: over one lease on the primary, over two elsewhere. */
export function isAlive(view: NodeView): boolean {
  const limitMs = view.self.role === "primary" ? view.leaseMs : 2 * view.leaseMs;
  return view.leaseMs === 0 || view.self.loopAgeMs <= limitMs;
}

const primary: HealthCheck = isWritablePrimary;
const asynchronous: HealthCheck = (view, query) => isBalancedReplica(view, query) && !isSynchronous(view);

/** Its confirmation counts for a commit: nothing that was acknowledged is lost with it. */
const isSynchronousReplica: HealthCheck = (view, query) => isBalancedReplica(view, query) && isSynchronous(view);
const nobody: HealthCheck = () => false;

export const healthChecks: Readonly<Record<string, HealthCheck>> = {
  "/": primary,
  "/primary": primary,
  // Patroni's name of old, in configurations of old.
  "/master": primary,
  "/read-write": primary,
  "/leader": primary,
  "/replica": isBalancedReplica,
  "/read-only": (view, query) => isWritablePrimary(view) || isBalancedReplica(view, query),
  // There are no standby clusters: nobody leads one.
  "/standby-leader": nobody,
  "/standby_leader": nobody,
  "/sync": isSynchronousReplica,
  "/synchronous": isSynchronousReplica,
  "/read-only-sync": (view, query) => isWritablePrimary(view) || isSynchronousReplica(view, query),
  "/read-only-synchronous": (view, query) => isWritablePrimary(view) || isSynchronousReplica(view, query),
  "/quorum": isSynchronousReplica,
  "/read-only-quorum": (view, query) => isWritablePrimary(view) || isSynchronousReplica(view, query),
  "/async": asynchronous,
  "/asynchronous": asynchronous,
  "/health": isUp,
  "/liveness": isAlive,
  "/readiness": (view, query) => isWritablePrimary(view) || isReady(view, query),
};

function isReady(view: NodeView, query: HealthQuery): boolean {
  if (query.lagBytes === null || query.mode !== "write") return isReplica(view, query);
  // What has arrived counts, not what is applied: the lag less what waits to be replayed.
  return isReplica(view, { ...query, lagBytes: query.lagBytes + unappliedBytes(view) });
}

function unappliedBytes(view: NodeView): number {
  const { receiveLsn, replayLsn } = view.self;
  if (receiveLsn === null || replayLsn === null) return 0;
  return Math.max(0, lsnDifference(receiveLsn, replayLsn));
}

/** A tag that the node does not have never matches (Patroni's rule). */
export function tagsMatch(view: NodeView, wanted: HealthQuery["tags"]): boolean {
  const tags = patroniTags(view.self.tags);
  return wanted.every(({ name, value }) => Object.hasOwn(tags, name) && String(tags[name]) === value.toLowerCase());
}

/** Tags by the names that operators write. */
export function patroniTags(tags: NodeView["self"]["tags"]): Record<string, boolean | number | string> {
  const { site, novote, replicatefrom } = tags;
  return {
    ...tags.custom,
    ...(site && { site }),
    ...(novote && { novote }),
    ...(replicatefrom && { replicatefrom }),
    nofailover: tags.nofailover,
    failover_priority: tags.failoverPriority,
    nosync: tags.nosync,
    noloadbalance: tags.noloadbalance,
  };
}
