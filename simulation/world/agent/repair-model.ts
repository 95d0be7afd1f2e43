/** The operations beneath the product's rejoin (`src/lifecycle/repair.ts`), on a modelled data directory. */

import { whyUnexpectedSource } from "../../../src/control/failover/lineage/lineage.js";
import type { ControlState } from "../../../src/control/state/control-state.js";
import { formatToken, newerToken, parseToken, type Token } from "../../../src/control/values/token.js";
import type { RejoinIntent } from "../../../src/lifecycle/order.js";
import type { Lifecycle } from "../../../src/lifecycle/record.js";
import { Repair, type RepairOperations, type Setback } from "../../../src/lifecycle/repair.js";
import type { Meta, NodeState } from "../../../src/storage/types.js";
import { hostOf } from "../conditions/addresses.js";
import type { Server } from "../postgres/server.js";
import { branchAt, commonEnd } from "../postgres/wal.js";
import type { HostCluster } from "./host-cluster.js";

/** How long `prepare` looks for a source before it starts the server with its old data. */
const findSourceMs = 5000;
/** How long a node without data waits for a primary before it copies a node of a standby cluster. */
const anyCopyAfterMs = 30_000;
/** How long a node without data waits for a source before `prepare` fails and runs again. */
const sourceDeadlineMs = 60_000;

const noSource: Setback = { kind: "no-source", why: "no source is ready", error: "no source" };

export interface RepairedHost extends Server<HostCluster> {
  lifecycle: Lifecycle;
  meta: Meta | null;
  nodeState: NodeState;
  /** True while PGDATA lacks entries that a rejoin has moved out or deleted. */
  isIncomplete: boolean;
  reaches(other: Server): boolean;
  truncate(end: number): void;
}

/** One run. Nothing that it awaits resolves after the host's `life` has ended. */
export class RepairModel {
  readonly #host: RepairedHost;
  readonly #order: RejoinIntent | undefined;
  readonly #token: Token | null;
  readonly #repair: Repair;

  constructor(host: RepairedHost) {
    this.#host = host;
    this.#order = host.lifecycle.order;
    this.#token = this.#order === undefined ? null : parseToken(this.#order.token);
    this.#repair = new Repair(host.lifecycle, async (change) => {
      await this.#step(`record ${change(host.lifecycle).journal?.phase ?? "the outcome"}`);
      host.lifecycle = change(host.lifecycle);
      return host.lifecycle;
    });
  }

  /** Resolves with false if `prepare` fails, because the node has neither data nor a source. */
  async rejoin(): Promise<boolean> {
    await this.#sleep(this.#host.cluster.delay(this.#host.cluster.knobs.recoveryMeanMs), "prepare");
    try {
      await this.#repair.run(this.#operations());
      return true;
    } catch (error) {
      if (error !== "no source") throw error;
      return false;
    }
  }

  /** Models `pg_replica join` on a node without data. */
  async join(): Promise<void> {
    const host = this.#host;
    await this.#sleep(host.cluster.delay(host.cluster.knobs.recoveryMeanMs), "join");
    while ((await this.#replace("rebuild")) !== null);
    if (host.markerToken !== null) host.nodeState = { ...host.nodeState, pointedAt: formatToken(host.markerToken) };
    if (host.meta !== null) host.meta = { ...host.meta, systemIdentifier: host.branch.database.systemIdentifier };
    host.isIncomplete = false;
    host.rejoin = null;
  }

  #operations(): RepairOperations {
    const host = this.#host;
    const move = async (name: string, isIncomplete: boolean) => {
      host.isIncomplete = true;
      await this.#step(name);
      host.isIncomplete = isIncomplete;
    };
    return {
      data: {
        get standbyTimeline() {
          return branchAt(host.branch, host.written).timeline;
        },
        hasRewindResult: true,
        canRepeatRewind: false,
      },
      recover: async () => {
        if ((await this.#findSource()) === null) return noSource;
        await this.#repair.enter("recover");
        await this.#step("recover");
        return null;
      },
      moveOut: () => move("move out", true),
      rewind: async () =>
        host.recoverableEnd < host.written
          ? { kind: "cannot-rewind", why: "pg_rewind cannot read the WAL" }
          : ((await this.#replace("rewind")) ?? "rewound"),
      apply: () => this.#step("apply"),
      clone: () => this.#replace("rebuild"),
      keep: async (kept) => {
        await this.#step("keep");
        if (kept === "unchanged") host.files?.forgetAfter(branchAt(host.branch, host.written));
      },
      moveIn: () => move("move in", false),
      cleanUp: () => this.#step("clean up"),
    };
  }

  /** Rewinds or copies, and begins again with the next source if it loses one. */
  async #replace(method: "rewind" | "rebuild"): Promise<Setback | null> {
    const host = this.#host;
    const { cluster } = host;
    for (;;) {
      const source = await this.#findSource();
      if (source === null) return noSource;
      const { life, phase } = source;
      if (this.#order !== undefined && this.#repair.journal?.phase !== method) await this.#repair.enter(method);
      this.#destroy(method, source);
      await this.#step(method, 1 + cluster.delay(cluster.knobs.copyMeanMs));
      // A copy starts with a checkpoint, so it includes the marker that made the source acceptable.
      const hasMarker = phase !== "primary" || source.flushed >= (source.branch.markers[0]?.at ?? 0);
      if (source.life !== life || source.phase !== phase || !host.reaches(source) || !hasMarker) continue;
      const pages = method === "rebuild" ? source.pages.cloned() : host.pages;
      host.restore({ ...source.data(), rejoin: host.rejoin, listOnDisk: null, pages });
      host.truncate(source.flushed);
      host.slots.clear();
      host.retained.copyFrom(source.retained);
      cluster.marks.rejoinDone++;
      return null;
    }
  }

  #destroy(method: "rewind" | "rebuild", source: Server): void {
    const host = this.#host;
    const { pages } = host;
    if (host.rejoin?.phase === "due") {
      host.cluster.marks[method === "rebuild" ? "rebuildStarted" : "rewindStarted"]++;
      // pg_rewind reads the WAL of a standby up to its minimum recovery point, and that of a primary to the end.
      const wasPrimary = pages.isInProduction || (host.stoppedAsPrimary && host.shutdownAt !== null);
      host.pages = pages.rewound(source.branch, wasPrimary ? host.written : pages.minRecoveryAt);
    }
    host.rejoin = { token: this.#token, method, phase: "destroyed" };
    host.isIncomplete = true;
    host.hole = null;
    // A copy begins with a checkpoint.
    if (method === "rebuild" && source.phase === "primary") source.redoAt = source.written;
    host.truncate(method === "rebuild" ? 0 : Math.min(host.written, commonEnd(host.branch, source.branch)));
  }

  async #findSource(): Promise<Server | null> {
    const { cluster, rejoin } = this.#host;
    const isIntact = rejoin?.phase === "due";
    for (const sinceMs = cluster.world.nowMs; ; await this.#sleep(250, "prepare again")) {
      const waitedMs = cluster.world.nowMs - sinceMs;
      const source = this.#primary() ?? (!isIntact && waitedMs > anyCopyAfterMs ? this.#standbySource() : undefined);
      if (source !== undefined) return source;
      if (waitedMs > (isIntact ? findSourceMs : sourceDeadlineMs)) return null;
      cluster.marks.rejoinWaitedForSource++;
    }
  }

  #primary(): Server | undefined {
    const [host, order, token] = [this.#host, this.#order, this.#token];
    if (order?.inStandbyCluster) return this.#namedSource(order);
    return host.cluster.servers.find(
      (one) =>
        one?.phase === "primary" &&
        host.reaches(one) &&
        (order === undefined || order.systemIdentifier === one.branch.database.systemIdentifier) &&
        host.cluster.admitsLogin(host.id, one.id) &&
        (token === null ? one.mayWrite() : whyUnexpectedSource(token, one.markerToken) === null),
    );
  }

  /** In a standby cluster, `prepare` uses only the servers that the agent has named, and copies a standby if it must. */
  #namedSource({ source, candidates = [], method }: RejoinIntent): Server | undefined {
    const host = this.#host;
    const servers = [source, ...candidates].map(({ dsn }) => host.cluster.serverAt(hostOf(dsn)));
    const isUsable = (one: Server, index: number) =>
      one.phase === "primary" || (one.reachable && method === "rebuild" && index === 0);
    return servers.find((one, index) => one !== undefined && isUsable(one, index) && host.reaches(one));
  }

  #standbySource(): Server | undefined {
    const host = this.#host;
    const isFit = ({ standby, current }: ControlState) =>
      standby !== undefined && newerToken(current, this.#token) === current;
    return host.cluster.processes.find((one) => one?.host.reachable && host.reaches(one.host) && isFit(one.state))
      ?.host;
  }

  /** The machine may crash before the step has taken effect. */
  #step(name: string, ms = this.#host.cluster.delay(this.#host.cluster.world.knobs.syncMeanMs)): Promise<void> {
    const done = this.#sleep(ms, `rejoin: ${name}`);
    this.#host.cluster.faults.beforeStep(this.#host.machine, `rejoin: ${name}`);
    return done;
  }

  #sleep(ms: number, name: string): Promise<void> {
    return new Promise((resolve) => this.#host.later(ms, name, resolve));
  }
}
