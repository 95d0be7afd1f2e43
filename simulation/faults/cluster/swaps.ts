/** An operator who swaps the roles of the two clusters, and the faults of the other site. */
import { CommandError } from "../../../src/agent/errors.js";
import type { ClusterRole } from "../../../src/control/standby-cluster/upstream.js";
import { isElectable } from "../../../src/control/state/queries.js";
import type { AgentProcess } from "../../world/agent/agent-process.js";
import type { Cluster } from "../../world/cluster/cluster.js";
import type { RemoteSite } from "../../world/cluster/remote-site.js";
import { remoteDsn } from "../../world/conditions/addresses.js";
import type { Server } from "../../world/postgres/server.js";
import { commonEnd, holds } from "../../world/postgres/wal.js";

const never = Number.POSITIVE_INFINITY;
/** How long the operator waits for a server that rejects connections. */
const timeoutMs = 20_000;
const consentAfterMs = 10_000;

export class Swaps {
  readonly remote: RemoteSite;
  /** A scenario sets this while it takes the place of the operator. */
  isScripted = false;
  readonly #cluster: Cluster;
  /** Since when a node has needed the operator's consent. */
  #neededSinceMs = never;
  /** The primary that was switched off at a forced demotion. */
  #absent: Server | undefined;

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
    this.remote = cluster.remote;
  }

  start(): void {
    const { knobs, world, random, repeatFault, truth } = this.#cluster;
    const { remote } = this;
    const { leaseMs } = world.knobs;
    if (knobs.swaps === null) return;
    if (truth.standby !== undefined) remote.promote(random.pick([1, 50]));
    world.repeat("remote write", knobs.writeEveryMs, () => remote.primary?.commit());
    world.repeat("remote replication", leaseMs / 3, () => remote.replicate());
    world.repeat("continue a swap", leaseMs / 2, () => this.#operate());
    repeatFault("swap", knobs.swaps.swapEvery * leaseMs, () => this.#beginSwap());
    repeatFault("disaster", knobs.swaps.disasterEvery * leaseMs, () => this.#disaster());
    repeatFault("remoteFailover", knobs.swaps.remoteFailoverEvery * leaseMs, () => {
      const { primary } = remote;
      if (primary === undefined) return;
      remote.stop(primary, random.between(0.5, 3) * leaseMs);
      world.after(random.between(0, 0.4) * leaseMs, "remote promotion", () => {
        if (remote.role === "primary" && remote.primary === undefined) remote.promote(1, random.chance(0.3));
      });
    });
    repeatFault("remoteRollback", (knobs.swaps.remoteRollbackEvery ?? never) * leaseMs, () => {
      const { branch, flushed = 0 } = remote.primary ?? {};
      if (branch === undefined || this.#cluster.truth.standby?.timeline === undefined) return;
      remote.rollBack(Math.ceil(random.between(branch.forkAt + 1, flushed)), random.between(0.5, 2) * leaseMs);
    });
  }

  /** Accepts the upstream once a node has waited with WAL that the primary lacks, unless the primary's own failover lost it. */
  #consent(): void {
    const { truth, servers, world } = this.#cluster;
    const { primary, failover } = this.remote;
    const isNeeded = servers.some((server) => {
      if (!server || !primary || !truth.standby) return false;
      const shared = commonEnd(server.branch, primary.branch);
      const isProven = failover && shared === primary.branch.forkAt && server.timeline < failover.to;
      return server.flushed > shared && !isProven;
    });
    this.#neededSinceMs = isNeeded ? Math.min(this.#neededSinceMs, world.nowMs) : never;
    if (world.nowMs - this.#neededSinceMs < consentAfterMs) return;
    this.#neededSinceMs = never;
    this.#command("setUpstream", { upstream: remoteDsn });
  }

  #command(name: string, args: Record<string, unknown>): void {
    this.#cluster.someAgent()?.command(name, args);
  }

  #beginSwap(): void {
    const { truth, random, world, servers } = this.#cluster;
    const { primary } = this.remote;
    const isStreaming = servers.some(
      (one) => one?.upstream?.upstream === primary && one?.timeline === primary?.timeline,
    );
    const downMs = random.between(0.1, 2) * world.knobs.leaseMs;
    if (this.#awaitsAbsence) return;
    if (truth.standby === undefined) this.#command("demoteCluster", { upstream: remoteDsn });
    else if (isStreaming) this.remote.demote(random.chance(0.2) ? "third" : truth.clusterId, downMs);
  }

  /** The link fails, and the standby cluster is promoted while the other keeps accepting writes. */
  #disaster(): void {
    const { truth, world } = this.#cluster;
    const { remote } = this;
    if (remote.isCutOff || remote.isSplit || (this.#absent?.offUntilMs ?? 0) > world.nowMs) return;
    remote.isCutOff = true;
    world.after(2 * world.knobs.leaseMs, "reconnect the sites", () => {
      remote.isCutOff = false;
    });
    if (truth.standby !== undefined && remote.role === "primary")
      this.#command("promoteCluster", { allow_data_loss: true });
    else if (truth.standby === undefined && remote.role === "standby") {
      remote.promote(1000);
      remote.isSplit = remote.primary !== undefined;
      // A failover gives this cluster a timeline number that is as high as the other's.
      if (this.#awaitsAbsence) this.#cluster.writable?.stop("immediate");
    }
  }

  /** Tries both promotions at any time, because they must be refused until they are safe, and ends any split. */
  #operate(): void {
    const { truth, processes, world, random } = this.#cluster;
    const { remote } = this;
    if (this.isScripted) return;
    if (remote.role === "primary" && remote.primary === undefined) remote.promote(1);
    if (truth.standby !== undefined) this.#command("promoteCluster", {});
    if (remote.isCutOff) return;
    this.#consent();
    for (const process of processes) if (process?.state.standby?.handedOver) this.askForOffer(process);
    // Neither cluster may continue, because the role was given up, or went to a third one or to one that cannot take it.
    const isOrphaned =
      remote.handedOver === null
        ? truth.standby?.handedOver === undefined
        : remote.handedOver.to === "third" || this.#hasNoCandidate();
    if (remote.role === "standby" && truth.standby !== undefined && isOrphaned && random.chance(0.3))
      remote.promote(1000);
    if (truth.standby !== undefined || remote.role !== "primary" || !(world.healed || random.chance(0.3))) return;
    if (this.#awaitsAbsence && !world.healed && truth.phase.kind !== "steady") return;
    if (truth.origin?.planned === false && !remote.isSplit) remote.demote(null, 1);
    else {
      this.#cluster.observer.swaps.demotionForced();
      this.#maybeSwitchOffPrimary();
      this.#command("demoteCluster", { upstream: remoteDsn, allow_data_loss: true });
    }
  }

  get #awaitsAbsence(): boolean {
    return this.#cluster.knobs.swaps?.hasAbsentPrimary === true && this.#absent === undefined;
  }

  /** The node keeps the WAL that the demotion discards, because it is not there to be rewound. */
  #maybeSwitchOffPrimary(): void {
    const { world, writable } = this.#cluster;
    if (writable === undefined || !this.#awaitsAbsence || !this.#cluster.chance(1)) return;
    if (!world.injects("absence", writable.id)) return;
    // A bulk load keeps its LSN ahead of the other cluster's.
    for (let count = 0; count < 500; count++) writable.flushed = writable.append();
    this.#absent = writable;
    writable.offUntilMs = world.nowMs + 20 * world.knobs.leaseMs;
    this.#cluster.crashHost(writable.id);
  }

  /** The other cluster tries a planned promotion, and only this node answers it. */
  askForOffer(process: AgentProcess): void {
    const { remote } = this;
    const { agent, host, id } = process;
    const ask = async () => {
      if (!host.reachable) return;
      const cluster = (await agent.command({ kind: "socket" }, "clusterRole", {})) as ClusterRole;
      const role = { name: `n${id}`, inRecovery: host.phase !== "primary", cluster };
      if (remote.isCutOff || !remote.promoteWithProof([role])) return;
      remote.isSplit = false;
      this.#cluster.observer.swaps.remotePromoted();
    };
    process.later(0, "clusterRole", () =>
      ask().catch((error: unknown) => error instanceof CommandError || this.#cluster.world.fail(error)),
    );
  }

  /** True if every node needs a primary first: to be rewound or re-cloned, or for the WAL that lets it accept connections. */
  #hasNoCandidate(): boolean {
    const { truth, servers, world } = this.#cluster;
    const { lastWrite } = this.remote;
    return truth.members.filter(isElectable).every(({ id }) => {
      const server = servers[id];
      if (server?.rejoin) return true;
      if (world.nowMs - (server?.rejectingSinceMs ?? never) > timeoutMs) return true;
      return server && lastWrite && !holds(lastWrite.branch, lastWrite.at + 1, server.branch, server.flushed);
    });
  }
}
