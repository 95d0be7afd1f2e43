/** The guarantees for logical slots and the archive; see docs/internals/retention.md. */

import { isDeepStrictEqual } from "node:util";
import { catalogGuard, slotNamed, walGuard } from "../../../src/control/retention/slot-rules.js";
import type { ControlState } from "../../../src/control/state/control-state.js";
import type { Command } from "../../../src/control/state/entries.js";
import { type RecordedSlot, smallSnapshotLength } from "../../../src/control/state/retention.js";
import { tokensEqual } from "../../../src/control/values/token.js";
import { Violation } from "../../engine/violation.js";
import type { AgentHost } from "../../world/agent/host.js";
import type { Cluster } from "../../world/cluster/cluster.js";
import { hasRecord, logicalSlots, type RetentionObserver, type WalPosition } from "../../world/cluster/retention.js";
import type { Server } from "../../world/postgres/server.js";
import { segmentAt, segmentSize, segmentsBetween, snapshotAt } from "../../world/postgres/slots.js";
import { type Branch, branchAt, fromLsn } from "../../world/postgres/wal.js";

/** Five of the agent's rounds. */
const guardWithinMs = 10_000;

export class RetentionChecks implements RetentionObserver {
  readonly #cluster: Cluster;
  /** For each slot, every position that its consumer has confirmed. Names are not reused. */
  readonly #confirmed = new Map<string, WalPosition[]>();
  /** Where each consumer resumes, if it got there in quorum mode. */
  readonly #resumesAt = new Map<string, WalPosition>();
  readonly #dropped = new Set<string>();
  /** The segments that were archived or reported as missing. */
  readonly #accounted = new Map<Branch, Set<number>>();
  /** Nothing protects the segments of the primaries before the one that first recorded its archive position. */
  #protectedFrom = Number.POSITIVE_INFINITY;
  /** The members that have had no WAL guard with an archive record since the cluster was demoted. */
  readonly #unguarded = new Set<number>();
  /** Since when nothing has kept each of them from creating the guard, and in which situation. */
  readonly #unhindered = new Map<number, { readonly situation: string; readonly sinceMs: number }>();
  /** The primary's position when the rest of the cluster had recovered. */
  #recoveredAt: number | undefined;

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  confirmed(slot: string, position: WalPosition): void {
    this.#confirmed.set(slot, [...(this.#confirmed.get(slot) ?? []), position]);
  }

  advanced(slot: string, position: WalPosition): void {
    if (this.#cluster.truth.durability.inForce !== null) this.#resumesAt.set(slot, position);
  }

  dropped(slot: string): void {
    this.#dropped.add(slot);
  }

  accounted(server: Server, segment: number): void {
    const branch = branchAt(server.branch, segment + segmentSize);
    this.#accounted.getOrInsertComputed(branch, () => new Set()).add(segment);
  }

  removingWal(server: Server): void {
    const { writable, truth } = this.#cluster;
    const { retained, branch, id } = server;
    // A promoted cluster begins like a new one; see `Retained.isGuarded`.
    if (truth.archive !== undefined && retained.slots.has(walGuard)) this.#unguarded.delete(id);
    if (this.#unguarded.has(id) && this.#unhinderedMs(server) < guardWithinMs) return;
    const [segment] = this.#unarchived(server, Math.max(retained.walStart, retained.givenUpTo), retained.keptFrom);
    if (segment !== undefined && writable && hasRecord(writable, { branch, at: segment + segmentSize }))
      throw new Violation("unarchived-wal-removed", `node ${id} removes segment ${segment}, which is not archived`);
  }

  /** How long this node has been following one primary, or been it, with an archive record and without new faults. */
  #unhinderedMs(server: Server): number {
    const { writable, truth, world } = this.#cluster;
    const isConnected = writable !== undefined && (server === writable || server.upstream !== null);
    const isAble =
      isConnected && truth.archive !== undefined && world.faultsPaused && world.nowMs > world.latestEffectMs;
    const situation = String([isAble, truth.current?.index, server.machine.life]);
    const known = this.#unhindered.get(server.id);
    if (isAble && known?.situation === situation) return world.nowMs - known.sinceMs;
    this.#unhindered.set(server.id, { situation, sinceMs: world.nowMs });
    return 0;
  }

  #unarchived({ branch }: Server, from: number, to: number): number[] {
    return segmentsBetween(from, to).filter(
      (segment) =>
        segment >= this.#protectedFrom && !this.#accounted.get(branchAt(branch, segment + segmentSize))?.has(segment),
    );
  }

  /** Called when a server begins to accept writes. */
  opening(server: Server): void {
    const { truth, world } = this.#cluster;
    const fail = (code: string, name: string, problem: string): never => {
      throw new Violation(code, `node ${server.id} opens, but slot ${name} ${problem}`);
    };
    for (const { name, catalogXmin: at, logical } of logicalSlots(server)) {
      if ((server.retained.readerHorizon ?? 0) > at)
        fail("stale-slot", name, "needs catalog rows that an open transaction will remove");
      if (logical?.snapshot !== snapshotAt(at)) fail("change-skipped", name, "lacks its snapshot");
      if (this.#cluster.retention.vacuums.some((vacuum) => vacuum.horizon > at && hasRecord(server, vacuum)))
        fail("stale-slot", name, "needs catalog rows that were removed");
      if (at < server.retained.walStart) fail("stale-slot", name, "needs WAL that was removed");
      if (!this.#confirmed.get(name)?.some((position) => position.at === at && hasRecord(server, position)))
        fail("change-skipped", name, `is at ${at}, which its consumer did not confirm on this history`);
      const resumesAt = this.#resumesAt.get(name);
      if (resumesAt !== undefined && !hasRecord(server, resumesAt))
        fail("change-skipped", name, `has a consumer that resumes at ${resumesAt.at}, past the timeline switch`);
      world.marks.count("slotCarried");
    }
    if (!tokensEqual(server.lease.token, truth.current)) return;
    for (const { name } of truth.slots?.slots ?? [])
      if (!server.retained.slots.has(name) && !this.#dropped.has(name)) fail("slot-lost", name, "is missing");
  }

  committed(command: Command, before: ControlState, state: ControlState): void {
    if (state.durability.inForce === null) this.#resumesAt.clear();
    if (before.standby === undefined && state.standby !== undefined) {
      this.#forget();
      for (const { id } of state.members) this.#unguarded.add(id);
    }
    if (command.type === "commitGeneration") {
      this.#forget();
      if (state.archive) this.#protectedFrom = segmentAt(fromLsn(command.endLsn));
    }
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

  /** A standby cluster carries no slots and archives nothing, and a new generation begins without either. */
  #forget(): void {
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
