/** A model of the other cluster: two servers that fail over, follow the simulated cluster, and swap roles with it. */

import { offerFields } from "../../../src/agent/standby-cluster/view.js";
import { type ClusterRole, judgePromotion, type RemoteRole } from "../../../src/control/standby-cluster/upstream.js";
import type { HandedOver, UpstreamFailover } from "../../../src/control/state/standby.js";
import type { Token } from "../../../src/control/values/token.js";
import { remoteIds } from "../conditions/addresses.js";
import { endSession, ship } from "../postgres/replication.js";
import { Server, type ServerCluster } from "../postgres/server.js";
import { Branch, branchAt, holds, markerAt, toLsn } from "../postgres/wal.js";
import { WalFiles } from "../postgres/wal-files.js";

export const remoteClusterId = "remote";

/** The simulated cluster, as the other site sees it. */
interface LocalCluster extends ServerCluster {
  readonly root: Branch;
  readonly writable: Server | undefined;
}

/** Only its WAL senders are the real model's. `RemoteSite` sets everything else. */
class RemoteServer extends Server {
  /** False from a stop until it has replayed new WAL. Until then, its promotion cannot be told from a restore. */
  hasFollowed = true;

  protected override beforeStart(): "standby" {
    return "standby";
  }

  /** Replaces the data with the first `end` records of `branch`, as streaming or a rewind does. */
  copy(branch: Branch, end: number): void {
    const reached = branchAt(branch, end);
    if (reached !== this.branch || end < this.flushed) this.disconnect();
    this.branch = reached;
    this.written = this.flushed = this.replayed = end;
    if (this.files !== null) this.files = filesOf(reached, this.cluster.knobs.segmentRecords);
  }

  commit(): void {
    this.flushed = this.append();
    ship(this.cluster, this);
  }

  disconnect(): void {
    for (const session of [...this.downstreams.values()]) endSession(this.cluster, session);
  }
}

function filesOf(branch: Branch, segmentRecords: number): WalFiles {
  if (branch.parent === null) return new WalFiles(segmentRecords, branch);
  const files = filesOf(branch.parent, segmentRecords);
  files.reserve(branch.timeline - 1);
  files.promoted(branch);
  return files;
}

export class RemoteSite {
  readonly servers: readonly RemoteServer[];
  role: ClusterRole["role"] = "standby";
  handedOver: HandedOver | null = null;
  /** True while this site is a primary cluster without the simulated cluster's consent, or the reverse. */
  isSplit = false;
  isCutOff = false;
  /** A scenario changes this to model a restore or a new cluster. */
  identity = { clusterId: remoteClusterId, generation: 1 };
  /** A scenario sets this to model servers without pg_replica. */
  isPlain = false;
  /** The position of the simulated cluster's slot, or null if there is none. */
  slotAt: number | null = null;
  /** The last write that this site acknowledged before its demotion. */
  lastWrite: { readonly branch: Branch; readonly at: number } | null = null;
  /** The first record that each rollback has erased since the operator last accepted this site's history. */
  erased: Array<{ readonly branch: Branch; readonly at: number }> = [];
  /** What the primary can prove about its promotion. */
  failover: UpstreamFailover | undefined;
  readonly #cluster: LocalCluster;
  #term = 0;
  #newestTimeline = 1;

  constructor(cluster: LocalCluster) {
    this.#cluster = cluster;
    this.servers = remoteIds.map((id) => new RemoteServer(cluster, id, cluster.root, cluster.root.end, false));
    for (const server of this.servers) server.phase = "recovery";
  }

  get primary(): RemoteServer | undefined {
    return this.servers.find(({ phase }) => phase === "primary");
  }

  get #best(): RemoteServer | undefined {
    const running = this.servers.filter(({ phase }) => phase === "recovery");
    return running.sort((a, b) => b.timeline - a.timeline || b.flushed - a.flushed)[0];
  }

  get #token(): Token {
    return { term: this.#term, index: 2 };
  }

  roleOf(server: Server): RemoteRole {
    const { role, handedOver } = this;
    const standbyLeader = { name: "r", timeline: server.timeline, lsn: toLsn(server.replayed), streaming: true };
    const cluster = {
      ...this.identity,
      hasMajority: true,
      role,
      token: this.#token,
      ...offerFields(handedOver, true),
      standbyLeader: role === "standby" ? standbyLeader : null,
    };
    return {
      name: `n${server.id}:5432`,
      inRecovery: server.phase !== "primary",
      cluster: this.isPlain ? null : cluster,
    };
  }

  /** Brings the standbys level with this site's primary, or with the simulated cluster. */
  replicate(): void {
    const { servers, truth, writable } = this.#cluster;
    const { handedOver } = truth.standby ?? {};
    const demoted = servers.filter((one) => one?.reachable && one.timeline === handedOver?.timeline);
    const followed = writable ?? demoted.sort((a, b) => (b?.flushed ?? 0) - (a?.flushed ?? 0))[0];
    const source = this.role === "primary" ? this.primary : this.isCutOff ? undefined : followed;
    if (source === undefined) return;
    for (const server of this.servers) {
      const isBehind = holds(source.branch, source.flushed, server.branch, server.flushed);
      // The model may claim to stream before it has been rewound. It never gives up WAL that its offer covers.
      const hasDiverged = this.handedOver === null && server.branch !== source.branch;
      const mayFollow = source.phase === "primary" || isBehind || hasDiverged;
      if (server.phase !== "recovery" || !mayFollow) continue;
      server.hasFollowed ||= source.flushed > server.flushed;
      server.copy(source.branch, source.flushed);
    }
  }

  /** @param mayReuseTimeline the last promotion was never recorded, so its number is used again */
  promote(termStep: number, mayReuseTimeline = false): void {
    const server = this.#best;
    if (server === undefined) return;
    const { branch, flushed } = server;
    const parent = branchAt(branch, flushed);
    const known =
      this.role === "standby" && this.handedOver === null
        ? parent.timeline
        : this.#newestTimeline - Number(mayReuseTimeline);
    this.#newestTimeline = Math.max(known, parent.timeline) + 1;
    this.#term = Math.max(this.#term, markerAt(branch, flushed)?.term ?? 0) + termStep;
    const next = new Branch(parent, flushed, this.#newestTimeline, server.id);
    next.end += 1;
    next.markers.push({ at: next.end, token: { term: this.#term, index: 1 } });
    server.copy(next, next.end);
    server.phase = "primary";
    const failover = { timeline: parent.timeline, lsn: toLsn(flushed), to: next.timeline };
    this.failover = server.hasFollowed ? failover : undefined;
    this.#cluster.world.note(`remote node ${server.id} is promoted at ${flushed} to timeline ${next.timeline}`);
    this.role = "primary";
    this.handedOver = null;
  }

  /**
   * Puts both servers back to position `at` of the primary's WAL, as a disk snapshot or a restore does. The identity stays.
   * A rollback to the start of the timeline uses its number again.
   */
  rollBack(at: number, downMs: number): void {
    const { primary } = this;
    if (primary === undefined) return;
    const { branch } = primary;
    this.erased.push({ branch, at: at + 1 });
    for (const server of this.servers) {
      this.stop(server, Number.POSITIVE_INFINITY);
      server.copy(branch, at);
    }
    this.#cluster.world.after(downMs, "remote restore", () => {
      for (const server of this.servers) server.phase = "recovery";
      this.promote(1, at === branch.forkAt);
    });
  }

  /** A planned promotion, by the product's own rule. Returns true if it was allowed. */
  promoteWithProof(upstream: readonly RemoteRole[]): boolean {
    const server = this.#best;
    if (this.role !== "standby" || server === undefined) return false;
    const own = { timeline: server.timeline, lsn: toLsn(server.replayed), marker: server.markerToken };
    const standby = { upstream: { dsn: null, slot: "remote", restoreCommand: null }, since: this.#token, leader: null };
    const state = { clusterId: remoteClusterId, standby, ...(this.#term > 0 && { termOffset: this.#term }) };
    if (judgePromotion(state, own, upstream).kind !== "proven") return false;
    this.promote(1000);
    return true;
  }

  stop(server: Server, forMs: number): void {
    const { world } = this.#cluster;
    world.note(`remote node ${server.id} stops at ${server.flushed} for ${forMs.toFixed()} ms`);
    server.phase = "down";
    const life = ++server.life;
    (server as RemoteServer).disconnect();
    (server as RemoteServer).hasFollowed = false;
    if (forMs === Number.POSITIVE_INFINITY) return;
    world.after(forMs, "remote start", () => {
      if (server.phase === "down" && server.life === life) server.phase = "recovery";
    });
  }

  /** Stops the primary cleanly. With `successor`, it offers the primary role to that cluster. */
  demote(successor: string | null, downMs: number): void {
    const { primary } = this;
    if (primary === undefined) return;
    this.lastWrite = { branch: primary.branch, at: primary.flushed };
    primary.commit();
    const { timeline, markerToken: token, flushed } = primary;
    const successorToken = this.#cluster.truth.current;
    this.handedOver =
      successor === null || token === null || successorToken === null
        ? null
        : { to: successor, slot: "remote", token, timeline, lsn: toLsn(flushed), successorToken };
    this.role = "standby";
    this.isSplit = false;
    this.slotAt = null;
    this.stop(primary, downMs);
  }
}
