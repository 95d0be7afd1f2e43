/** The servers with which a node of a standby cluster compares its WAL. */
import type { TimelineHistory, WalHistory, WalPoint } from "../../../../src/control/standby-cluster/history.js";
import type { RemoteServer } from "../../../../src/control/standby-cluster/upstream.js";
import type { Upstream } from "../../../../src/control/state/standby.js";
import type { Lsn } from "../../../../src/control/values/lsn.js";
import { serverName } from "../../../../src/postgres/standby-cluster/remote.js";
import type { UpstreamAccess, WalSource } from "../../../../src/postgres/standby-cluster/types.js";
import { type Cluster, steadyCluster } from "../../control/fixtures.js";
import { current, foreign, history, server } from "../../control/standby-cluster/builders.js";

/** The local WAL. The other histories are named for how they relate to it. */
export const local = history(2, "0/200", [1, "0/100"]);
export const longer = history(2, "0/900", [1, "0/100"]);
export const shorter = history(2, "0/180", [1, "0/100"]);
export const forkedLater = history(3, "0/900", [1, "0/100"], [2, "0/300"]);
export const forkedEarlier = history(3, "0/900", [1, "0/100"], [2, "0/180"]);
export const neverPromoted = history(1, "0/900");

export const primary = (wal: WalHistory, change: Partial<RemoteServer> = {}) => server({ history: wal, ...change });
export const standby = (wal: WalHistory) => server({ history: wal, inRecovery: true, isWritable: false });
export const fenced = (wal: WalHistory) => server({ history: wal, isWritable: false });

/** A node of an upstream that has handed over to this cluster at the end of `wal`. */
export function demoted(wal: WalHistory): RemoteServer {
  const handedOver = { to: "cluster", slot: "east", token: foreign, timeline: wal.timeline, lsn: wal.lsn };
  return { ...standby(wal), cluster: { clusterId: "east", role: "standby", standbyLeader: null, handedOver } };
}

export const restoreCommand = "cp /archive/%f %p";
export const streamOnly: Upstream = { dsn: "host=e1,e2", slot: "west", restoreCommand: null };
export const withArchive: Upstream = { ...streamOnly, restoreCommand };
export const archiveOnly: Upstream = { ...withArchive, dsn: null };

export function appoint(cluster: Cluster, node: number): Cluster {
  cluster.apply({ type: "standbyLeader", from: current(cluster), node, text: "" });
  return cluster;
}

/** A standby cluster whose leader is a. */
export function following(upstream: Upstream): Cluster {
  const cluster = steadyCluster();
  cluster.apply({ type: "setUpstream", from: cluster.first, upstream, discardsHistory: true, text: "" });
  return appoint(cluster, 1);
}

/** A former standby cluster whose primary is a, on timeline 3. */
export function afterPromotion(): Cluster {
  const cluster = following(streamOnly);
  const position = { marker: foreign, timeline: 2, lsn: "0/180" };
  cluster.apply({ type: "promoteCluster", from: current(cluster), node: 1, ...position, planned: false, text: "" });
  cluster.grant();
  cluster.opened(3, "0/180");
  return cluster;
}

/** By host. A host that is missing does not answer. */
export type Servers = Record<string, RemoteServer>;

export class FakeUpstream implements UpstreamAccess {
  /** The hosts that were inspected, in order. */
  readonly asked: string[] = [];
  readonly attached: WalSource[] = [];
  readonly slots: Array<[dsn: string, name: string, lsn: Lsn | null]> = [];
  /** The history files in the local pg_wal, oldest first. */
  historyFiles: TimelineHistory[] = [local];
  sameWal: (point: WalPoint) => boolean | null = () => true;

  constructor(public servers: Servers) {}

  readonly inspect = async (dsn: string): Promise<RemoteServer> => {
    const host = dsn.replace("host=", "");
    this.asked.push(host);
    const found = this.servers[host];
    if (found === undefined) throw new Error("connection refused");
    return { ...found, dsn, name: serverName(dsn) };
  };

  readonly askRole = this.inspect;

  async keepSlot(dsn: string, name: string, lsn: Lsn | null): Promise<boolean> {
    return this.slots.push([dsn, name, lsn]) === 1;
  }

  async dropSlot(): Promise<void> {
    throw new Error("the slot on the upstream must not be dropped");
  }

  async localHistory(timeline = this.historyFiles.at(-1)?.timeline ?? 1): Promise<TimelineHistory> {
    return { timeline, ancestors: this.historyFiles.find((file) => file.timeline === timeline)?.ancestors ?? [] };
  }

  async hasSameWal(_own: WalHistory, _source: RemoteServer, point: WalPoint): Promise<boolean | null> {
    return this.sameWal(point);
  }

  async attach(source: WalSource): Promise<void> {
    this.attached.push(source);
  }
}
