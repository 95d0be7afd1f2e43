/** The JSON bodies, in Patroni's shape: /patroni (also the body of every health check), /cluster, /history. */

import type { ServerState } from "../control/peers/gossip.js";
import type { Lsn } from "../control/values/lsn.js";
import { lsnDifference } from "../control/values/lsn.js";
import type { Token } from "../control/values/token.js";
import { formatToken, tokensEqual } from "../control/values/token.js";
import type { MemberView, NodeView } from "../control/view/node-view.js";
import { standbyLeaderOf } from "../control/view/progress.js";
import { isStandbyLeader, isWritablePrimary, ownMember, patroniTags, replicationState } from "./health.js";

/**
 * The release of Patroni whose API these bodies follow. Clients choose by it which states to expect, so it is shown even
 * when versions are hidden.
 */
const patroniApiVersion = "4.1.0";

/** Hides software versions from unauthenticated callers. */
export function withoutVersions(view: NodeView): NodeView {
  const members = view.members.map(({ serverVersion: _, ...member }) => ({ ...member, version: null }));
  return { ...view, version: "", self: { ...view.self, serverVersionNum: null, serverVersion: null }, members };
}

/** Describes this node. `token` is the fencing token of the latest promotion that it has seen. */
export function nodeBody(view: NodeView): Record<string, unknown> {
  const { self } = view;
  const state = replicationState(view);
  return {
    // Patroni reports a standby as "running", and its WAL source in `replication_state`.
    state: state === null ? patroniState(self.state) : "running",
    role: isStandbyLeader(view) ? "standby_leader" : patroniRole(self.role),
    ...(view.version === "" ? {} : { server_version: self.serverVersionNum }),
    postmaster_start_time: self.postmasterStartTime,
    timeline: self.timeline,
    xlog: xlog(view),
    ...(state === null ? {} : { replication_state: state }),
    ...syncFlag(ownMember(view)),
    tags: patroniTags(self.tags),
    ...(self.diverged ? { diverged: true } : {}),
    ...(self.pendingRestart ? { pending_restart: true } : {}),
    ...scheduledRestartBody(ownMember(view)),
    ...(view.paused ? { pause: true } : {}),
    ...(ownMember(view)?.maintenance === undefined ? {} : { maintenance: true }),
    cluster_unlocked: isUnlocked(view),
    dcs_last_seen: dcsLastSeen(view),
    database_system_identifier: view.systemIdentifier,
    token: self.token === null ? null : formatToken(self.token),
    writable: isWritablePrimary(view),
    lease_remaining_ms: self.leaseRemainingMs,
    raft: { role: self.raftRole, term: self.term, leader: view.leader, quorum: view.quorum },
    patroni: { version: patroniApiVersion, scope: view.clusterName ?? view.clusterId, name: self.name },
    ...(view.version === "" ? {} : { pg_replica: { version: view.version } }),
  };
}

/** Clients test for the presence of the key, not for its value. */
function syncFlag(member: MemberView | undefined): Record<string, true> {
  const role = member === undefined ? null : memberRole(member);
  return role === "sync_standby" || role === "quorum_standby" ? { [role]: true } : {};
}

/** When this node last knew a Raft leader, in whole seconds since 1970, or 0 if it never has. */
export function dcsLastSeen({ self }: NodeView): number {
  return Math.floor((self.leaderSeenAtMs ?? 0) / 1000);
}

function xlog(view: NodeView): Record<string, unknown> {
  const { self } = view;
  if (self.role === "primary") {
    return { location: toBytes(ownMember(view)?.lsn ?? self.flushLsn) };
  }
  return {
    received_location: toBytes(self.receiveLsn),
    replayed_location: toBytes(self.replayLsn),
    replayed_timestamp: self.replayedCommitAtMs === undefined ? null : new Date(self.replayedCommitAtMs).toISOString(),
    paused: self.replayPaused,
  };
}

/** True if no node is known to hold the lease. */
export function isUnlocked(view: NodeView): boolean {
  return (view.standbyCluster?.leader ?? view.primary) === null || view.phase === "recruit" || !view.quorum;
}

/** @param nowMs the wall-clock time, used to convert ages to timestamps */
export function clusterBody(view: NodeView, nowMs: number = Date.now()): Record<string, unknown> {
  return {
    members: view.members.map((member) => clusterMember(member, view, nowMs)),
    scope: view.clusterName ?? view.clusterId,
    ...(view.paused ? { pause: true } : {}),
    ...(view.scheduled === null ? {} : { scheduled_switchover: scheduledBody(view.scheduled) }),
  };
}

function scheduledRestartBody(member: MemberView | undefined): Record<string, unknown> {
  if (member?.scheduledRestart === undefined) return {};
  const { dueMs, pendingOnly, role, olderThan } = member.scheduledRestart;
  const schedule = new Date(dueMs).toISOString();
  return { scheduled_restart: { schedule, restart_pending: pendingOnly, role, postgres_version: olderThan } };
}

function scheduledBody({ atMs, from, to }: NonNullable<NodeView["scheduled"]>): Record<string, unknown> {
  return { at: new Date(atMs).toISOString(), from, ...(to === null ? {} : { to }) };
}

function clusterMember(member: MemberView, view: NodeView, nowMs: number): Record<string, unknown> {
  const leader = member.role === "primary";
  const seen = member.lsn !== null;
  return {
    name: member.name,
    role: leader ? "leader" : member === standbyLeaderOf(view) ? "standby_leader" : memberRole(member),
    state: memberState(member, view),
    ...(member.apiUrl === null ? {} : { api_url: member.apiUrl }),
    host: member.host,
    port: member.port,
    // check_patroni fails on a replica without this key, even one that is down.
    timeline: member.timeline,
    ...(seen ? { lsn: member.lsn } : {}),
    // Patroni writes "unknown" for a member that has not reported its position.
    ...(leader ? {} : { lag: member.lagBytes ?? "unknown" }),
    ...(leader || member.role === "witness" ? {} : positions(member)),
    ...(member.pendingRestart ? { pending_restart: true } : {}),
    ...scheduledRestartBody(member),
    tags: patroniTags(member.tags),
    ...(member.maintenance === undefined ? {} : { maintenance: true }),
    raft_role: member.raftRole,
    last_seen: member.lastSeenMs === null ? null : new Date(nowMs - member.lastSeenMs).toISOString(),
    ...(leader && view.token !== null ? { token: formatToken(view.token) } : {}),
  };
}

/** Clients count "in archive recovery" as healthy, so it must not describe a standby that has no source of WAL. */
function memberState(member: MemberView, view: NodeView): string {
  const readsArchive = member.readsArchive || (member === standbyLeaderOf(view) && view.standbyCluster?.readsArchive);
  return member.state === "in recovery" && readsArchive ? "in archive recovery" : patroniState(member.state);
}

function positions({ receiveLsn, receiveLagBytes, lsn, lagBytes }: MemberView): Record<string, unknown> {
  return {
    receive_lsn: receiveLsn ?? "unknown",
    receive_lag: receiveLagBytes ?? "unknown",
    replay_lsn: lsn ?? "unknown",
    replay_lag: lagBytes ?? "unknown",
  };
}

function memberRole(member: MemberView): string {
  if (member.role === "witness") return "witness";
  if (member.syncState === "sync") return "sync_standby";
  return member.syncState === "quorum" ? "quorum_standby" : "replica";
}

/**
 * Returns Patroni's rows: [ended timeline, switch LSN, reason, time, new leader]. The first two are null for promotions whose
 * switch point is no longer retained.
 */
export function historyBody(view: NodeView): ReadonlyArray<readonly unknown[]> {
  const forkOf = (token: Token | null) => view.forks.find((fork) => token !== null && tokensEqual(fork.token, token));
  let before: number | null = null;
  return view.history
    .filter((entry) => entry.kind === "opened")
    .map((entry) => {
      const fork = forkOf(entry.token);
      const ended = fork === undefined ? null : (before ?? fork.timeline - 1);
      before = fork?.timeline ?? null;
      return [ended, toBytes(fork?.forkLsn), entry.text, new Date(entry.atMs).toISOString(), entry.node];
    });
}

/** Settings that hold for the whole cluster, by Patroni's names where it has them. */
export function configBody(view: NodeView): Record<string, unknown> {
  return {
    ttl: view.leaseMs / 1000,
    maximum_lag_on_failover: view.self.maximumLagOnFailover,
    synchronous_mode: view.synchronous === "quorum" ? "quorum" : "off",
    pause: view.paused,
    postgresql: { use_pg_rewind: true, use_slots: true },
    pg_replica: { failover_timeout_ms: view.leaseMs, synchronous: view.synchronous },
  };
}

function patroniRole(role: NodeView["self"]["role"]): string {
  switch (role) {
    case "primary":
      return "primary";
    case "standby":
    case "promoting":
      return "replica";
    case "stopped":
      return "uninitialized";
  }
}

/** Translates a state to Patroni's name for it, if there is one. */
function patroniState(state: ServerState): string {
  switch (state) {
    case "catching up":
    case "promoting":
      return "running";
    case "cloning":
      return "creating replica";
    default:
      return state;
  }
}

/** Converts an LSN to a byte offset, as Patroni reports it. */
export function toBytes(lsn: Lsn | null | undefined): number | null {
  return lsn === null || lsn === undefined ? null : lsnDifference(lsn, "0/0");
}
