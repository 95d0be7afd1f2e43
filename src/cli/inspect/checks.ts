/** Describes the readiness checks, for `doctor` and docs/reference/checks.md. The agent knows only their names. */

import type { CheckName } from "../../control/values/findings.js";

/** The section is a path below docs/. */
type Description = readonly [section: string, verifies: string];

const descriptions: Readonly<Record<CheckName, Description>> = {
  address: [
    "operating/nodes.md#addresses-and-identity",
    "Each node has an address of its own, listens on it, and is not a copy on another machine. A node that `setup` created also tells the other nodes its current address and ports.",
  ],
  archive: ["operating/archiving.md#gaps-in-the-archive", "A change of primary would keep all unarchived WAL."],
  archiver: ["reference/checks.md#stalls", "Archiving advances."],
  backup: [
    "operating/backups.md#monitoring",
    "Backups succeed on schedule and pass their verification, a restore to the present time is possible, and the node can use the repository.",
  ],
  clients: [
    "operating/standby-clusters.md#checking-that-it-is-ready",
    "A node of a standby cluster has the upstream's access rules, and TLS if they need it.",
  ],
  clock: ["reference/failure-modes.md#clocks", "The nodes' clocks agree."],
  collation: [
    "operating/upgrades.md#operating-system-upgrades",
    "The node has the primary's collation versions and architecture.",
  ],
  compare: [
    "operating/compare.md#if-nodes-differ",
    "No comparison has found the node's data to be different or unreadable, and no database may have been copied wrongly when the node was cloned.",
  ],
  config: ["operating/parameters.md", "The node runs with the cluster configuration."],
  configuration: [
    "reference/server-configuration.md#invalid-configuration",
    "PostgreSQL accepts the configuration files on disk.",
  ],
  copies: [
    "concepts/guarantees.md#a-single-copy-in-quorum-mode",
    "In quorum mode, a standby confirms each commit, provided that the cluster has a standby that is meant to.",
  ],
  copy: ["reference/rejoin.md#re-cloning", "A base backup could read the data directory."],
  crash: [
    "reference/failure-modes.md#a-crash-on-a-healthy-host",
    "In asynchronous mode, the node could hand over its WAL after a crash, and `crash_recovery_timeout` is 0 or at least 5 s.",
  ],
  credentials: ["operating/credentials.md", "Secrets and certificates load, and no rotation is due or unfinished."],
  database: [
    "operating/troubleshooting.md#the-agents-database-is-missing",
    "The agents' database exists on the primary.",
  ],
  debian: [
    "setup/debian.md",
    "Debian's tools, such as `pg_lsclusters`, list the node under the PostgreSQL version that it runs. The configuration that those tools keep for the node has no settings or files that the server would ignore.",
  ],
  drift: ["operating/parameters.md#drift", "Parameters and access rules match the primary's."],
  failover: [
    "operating/troubleshooting.md#a-failover-would-not-work",
    "A majority and a candidate would remain without the primary.",
  ],
  fallback: [
    "operating/parameters.md#if-a-server-does-not-start",
    "The node has not returned to an earlier configuration after failed starts.",
  ],
  feature: ["internals/containment.md", "No optional part of the agent has had an internal error in the last minute."],
  generation: ["operating/restore.md#what-happens", "No node keeps its server down for a restore or a major upgrade."],
  hba: ["operating/parameters.md", "PostgreSQL accepts `pg_hba.conf`."],
  hooks: ["reference/hooks.md", "Hook programs are executable."],
  ident: ["operating/parameters.md", "PostgreSQL accepts `pg_ident.conf`."],
  indexes: ["operating/upgrades.md#afterwards", "No index still has to be rebuilt after a major upgrade."],
  lag: [
    "concepts/guarantees.md#data-loss-in-asynchronous-mode",
    "`maximum_lag_on_failover` is high enough for the load: the primary seldom commits more than that amount of WAL in one second. This is checked only in asynchronous mode, and only if that limit applies.",
  ],
  lapses: [
    "reference/connections.md#while-the-lease-has-lapsed",
    "The lease has lapsed fewer than 10 times in the last hour, the agent has not recently been blocked by its own work for half the lease's duration, and `lease_wait` is long enough for `failover_delay`.",
  ],
  latency: ["operating/sites.md", "Round trips take at most a quarter of the lease."],
  link: [
    "reference/failure-modes.md#the-network-and-the-whole-cluster",
    "The node can connect to every running agent.",
  ],
  login: [
    "setup/security.md#the-replication-role",
    "The other servers' ports are open, and replication and rewind logins work.",
  ],
  loss: [
    "operating/rejoin.md#lost-commits",
    "No failover in the last day is known or suspected to have lost commits, and the node keeps no WAL of lost commits.",
  ],
  memory: ["reference/server-configuration.md#memory", "`shared_buffers` fits into the node's memory."],
  node: ["operating/troubleshooting.md#a-node-does-not-start", "The node is up, and streams if it is a standby."],
  operation: ["operating/operations.md#failures", "The newest operation has not failed or stopped advancing."],
  pooler: [
    "reference/proxy-failures.md#checks",
    "Each proxy follows the cluster, accepts and makes new connections, and locks no client out. It looks passwords up in the database, instead of keeping copies that can become outdated.",
  ],
  pools: ["setup/planning.md#sizing", "The proxies' pools cannot together take all of `max_connections`."],
  priority: [
    "operating/nodes.md#tags",
    "No node outranks another only because it has no `failover_priority` tag, and so gets the default of 100.",
  ],
  reclone: ["operating/rejoin.md#a-node-keeps-its-data", "No automatic rewind or re-clone is being held back."],
  recovery: [
    "reference/failure-modes.md#a-disk-that-loses-wal",
    "The node's disk has lost no WAL, and no check of its data files after a crash is outstanding.",
  ],
  repair: [
    "reference/server-configuration.md#invalid-configuration",
    "No repair has left an include disabled or a secret in a readable file.",
  ],
  replay: ["reference/checks.md#stalls", "Replay advances."],
  resources: [
    "reference/server-configuration.md#what-pg_replica-uses",
    "Enough workers, slots and WAL senders remain beside those of pg_replica.",
  ],
  restart: ["operating/restarts.md", "Libraries, programs, directories, TLS files and memory settings allow a start."],
  settings: [
    "operating/parameters.md",
    "No setting, such as `fsync = off`, endangers the data, replication or a promotion.",
  ],
  shutdown: ["reference/time-limits.md#shutdowns", "No smart shutdown is waiting for clients."],
  slots: ["operating/slots.md", "A change of primary would keep every replication slot."],
  slotsync: ["reference/checks.md#stalls", "The copies of slots advance."],
  space: [
    "reference/slots.md#when-a-standby-runs-short-of-space",
    "A standby has `pg_replica.wal_space_reserve` free for WAL, and has not given up WAL that another node needs.",
  ],
  speed: [
    "reference/failure-modes.md#a-slow-node",
    "Commits and test writes are quick, and a standby needs less than 30 s to replay the WAL that it has received.",
  ],
  storage: [
    "reference/failure-modes.md",
    "A test write to the state directory, `pg_wal`, the data directory and each tablespace completes.",
  ],
  streaming: ["reference/checks.md#stalls", "The standby keeps receiving WAL."],
  streams: [
    "operating/subscriptions.md",
    "Logical replication has a standby to wait for, and no consumer is being refused.",
  ],
  subscriptions: [
    "operating/subscriptions.md#after-a-restore",
    "No disabled subscription retains WAL on its publisher.",
  ],
  topology: [
    "operating/sites.md",
    "The members can keep the site and quorum rules, and each `replicatefrom` names a data node.",
  ],
  unresponsive: [
    "reference/failure-modes.md#an-unresponsive-primary",
    "The primary has not hung for longer than its timeout.",
  ],
  update: ["operating/restarts.md#package-updates", "The node runs the programs and libraries that are installed."],
  upstream: [
    "operating/standby-clusters.md#checking-that-it-is-ready",
    "In a standby cluster, the node can follow the upstream, log in to it, read the upstream's archive and admit the upstream's nodes. The upstream retains the WAL that this cluster needs. If this cluster would archive WAL after a promotion, the upstream archives WAL too.",
  ],
  volume: [
    "reference/failure-modes.md#missing-volumes",
    "The data directory, `pg_wal` and every tablespace are present and have free space.",
  ],
  waiting: [
    "operating/troubleshooting.md#no-node-accepts-writes",
    "The cluster is not blocked, as when commits wait for standbys.",
  ],
  wal: ["reference/failure-modes.md#damaged-wal-on-the-primary", "The server's WAL senders have met no damaged WAL."],
  workers: ["reference/server-configuration.md#what-pg_replica-uses", "An agent of 0.9.0 has its background workers."],
};

export const checks: ReadonlyMap<string, Description> = new Map(Object.entries(descriptions));

/** A newer node may report a check that this release does not know. */
export function sectionOf(check: string): string {
  return `docs/${checks.get(check)?.[0] ?? "reference/checks.md"}`;
}
