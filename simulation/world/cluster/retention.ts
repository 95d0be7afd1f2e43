/** Logical slots with their consumers, VACUUM, checkpoints and the archive, and the checks of docs/internals/retention.md. */
import { isDeepStrictEqual } from "node:util";
import { type RecordedSlot, smallSnapshotLength } from "../../../src/control/retention/record.js";
import {
  catalogGuard,
  oldestXmin,
  type Removal,
  slotNamed,
  walGuard,
} from "../../../src/control/retention/slot-rules.js";
import type { Command, ControlState } from "../../../src/control/types.js";
import { tokensEqual } from "../../../src/control/values/token.js";
import { StreamModel } from "../../checks/cluster/streams.js";
import { Random } from "../../engine/random.js";
import { Violation } from "../../engine/violation.js";
import type { AgentHost } from "../agent/host.js";
import type { Server } from "../postgres/server.js";
import { logicalSlot, replicatedOn, segmentAt, segmentSize, segmentsBetween, snapshotAt } from "../postgres/slots.js";
import { type Branch, branchAt, fromLsn, holds, toLsn } from "../postgres/wal.js";
import type { Cluster } from "./cluster.js";

const knobStream = 70;
const eventStream = 71;
const slotCount = 2;
const shortageMs = 6000;

export function drawRetention(seed: number): boolean {
  return new Random(seed, knobStream).chance(0.1);
}

interface Position {
  readonly branch: Branch;
  readonly at: number;
}

const has = (server: Server, { branch, at }: Position) => holds(server.branch, server.written, branch, at);
const logicalSlots = ({ retained }: Server) => [...retained.slots.values()].filter(({ logical }) => logical);

export class RetentionModel {
  readonly #cluster: Cluster;
  readonly #random: Random;
  readonly #streams: StreamModel;
  /** For each slot, every position that its consumer has confirmed. Names are not reused. */
  readonly #confirmed = new Map<string, Position[]>();
  /** Where each consumer resumes, if it got there in quorum mode. */
  readonly #resumesAt = new Map<string, Position>();
  readonly #dropped = new Set<string>();
  /** Each of these WAL records removes the catalog rows from before its horizon. */
  readonly #vacuums: Array<Position & { readonly horizon: number }> = [];
  readonly #snapshots: Array<Position & { readonly snapshot: string }> = [];
  /** The segments that were archived or reported as missing. */
  readonly #accounted = new Map<Branch, Set<number>>();
  /** Nothing protects the segments of the primaries before the one that first recorded its archive position. */
  #protectedFrom = Number.POSITIVE_INFINITY;
  isArchiveDown = false;
  #areConsumersDown = false;
  /** The primary's position when the rest of the cluster had recovered. */
  #recoveredAt: number | undefined;

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
    this.#random = new Random(cluster.world.seed, eventStream);
    this.#streams = new StreamModel(cluster);
  }

  start(): void {
    const { world, knobs, servers, repeatFault } = this.#cluster;
    if (!knobs.retention) return;
    this.#streams.start();
    world.repeat("use slots", 400, () => this.#useSlots());
    world.repeat("archive and checkpoint", 400, () => {
      for (const server of servers) if (server?.reachable) this.#archiveAndCheckpoint(server);
    });
    world.repeat("read on standbys", 400, () => {
      for (const server of servers) if (server) this.#read(server);
    });
    repeatFault("archiveOutage", 4000, () => {
      this.isArchiveDown = !this.isArchiveDown;
    });
    repeatFault("consumerOutage", 4000, () => {
      this.#areConsumersDown = this.#random.chance(0.3);
    });
    repeatFault("fullStandby", 8000, () => {
      const standby = this.#random.pick(servers.filter((server) => server && server.phase !== "primary"));
      if (standby) standby.retained.shortUntilMs = world.nowMs + shortageMs;
    });
    repeatFault("dropSlot", 6000, () => {
      const primary = this.#cluster.writable;
      const slot = primary && this.#random.pick(logicalSlots(primary));
      if (slot && primary.retained.slots.delete(slot.name)) this.#dropped.add(slot.name);
    });
  }

  #useSlots(): void {
    const { writable: primary, world, truth } = this.#cluster;
    if (primary?.phase !== "primary") return;
    const { branch, flushed, retained } = primary;
    const slots = logicalSlots(primary);
    if (slots.length < slotCount) this.#confirm(primary, `cdc${this.#confirmed.size}`, flushed);
    const at = replicatedOn(primary, "forConsumers");
    for (const { name, catalogXmin } of slots) {
      const lags = this.#areConsumersDown || (/[13579]$/.test(name) && this.#random.chance(0.98));
      if (at <= catalogXmin || (lags && !world.healed)) continue;
      this.#confirm(primary, name, at);
      if (truth.durability.inForce !== null) this.#resumesAt.set(name, { branch, at });
    }
    this.#vacuums.push({ branch, at: primary.append(), horizon: oldestXmin([...retained.slots.values()], flushed) });
    primary.flush(() => undefined);
  }

  /** Begins or ends a long transaction. */
  #read(server: Server): void {
    const { retained, reachable, phase, replayed } = server;
    const { writable, world } = this.#cluster;
    if (!reachable || server === writable || world.healed || this.#random.chance(0.02)) retained.readerHorizon = null;
    else if (phase !== "primary")
      retained.readerHorizon = Math.max(
        retained.readerHorizon ?? 0,
        oldestXmin([...retained.slots.values()], replayed),
      );
  }

  /** Returns the position of the WAL record. */
  logSnapshot(primary: Server, snapshot: string): number {
    const at = primary.append();
    primary.flush(() => undefined);
    this.#snapshots.push({ branch: primary.branch, at, snapshot });
    this.#cluster.world.marks.count("snapshotLogged");
    return at;
  }

  loggedSnapshot(server: Server, at: number): string | null {
    const logged = this.#snapshots.find((one) => one.at === at && has(server, one));
    return logged !== undefined && at > server.retained.walStart ? logged.snapshot : null;
  }

  removedRows(server: Server, from: number, to: number): Removal[] {
    const last = this.#vacuums.findLast((one) => one.at > from && one.at <= to && has(server, one));
    return last === undefined || last.horizon < 2 ? [] : [{ lsn: toLsn(last.at), database: 0, xid: last.horizon - 1 }];
  }

  #confirm({ retained, branch }: Server, name: string, at: number): void {
    retained.put(logicalSlot(name, at, snapshotAt(at)));
    this.#confirmed.set(name, [...(this.#confirmed.get(name) ?? []), { branch, at }]);
  }

  #archiveAndCheckpoint(server: Server): void {
    const { world, writable } = this.#cluster;
    const { retained, branch, id } = server;
    if (server.phase === "primary" && (world.healed || !this.isArchiveDown)) {
      for (const segment of retained.ready) this.accountFor(server, segment, "segmentArchived");
      retained.ready.clear();
    }
    // The agent acts on its last measurement.
    if (world.nowMs < retained.shortUntilMs + shortageMs) retained.givenUpTo = server.flushed;
    if (!retained.isGuarded) return;
    const [segment] = this.#unarchived(server, Math.max(retained.walStart, retained.givenUpTo), retained.keptFrom);
    if (segment !== undefined && writable && has(writable, { branch, at: segment + segmentSize }))
      throw new Violation("unarchived-wal-removed", `node ${id} removes segment ${segment}, which is not archived`);
    retained.walStart = retained.keptFrom;
  }

  accountFor(server: Server, segment: number, mark: "segmentArchived" | "archiveGapReported"): void {
    const branch = branchAt(server.branch, segment + segmentSize);
    this.#accounted.set(branch, (this.#accounted.get(branch) ?? new Set<number>()).add(segment));
    this.#cluster.world.marks.count(mark);
  }

  #unarchived({ branch }: Server, from: number, to: number): number[] {
    return segmentsBetween(from, to).filter(
      (segment) =>
        segment >= this.#protectedFrom && !this.#accounted.get(branchAt(branch, segment + segmentSize))?.has(segment),
    );
  }

  /** Called when a server begins to accept writes. */
  opening(server: Server): void {
    this.#streams.opening(server);
    const { truth, world } = this.#cluster;
    const fail = (code: string, name: string, problem: string): never => {
      throw new Violation(code, `node ${server.id} opens, but slot ${name} ${problem}`);
    };
    for (const { name, catalogXmin: at, logical } of logicalSlots(server)) {
      if ((server.retained.readerHorizon ?? 0) > at)
        fail("stale-slot", name, "needs catalog rows that an open transaction will remove");
      if (logical?.snapshot !== snapshotAt(at)) fail("change-skipped", name, "lacks its snapshot");
      if (this.#vacuums.some((vacuum) => vacuum.horizon > at && has(server, vacuum)))
        fail("stale-slot", name, "needs catalog rows that were removed");
      if (at < server.retained.walStart) fail("stale-slot", name, "needs WAL that was removed");
      if (!this.#confirmed.get(name)?.some((position) => position.at === at && has(server, position)))
        fail("change-skipped", name, `is at ${at}, which its consumer did not confirm on this history`);
      const resumesAt = this.#resumesAt.get(name);
      if (resumesAt !== undefined && !has(server, resumesAt))
        fail("change-skipped", name, `has a consumer that resumes at ${resumesAt.at}, past the timeline switch`);
      world.marks.count("slotCarried");
    }
    if (!tokensEqual(server.lease.token, truth.current)) return;
    for (const { name } of truth.slots?.slots ?? [])
      if (!server.retained.slots.has(name) && !this.#dropped.has(name)) fail("slot-lost", name, "is missing");
  }

  committed(command: Command, before: ControlState, state: ControlState): void {
    this.#streams.committed(command, before);
    if (state.durability.inForce === null) this.#resumesAt.clear();
    if (before.standby === undefined && state.standby !== undefined) this.#demoted();
    if (before.archive === undefined && state.archive) {
      const { holder = 0, forkLsn } = state.promotions.at(-1) ?? {};
      // A node can receive a released primary's WAL after its report, so its own timeline may begin after `forkLsn`.
      const branch = this.#cluster.servers[holder]?.branch;
      const ownFrom = branch?.writer === holder ? branch.forkAt : 0;
      this.#protectedFrom = segmentAt(Math.max(ownFrom, fromLsn(forkLsn ?? state.archive.fromLsn)));
    }
    if (command.type !== "recordSlots") return;
    // A state from before all members spoke protocol 3 stays in the record until its successor is replicated.
    const isKept = (slot: RecordedSlot) => isDeepStrictEqual(slot, slotNamed(before.slots?.slots ?? [], slot.name));
    const large = command.record.slots.find(
      (slot) => (slot.logical?.snapshot.length ?? 0) > smallSnapshotLength && !isKept(slot),
    );
    if (large !== undefined && before.slots?.isChecked)
      throw new Violation("large-entry", `the snapshot of slot ${large.name} is in the Raft log`);
    for (const { name } of before.slots?.slots ?? []) {
      if (slotNamed(command.record.slots, name) || this.#dropped.has(name)) continue;
      if (!command.text.includes(`"${name}"`))
        throw new Violation("slot-lost", `slot ${name} left the record without an entry in the history`);
      this.#cluster.world.marks.count("slotLossReported");
    }
  }

  /** A standby cluster carries no slots and archives nothing. */
  #demoted(): void {
    for (const name of this.#confirmed.keys()) this.#dropped.add(name);
    this.#protectedFrom = Number.POSITIVE_INFINITY;
    this.#recoveredAt = undefined;
  }

  /** The archive must become complete, and every node must have the slots and release what they no longer need. */
  whyNotRecovered(): string | null {
    const { knobs, writable: primary, truth, servers } = this.#cluster;
    if (knobs.retention && truth.standby !== undefined) {
      const keeper = truth.members.find(({ id }) => servers[id]?.retained.slots.size);
      return keeper === undefined ? null : `node ${keeper.id} of a standby cluster still has a slot`;
    }
    if (!knobs.retention || primary === undefined) return null;
    this.#recoveredAt ??= segmentAt(primary.flushed);
    const target = this.#recoveredAt;
    const [gap] = this.#unarchived(primary, 0, target);
    if (gap !== undefined) return `segment ${gap} is neither archived nor reported as missing`;
    const wanted = [walGuard, catalogGuard, ...logicalSlots(primary).map(({ name }) => name)];
    for (const { id } of truth.members) {
      const { retained, upstream } = servers[id] as AgentHost;
      if (id !== primary.id && upstream === null) continue;
      const missing = wanted.find((name) => !retained.slots.has(name));
      if (missing !== undefined) return `node ${id} lacks slot ${missing}`;
      for (const { name, restartLsn, catalogXmin } of retained.slots.values())
        if ((restartLsn ? fromLsn(restartLsn) : catalogXmin) < target) return `slot ${name} of node ${id} is stuck`;
    }
    return null;
  }
}
