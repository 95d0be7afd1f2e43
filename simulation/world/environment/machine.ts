/** The supervisor, the postmaster and the state directory of a simulated agent. */

import { isDeepStrictEqual } from "node:util";
import type { Environment, Postmaster, StateStore } from "../../../src/agent/environment.js";
import { tokensEqual, ZERO_TOKEN } from "../../../src/control/values/token.js";
import { Queue } from "../../../src/storage/queue.js";
import type { Process } from "../agent/process.js";
import type { Cluster } from "../cluster/cluster.js";
import type { DiskWrite } from "../disk/disk.js";
import { startWrite } from "../machines/node-loop.js";
import { markerAt, toLsn } from "../postgres/wal.js";
import { modelWalReader } from "./wal-handover.js";

export function modelSupervisor(
  cluster: Cluster,
  process: Process,
  log: Environment["link"]["log"],
): Environment["link"] {
  const { host, world, machine } = process;
  // Whole microseconds, so that the conversion back to milliseconds is exact enough.
  const toNs = (ms: number) => `${Math.round(ms * 1000)}000`;
  const ask = <T>(name: string, effect: () => T) =>
    process.askSupervisor(name, () => {
      if (!process.hasPostmaster) throw new Error("the supervisor of this server is gone");
      return effect();
    });
  const change = (name: string, effect: () => void) => {
    if (name !== "renew" && process.isAlive) cluster.faults.beforeStep(machine, name);
    return ask(name, () => {
      effect();
      const { token, deadlineMs, open } = host.lease;
      const remainingMs = Math.max(0, Math.floor(deadlineMs - machine.clock(world.nowMs)));
      return { token: token ?? ZERO_TOKEN, deadlineNs: toNs(deadlineMs), remainingMs, open };
    });
  };
  return {
    log,
    stamp: () =>
      ask("stamp", () => toNs(machine.clock(world.nowMs) - 0.001)).finally(() => {
        host.renewedAtMs = world.nowMs;
      }),
    token: (token) => change("token", () => host.grantLease(token)),
    renew: (token, stampNs, durationMs) =>
      change("renew", () => {
        // Each renewal is a read that a quorum has confirmed.
        world.marks.readServed++;
        host.extendLease(token, Number(stampNs) / 1e6 + durationMs);
      }),
    open: (token) =>
      change("open", () => {
        process.require(
          tokensEqual(markerAt(host.branch, host.flushed), token),
          "open-without-marker",
          "opens before its marker is durable",
        );
        if (host.isLive() && host.openLease(token)) cluster.marks.opened++;
      }),
    expire: () => change("expire the lease", () => host.expireLease()),
    // Modelled clients do not wait for connections, and the modelled operator needs no permission to repair.
    holdConnections: () => undefined,
    admitConnections: () => undefined,
    allowRepair: () => undefined,
    setSuccessors: (successors) =>
      ask("successors", () => {
        host.retained.setSuccessors(successors);
        return { isUsed: true, refused: [] };
      }),
    stopServer: (mode) => void process.askSupervisor("stop", () => process.hasPostmaster && host.stop(mode)),
  };
}

export function modelPostmaster(process: Process, link: Environment["link"]): Postmaster {
  const { host, world } = process;
  return {
    stop: link.stopServer,
    reload: async () => process.hasPostmaster,
    runId: () => String(host.life),
    isStopping: async () => host.phase === "stopping",
    isStoppingOrGone: () => host.phase === "stopping" || !host.alive,
    isAsleep: () => true,
    hasCrashed: () => host.shutdownAt === null,
    hasEndedWhole: () => !host.alive && host.backendsGone === true,
    hasDataDirectory: () => !host.retired,
    async waitForShutdownCheckpoint(timeoutMs) {
      await process.until(() => host.shutdownAt !== null, timeoutMs);
      if (host.shutdownAt === null) throw new Error("the server has not shut down");
      const lsn = toLsn(host.shutdownAt);
      return process.step(0, "shutdown checkpoint", () => lsn);
    },
    endBackends: () => 0,
    unloggedFiles: async () =>
      host.cluster.knobs.hasUnloggedRows ? [{ path: "base/5/1", databaseOid: 5, bytes: 8192, looksUnused: false }] : [],
    readControlFile: async () => ({ redoLsn: toLsn(host.replayed), walSegmentBytes: 1 << 24 }),
    walFreeBytes: async () => host.retained.freeBytes,
    oldestWalLsn: async () => toLsn(host.lostWal?.how === "removed" ? host.lostWal.upTo : 0),
    ...modelWalReader(process),
    probeWalWrite() {
      world.work?.count("syncs");
      host.stalledUntilMs = Math.max(host.stalledUntilMs, host.hungUntilMs);
      const isSick = host.volumes.isSick(["wal"]);
      if (isSick) host.stalledUntilMs = Number.POSITIVE_INFINITY;
      return process.afterWrite(["wal"], () => {
        if (isSick) host.stalledUntilMs = Math.max(world.nowMs, host.hungUntilMs);
        return process.call(Math.max(1, host.hungUntilMs - world.nowMs), "probe WAL", () => undefined);
      });
    },
  };
}

export function modelStore(cluster: Cluster, process: Process): StateStore {
  const { host, world, machine } = process;
  const write = (name: string, effect: () => unknown) =>
    process.afterWrite(["state"], () =>
      process.step(
        host.outageMs("storageStall") + cluster.delay(world.knobs.syncMeanMs),
        name,
        () => void effect(),
        "syncs",
      ),
    );
  const writeMeta: StateStore["writeMeta"] = (meta) => write("meta", () => Object.assign(host, { meta }));
  const persist = (batch: DiskWrite) =>
    new Promise<void>((done) => {
      if (!process.isAlive) return;
      if (batch.snapshot) world.marks[batch.compaction ? "compacted" : "snapshotInstalled"]++;
      // The first entry of a new cluster is written before there is a Raft node.
      if (!batch.mustSync || (machine.raft === null && machine.disk.lastIndex === 0)) {
        machine.disk.begin(batch);
        if (batch.mustSync) machine.disk.sync();
        return done();
      }
      process.later(host.outageMs("storageStall"), "write the log", () => {
        machine.job = { kind: "agent", done };
        startWrite(world, machine, batch);
        if (machine.leads && batch.entries.length > 0) cluster.faults.proposed(machine);
      });
    });
  const log = new Queue();
  const inOrder = (batch: DiskWrite) =>
    log.run(() => (batch.mustSync ? process.afterWrite(["state"], () => persist(batch)) : persist(batch)));
  return {
    compactEvery: world.knobs.compactEvery || Number.POSITIVE_INFINITY,
    lock: async () => ({
      get wanted() {
        return process.isLockWanted;
      },
    }),
    markSuperseded: () => Promise.reject(new Error("the competing cluster is smaller")),
    readMeta: async () => host.meta,
    format: writeMeta,
    writeMeta,
    openLog: async () => ({
      initial: machine.disk.read(),
      failure: null,
      persist: inOrder,
      compact: (snapshot) => inOrder({ entries: [], snapshot, mustSync: true, compaction: true }),
      close: async () => undefined,
    }),
    readNodeState: async () => host.nodeState,
    writeNodeState(nodeState) {
      const { promotedUnder, pledge } = host.nodeState;
      const what =
        nodeState.promotedUnder !== promotedUnder ? "promotion" : nodeState.pledge !== pledge ? "pledge" : "pointedAt";
      return write(`${what} is durable`, () => Object.assign(host, { nodeState }));
    },
    readLifecycle: async () => host.lifecycle,
    async updateLifecycle(change) {
      const [before, after] = [host.lifecycle, change(host.lifecycle)];
      if (isDeepStrictEqual(before, after)) return before;
      const order = after.order === before.order ? undefined : after.order;
      if (order !== undefined) {
        const isRecorded = host.nodeState.rejoin === order.token;
        process.require(isRecorded, "not-durable", "starts a rejoin that it has not recorded");
        cluster.observer.rejoining(host, order);
      }
      await write(order === undefined ? "lifecycle" : "rejoin intent", () => {
        host.lifecycle = change(host.lifecycle);
      });
      return host.lifecycle;
    },
    readFile: async (name) => host.stateFiles.get(name) ?? null,
    writeFile: (name, text) => write(name, () => host.stateFiles.set(name, text)),
    saveVoteOnlyConfig: async () => undefined,
    probeWrite: () => write("probe", () => undefined),
    bootId: async () => String(machine.machineLife),
  };
}
