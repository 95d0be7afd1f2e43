/**
 * Prometheus metrics of one node: `pg_replica_*` (base units, labels cluster and node) and Patroni's names alongside them
 * (labels scope and name), so that dashboards and alerts made for Patroni keep working. Unknown values are omitted
 * rather than shown as 0.
 */

import Counter from "prom-client/lib/counter.js";
import Gauge from "prom-client/lib/gauge.js";
import Registry from "prom-client/lib/registry.js";
import { diagnose } from "../control/diagnosis/diagnosis.js";
import { failoverOutlook } from "../control/diagnosis/outlook.js";
import type { ServerState } from "../control/peers/gossip.js";
import type { Finding } from "../control/values/findings.js";
import { commitCopies } from "../control/view/copies.js";
import { recentlyLostTransactions } from "../control/view/losses.js";
import type { MemberView, NodeView } from "../control/view/node-view.js";
import { dcsLastSeen, isUnlocked, toBytes } from "./bodies.js";
import type { Metric } from "./features.js";
import { httpFeatures } from "./features.js";
import { isStandbyLeader, isUp, isWritablePrimary, ownMember, replicationState } from "./health.js";

interface MemberMetric {
  readonly name: string;
  readonly help: string;
  readonly value: (member: MemberView, nowMs: number) => number | null;
}

const flag = (value: boolean): number => (value ? 1 : 0);
const seconds = (milliseconds: number | null): number | null => (milliseconds === null ? null : milliseconds / 1000);
/** PostgreSQL's format, "2026-01-02 03:04:05.6+00", is not one that Date.parse is required to accept. */
const startTime = (view: NodeView): number | null => {
  const text = view.self.postmasterStartTime ?? "";
  const atMs = Date.parse(text.replace(" ", "T").replace(/([+-]\d\d)$/, "$1:00"));
  return Number.isNaN(atMs) ? null : atMs / 1000;
};
const isRemoved = (view: NodeView): boolean => view.self.state === "removed";
/** A removed node has no member record, so check whether it has a server. */
const isWitness = (view: NodeView): boolean =>
  isRemoved(view) ? view.self.postmasterStartTime === null : ownMember(view)?.role === "witness";
/** Wraps a server metric so that a witness omits it. */
const ofServer =
  (value: (view: NodeView) => number | null) =>
  (view: NodeView): number | null =>
    isWitness(view) ? null : value(view);
/** Wraps a cluster metric so that a removed node omits it, instead of reporting a stale value forever. */
const ofCluster =
  (value: (view: NodeView) => number | null) =>
  (view: NodeView): number | null =>
    isRemoved(view) ? null : value(view);
const up = ofServer((view) => flag(isUp(view)));
const ownWriteLsn = (view: NodeView): number | null =>
  view.self.role === "primary" ? toBytes(ownMember(view)?.lsn ?? view.self.flushLsn) : null;

const findingCount = (level: Finding["level"]) =>
  ofCluster((view) => {
    const { findings, mismatches = [] } = ownMember(view) ?? {};
    return findings === undefined
      ? null
      : [...findings, ...mismatches].filter((finding) => finding.level === level).length;
  });

const ownMetrics: readonly Metric[] = [
  { name: "up", help: "1 if the local PostgreSQL server answers; absent on a witness.", value: up },
  {
    name: "writable",
    help: "1 if this node accepts writes from ordinary clients.",
    value: (view) => flag(isWritablePrimary(view)),
  },
  { name: "primary", help: "1 if this node is the primary.", value: (view) => flag(isWritablePrimary(view)) },
  {
    name: "standby",
    help: "1 if this node is a standby; 0 when it was removed from the cluster.",
    value: (view) => flag(view.self.role === "standby" && !isRemoved(view)),
  },
  {
    name: "streaming",
    help: "1 if this standby receives WAL from the primary.",
    value: (view) => flag(view.self.role === "standby" && view.self.state === "streaming"),
  },
  {
    name: "lease_remaining_seconds",
    help: "Time until this node's lease expires; absent without a lease.",
    value: (view) => seconds(view.self.leaseRemainingMs),
  },
  {
    name: "lease_lapses_total",
    help: "Number of times that the lease has timed out since the server started.",
    value: (view) => view.self.lapses?.count ?? null,
  },
  {
    name: "lease_lapse_seconds_total",
    help: "Total duration of the lease's lapses, during which writes waited or were refused.",
    value: (view) => seconds(view.self.lapses?.totalMs ?? null),
  },
  {
    name: "lost_transactions",
    help: "Committed transactions that failovers were found to have lost in the last day; absent while that is unknown.",
    value: ofCluster((view) => recentlyLostTransactions(view.losses)),
  },
  {
    name: "commit_copies",
    help: "Least number of nodes that have a commit on disk when it is acknowledged; absent without a primary.",
    value: ofCluster(commitCopies),
  },
  {
    name: "failover_ready",
    help: "1 if an automatic failover would succeed if the primary failed now.",
    value: ofCluster((view) => flag(failoverOutlook(view).ready)),
  },
  {
    name: "readiness_errors",
    help: "Number of errors found by this node's readiness checks.",
    value: findingCount("error"),
  },
  {
    name: "readiness_warnings",
    help: "Number of warnings from this node's readiness checks.",
    value: findingCount("warning"),
  },
  {
    name: "readiness_unknown",
    help: "Number of this node's readiness checks that could not run.",
    value: findingCount("unknown"),
  },
  { name: "lease_duration_seconds", help: "Duration of the primary's lease.", value: (view) => seconds(view.leaseMs) },
  { name: "timeline", help: "Timeline of the local server.", value: (view) => view.self.timeline },
  {
    name: "wal_receive_position_bytes",
    help: "Position up to which WAL has been received.",
    value: (view) => toBytes(view.self.receiveLsn),
  },
  {
    name: "wal_replay_position_bytes",
    help: "Position up to which WAL has been replayed.",
    value: (view) => toBytes(view.self.replayLsn),
  },
  {
    name: "wal_flush_position_bytes",
    help: "Position up to which WAL is on disk.",
    value: (view) => toBytes(view.self.flushLsn),
  },
  { name: "wal_write_position_bytes", help: "Position up to which the primary has written WAL.", value: ownWriteLsn },
  { name: "replay_paused", help: "1 if replay is paused.", value: (view) => flag(view.self.replayPaused) },
  {
    name: "replay_delay_seconds",
    help: "This standby's recovery_min_apply_delay; 0 on a primary.",
    value: ofServer((view) => seconds(view.self.replayDelayMs ?? 0)),
  },
  { name: "lag_bytes", help: "WAL by which this node is behind the primary.", value: (view) => view.self.lagBytes },
  {
    name: "lag_seconds",
    help: "Age of the last replayed transaction; 0 if the standby is streaming and has replayed all WAL.",
    value: (view) => view.self.lagSeconds,
  },
  {
    name: "standby_cluster",
    help: "1 if this cluster follows an upstream and has no primary.",
    value: (view) => flag(view.standbyCluster !== undefined),
  },
  {
    name: "follows_archive",
    help: "1 on the leader of a standby cluster whose only upstream is an archive.",
    value: (view) => flag(isStandbyLeader(view) && view.standbyCluster?.hosts.length === 0),
  },
  { name: "raft_term", help: "Current Raft term of this node.", value: (view) => view.self.term },
  {
    name: "raft_leader",
    help: "1 if this node is the Raft leader.",
    value: (view) => flag(view.self.raftRole === "leader"),
  },
  { name: "raft_commit_index", help: "Index of the last committed entry.", value: (view) => view.commit },
  { name: "raft_applied_index", help: "Index of the last applied entry.", value: (view) => view.applied },
  {
    name: "quorum",
    help: "1 if a majority confirmed this node's state within the last lease period; absent on a removed node.",
    value: ofCluster((view) => flag(view.quorum)),
  },
  { name: "token_term", help: "Raft term of the current promotion token.", value: (view) => view.token?.term ?? null },
  {
    name: "token_index",
    help: "Log index of the current promotion token.",
    value: (view) => view.token?.index ?? null,
  },
  {
    name: "failover_in_progress",
    help: "1 while a new primary is being chosen or promoted.",
    value: ofCluster((view) => flag(view.phase !== "steady" && view.phase !== "empty")),
  },
  {
    name: "waiting",
    help: "1 while the cluster is blocked, for example when commits wait for standbys; pg_replica list shows the cause.",
    value: ofCluster((view) => flag(view.waitingFor !== null)),
  },
  { name: "paused", help: "1 if automatic failover is paused.", value: ofCluster((view) => flag(view.paused)) },
  {
    name: "maintenance",
    help: "1 while this node is in maintenance (pg_replica maintenance); use it to silence alerts.",
    value: (view) => flag(ownMember(view)?.maintenance !== undefined),
  },
  { name: "members", help: "Number of members of the cluster.", value: (view) => view.members.length },
  {
    name: "pending_restart",
    help: "1 if a setting requires a server restart.",
    value: (view) => flag(view.self.pendingRestart),
  },
  {
    name: "loop_age_seconds",
    help: "Time since the agent's loop was last completed.",
    value: (view) => seconds(view.self.loopAgeMs),
  },
  {
    name: "loop_lag_seconds",
    help: "Longest stall of the agent's event loop in the last 10 seconds.",
    value: (view) => seconds(view.self.loopLagMs),
  },
  {
    name: "longest_stall_seconds",
    help: "Longest stall of the agent's event loop in the last 5 minutes.",
    value: (view) => seconds(view.self.longestStallMs),
  },
  {
    name: "unfit",
    help: "1 while this node holds the lease and its server is unresponsive or stopping.",
    value: (view) => flag(view.self.unfit !== null),
  },
  {
    name: "wal_volume_free_bytes",
    help: "Free space on the volume that holds pg_wal.",
    value: (view) => view.self.walFreeBytes,
  },
  {
    name: "certificate_expiry_timestamp_seconds",
    help: "Expiry of this node's peer certificate (Unix time); absent without TLS.",
    value: (view) => seconds(view.self.certificateEndMs),
  },
  { name: "postmaster_start_time_seconds", help: "When the local server was started (Unix time).", value: startTime },
];

const memberMetrics: readonly MemberMetric[] = [
  {
    name: "member_lag_bytes",
    help: "WAL by which a member is behind the primary.",
    value: (member) => member.lagBytes,
  },
  {
    name: "member_last_seen_timestamp_seconds",
    help: "When this node last heard from a member (Unix time).",
    value: (member, nowMs) => (member.lastSeenMs === null ? null : seconds(nowMs - member.lastSeenMs)),
  },
  {
    name: "member_reachable",
    help: "1 if a member was heard from within the last lease period.",
    value: (member) => flag(member.state !== "unreachable"),
  },
  {
    name: "member_maintenance",
    help: "1 while a member is in maintenance.",
    value: (member) => flag(member.maintenance !== undefined),
  },
  {
    name: "member_voter",
    help: "1 if a member votes.",
    value: (member) => flag(member.raftRole === "voter" || member.raftRole === "leader"),
  },
];

/** Patroni's numbers for a server's state (patroni_postgres_state). */
const stateNumbers: Readonly<Record<ServerState, number>> = {
  starting: 6,
  running: 5,
  streaming: 5,
  "catching up": 5,
  "in recovery": 5,
  promoting: 5,
  stopping: 11,
  stopped: 12,
  rejoining: 12,
  cloning: 4,
  removed: 5,
  unreachable: 14,
};

const patroniMetrics: readonly Metric[] = [
  { name: "version", help: "pg_replica's version, as MMmmpp.", value: (view) => versionNumber(view.version) },
  { name: "postgres_running", help: "1 if PostgreSQL is running.", value: up },
  { name: "postmaster_start_time", help: "Unix time of the server's start.", value: startTime },
  { name: "primary", help: "1 if this node is the leader.", value: (view) => flag(isWritablePrimary(view)) },
  {
    name: "standby_leader",
    help: "1 if this node is the leader of a standby cluster.",
    value: (view) => flag(isStandbyLeader(view)),
  },
  {
    name: "replica",
    help: "1 if this node is a replica.",
    value: (view) => flag(view.self.role === "standby" && !isStandbyLeader(view)),
  },
  { name: "sync_standby", help: "1 if this node is a sync standby.", value: (view) => flag(ownSync(view) === "sync") },
  {
    name: "quorum_standby",
    help: "1 if this node is a quorum standby.",
    value: (view) => flag(ownSync(view) === "quorum"),
  },
  {
    name: "xlog_location",
    help: "Current location of the WAL, 0 on a replica.",
    value: (view) => ownWriteLsn(view) ?? 0,
  },
  {
    name: "xlog_received_location",
    help: "Location of the received WAL, 0 on the primary.",
    value: (view) => (view.self.role === "primary" ? 0 : toBytes(view.self.receiveLsn)),
  },
  {
    name: "xlog_replayed_location",
    help: "Location of the replayed WAL, 0 on the primary.",
    value: (view) => (view.self.role === "primary" ? 0 : toBytes(view.self.replayLsn)),
  },
  {
    name: "xlog_replayed_timestamp",
    help: "Commit time of the last replayed transaction (Unix time); 0 on the primary or if there is none.",
    value: ofServer((view) => seconds(view.self.replayedCommitAtMs ?? 0)),
  },
  { name: "xlog_paused", help: "1 if replay is paused.", value: (view) => flag(view.self.replayPaused) },
  {
    name: "postgres_streaming",
    help: "1 if PostgreSQL is streaming.",
    value: (view) => flag(replicationState(view) === "streaming"),
  },
  {
    name: "postgres_in_archive_recovery",
    help: "1 if this replica is not streaming.",
    value: (view) => flag(replicationState(view) === "in archive recovery"),
  },
  { name: "postgres_server_version", help: "Version of PostgreSQL.", value: (view) => view.self.serverVersionNum },
  { name: "postgres_timeline", help: "Timeline of this node.", value: (view) => view.self.timeline },
  { name: "postgres_state", help: "State of PostgreSQL.", value: ofServer((view) => stateNumbers[view.self.state]) },
  {
    name: "cluster_unlocked",
    help: "1 if the cluster has no leader.",
    value: ofCluster((view) => flag(isUnlocked(view))),
  },
  {
    name: "dcs_last_seen",
    help: "When this node last knew a Raft leader (Unix time); 0 if it has not since its start.",
    value: ofCluster(dcsLastSeen),
  },
  ...["failsafe_mode_enabled", "failsafe_mode_is_active", "failsafe_member"].map((name) => ({
    name,
    help: "Always 0, because a primary never accepts writes without a majority.",
    value: () => 0,
  })),
  {
    name: "pending_restart",
    help: "1 if the server needs a restart.",
    value: (view) => flag(view.self.pendingRestart),
  },
  { name: "is_paused", help: "1 if automatic failover is off.", value: ofCluster((view) => flag(view.paused)) },
  {
    name: "failover_priority",
    help: "Failover priority of this node; 0: never promoted.",
    value: (view) => (view.self.tags.nofailover ? 0 : view.self.tags.failoverPriority),
  },
];

function ownSync(view: NodeView): MemberView["syncState"] {
  return ownMember(view)?.syncState ?? null;
}

/** "1.2.3" -> 10203, as Patroni numbers its versions; a build without a version has none. */
function versionNumber(version: string): number | null {
  const match = /^(\d+)\.(\d+)\.(\d+)/.exec(version);
  return match === null ? null : Number(match[1]) * 10_000 + Number(match[2]) * 100 + Number(match[3]);
}

/** The `pg_replica_*` metrics that have at most one sample. */
export function nodeMetrics(): Metric[] {
  return [...ownMetrics, ...httpFeatures.parts.flatMap(({ metrics = [] }) => metrics)];
}

export const metricsContentType = Registry.PROMETHEUS_CONTENT_TYPE;

/**
 * Renders /metrics. Each scrape uses a new registry, so that a value that becomes unknown leaves no stale sample.
 * @param nowMs the wall-clock time, used to convert ages to timestamps
 */
export function renderMetrics(view: NodeView, nowMs: number = Date.now()): Promise<string> {
  const registry = new Registry();
  const own = { cluster: view.clusterId ?? "", node: view.self.name };
  const patroni = { scope: view.clusterName ?? view.clusterId ?? "", name: view.self.name };
  addInfo(registry, view, own);
  for (const metric of nodeMetrics()) addSample(registry, "pg_replica_", metric, view, own);
  for (const metric of memberMetrics) addMemberSamples(registry, metric, view, own, nowMs);
  addFindings(registry, view, own);
  for (const metric of patroniMetrics) addSample(registry, "patroni_", metric, view, patroni);
  return registry.metrics();
}

function addInfo(registry: Registry, view: NodeView, labels: Record<string, string>): void {
  const all = { ...labels, version: view.version, server_version: view.self.serverVersion ?? "" };
  gauge(registry, "pg_replica_info", "Versions of this node; always 1.", Object.keys(all)).set(all, 1);
  const names = [...Object.keys(labels), "member", "site", "upstream"];
  const info = gauge(registry, "pg_replica_member_info", "Site and upstream of a member; always 1.", names);
  for (const { name, tags, upstream } of isRemoved(view) ? [] : view.members) {
    info.set({ ...labels, member: name, site: tags.site ?? "", upstream: upstream ?? "" }, 1);
  }
}

/** Every node exports the findings of all members, so that an alert also covers a node that is not scraped. */
function addFindings(registry: Registry, view: NodeView, labels: Record<string, string>): void {
  const help = "Number of findings that pg_replica doctor would show; member is empty for the cluster as a whole.";
  const findings = gauge(registry, "pg_replica_findings", help, [...Object.keys(labels), "member", "check", "level"]);
  for (const { node, check, level } of isRemoved(view) ? [] : diagnose(view)) {
    findings.inc({ ...labels, member: node ?? "", check, level });
  }
}

function addSample(
  registry: Registry,
  prefix: string,
  metric: Metric,
  view: NodeView,
  labels: Record<string, string>,
): void {
  const value = metric.value(view);
  if (value === null) return;
  const Type = metric.name.endsWith("_total") ? Counter : Gauge;
  const options = { name: prefix + metric.name, help: metric.help, labelNames: Object.keys(labels) };
  new Type({ ...options, registers: [registry] }).inc(labels, value);
}

function addMemberSamples(
  registry: Registry,
  metric: MemberMetric,
  view: NodeView,
  labels: Record<string, string>,
  nowMs: number,
): void {
  const target = gauge(registry, `pg_replica_${metric.name}`, metric.help, [...Object.keys(labels), "member"]);
  for (const member of isRemoved(view) ? [] : view.members) {
    const value = metric.value(member, nowMs);
    if (value !== null) target.set({ ...labels, member: member.name }, value);
  }
}

function gauge(registry: Registry, name: string, help: string, labelNames: string[]): Gauge {
  return new Gauge({ name, help, labelNames, registers: [registry] });
}
