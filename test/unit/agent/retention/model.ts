// Real Retention components and the real state machine, over servers that exist only as lists of slots.

import { logicalSlot } from "../../../../simulation/world/postgres/slots.js";
import { fromLsn, toLsn as lsn } from "../../../../simulation/world/postgres/wal.js";
import { Retention, type RetentionOptions } from "../../../../src/agent/retention/retention.js";
import type { Gossip } from "../../../../src/control/peers/gossip.js";
import {
  isUserSlot,
  type LocalSlot,
  mappingLsn,
  oldestXmin,
  type Removal,
} from "../../../../src/control/retention/slot-rules.js";
import type { WalSpace } from "../../../../src/control/retention/wal-space.js";
import type { CommandBody, Outcome } from "../../../../src/control/state/entries.js";
import type { LogicalState, SlotState } from "../../../../src/control/state/retention.js";
import { blockerOf } from "../../../../src/control/values/findings.js";
import type { Token } from "../../../../src/control/values/token.js";
import { ServerError } from "../../../../src/postgres/errors.js";
import type { ServerObservation } from "../../../../src/postgres/observation.js";
import type { SlotsFound } from "../../../../src/postgres/replication/logical-slots.js";
import type { SlotAccess, SlotListing, StandbyWal } from "../../../../src/postgres/retention/slot-access-types.js";
import { steadyCluster } from "../../control/fixtures.js";
import { LogLines, live, nodeContext } from "../fakes.js";
import { SteppedClock } from "../stepped-clock.js";

export { logicalSlot, lsn };

const streaming = { status: "streaming" } as ServerObservation["receiver"];
const segmentBytes = 16;
const noSpace: WalSpace = { freeBytes: 0, reserveBytes: 1, fillBytesPerSecond: 0 };

export class Node {
  readonly slots = new Map<string, LocalSlot>();
  readonly log = new LogLines();
  readonly files = new Map<string, string>();
  /** The listings and changes that the agent has asked for, such as "list" and "drop cdc". */
  calls: string[] = [];
  readonly access = this.#access();
  readonly options: RetentionOptions;
  retention: Retention;
  /** What replay transfers. Catalog rows from before `vacuumed` are gone. */
  data: { readonly position: number; readonly vacuumed: number; readonly marker: Token };
  listing: Partial<SlotListing> = {};
  walStart: string | null = null;
  /** How far the last restartpoint is behind replay. */
  restartpointLag = 0;
  /** The positions of PostgreSQL's temporary copies of failover slots. */
  readonly pendingSlotCopies = new Map<string, number>();
  readonly gossip = new Map<number, { readonly gossip: Gossip; readonly receivedAtMs: number }>();
  /** Overrides the slot keeper's view, which can be several seconds old. */
  found: Partial<SlotsFound> = {};
  walSpace: WalSpace | null = null;
  isFull = false;
  isCascaded = false;
  hearsPrimary = true;
  isCaughtUp = true;
  isReachable = true;
  isLeaving = false;
  /** Applies while the node is a standby. */
  isStreaming = true;
  writeError: ServerError | null = null;
  oldReaders: number[] = [];
  hasEndedReaders = false;
  mappings: string[] = [];
  /** What a search of the WAL finds, or why it fails. */
  removedRows: Removal[] | Error = [];

  constructor(
    readonly model: Model,
    readonly id: number,
  ) {
    this.data = { position: 100, vacuumed: 0, marker: model.cluster.first };
    this.options = {
      ...nodeContext,
      selfId: id,
      gossip: this.gossip,
      clock: model.clock,
      log: this.log.logger,
      state: () => model.cluster.state,
      submit: async (command) => model.submit(command),
      store: {
        readFile: async (name) => this.files.get(name) ?? null,
        writeFile: async (name, text) => void this.files.set(name, text),
      },
      server: { slotAccess: this.access },
      slots: live(() => ({
        isCascaded: () => this.isCascaded,
        oldestLsn: null,
        found: {
          hasFailoverSlots: false,
          foreign: this.userSlots.map((name) => ({ name, kind: "logical" as const, isIdle: true })),
          ...this.found,
        },
      })),
      health: live(() => ({ walSpace: this.isFull ? noSpace : this.walSpace })),
      gossipTable: { isAlive: () => this.hearsPrimary, oldestLsn: () => null },
      readBarrier: live(() => ({ caughtUp: this.isCaughtUp })),
      serverStatus: live(() => ({
        observation: {
          reachable: this.isReachable,
          inRecovery: this.model.primary !== this,
          markerToken: this.data.marker,
          timeline: null,
          receiver: this.model.primary !== this && this.isStreaming ? streaming : null,
        },
        leaving: this.isLeaving,
      })),
    };
    this.retention = new Retention(this.options);
  }

  get userSlots(): string[] {
    return [...this.slots.keys()].filter(isUserSlot);
  }

  restartAgent(change: Partial<RetentionOptions> = {}): void {
    this.retention = new Retention({ ...this.options, ...change });
  }

  round(): Promise<void> {
    return this.model.clock.finish(this.retention.refresh());
  }

  /** Unlike `round`, this does nothing if the agent sees no need. */
  tick(): Promise<void> {
    this.retention.tick();
    return this.model.clock.advance(2000);
  }

  put(slot: SlotState, more: Partial<LocalSlot> = {}): void {
    this.slots.set(slot.name, { ...slot, isActive: false, isInvalid: false, ...more });
  }

  #beginChange(verb: string, name: string): void {
    this.calls.push(`${verb} ${name}`);
    if (this.slots.get(name)?.isActive) throw new ServerError("SERVER_STATEMENT", `slot "${name}" is active`);
  }

  /** Unless `walStart` is set, pg_wal begins with the oldest slot. */
  #standbyWal(): StandbyWal {
    const own = () => this.data.position - this.restartpointLag;
    const kept = () => {
      const reserved = [...this.slots.values()].flatMap((slot) => (slot.isInvalid ? [] : (slot.restartLsn ?? [])));
      return Math.min(own(), ...reserved.map(fromLsn), ...this.pendingSlotCopies.values());
    };
    const segmentsUpTo = (end: number) => {
      const first = Math.floor(fromLsn(this.walStart ?? lsn(kept())) / segmentBytes);
      const length = Math.max(0, Math.floor(end / segmentBytes) - first);
      return Array.from({ length }, (_, index) => (first + index) * segmentBytes);
    };
    return {
      usage: async () => ({
        segments: segmentsUpTo(this.data.position + segmentBytes).map(lsn),
        segmentBytes,
        ownLsn: lsn(own()),
        pendingSlotCopies: [...this.pendingSlotCopies].map(([name, position]) => ({ name, restartLsn: lsn(position) })),
      }),
      remove: async ({ beforeLsn, keepsUnarchived }) => {
        this.calls.push(keepsUnarchived ? "remove archived WAL" : "remove WAL");
        const removed = segmentsUpTo(Math.min(fromLsn(beforeLsn), kept()));
        for (const start of removed) this.walStart = lsn(start + segmentBytes);
        const { walSpace } = this;
        this.walSpace = walSpace && { ...walSpace, freeBytes: walSpace.freeBytes + removed.length * segmentBytes };
        return removed.length;
      },
      requestRestartpoint: async () => void this.calls.push("restartpoint"),
    };
  }

  #access(): SlotAccess {
    return {
      standbyWal: this.#standbyWal(),
      evict: async (name) => {
        this.calls.push(`evict ${name}`);
        this.slots.delete(name);
        this.pendingSlotCopies.delete(name);
      },
      list: async () => {
        this.calls.push("list");
        const slots = [...this.slots.values()];
        this.model.afterList();
        return {
          slots,
          oldReaders: this.oldReaders,
          inRecovery: this.model.primary !== this || this.model.cluster.state.phase.kind !== "steady",
          lsn: lsn(this.data.position),
          replicatedLsn: lsn(Math.max(...this.model.standbys.map(({ data }) => data.position))),
          timeline: 1,
          segmentBytes,
          capacity: 16,
          keepLimitMb: -1,
          removedLsn: null,
          isArchiving: false,
          decodesOnStandby: false,
          ...this.listing,
        };
      },
      write: async (slot) => {
        this.#beginChange("write", slot.name);
        if (this.writeError) throw this.writeError;
        this.put(slot);
      },
      drop: async (name) => {
        this.#beginChange("drop", name);
        this.slots.delete(name);
      },
      create: async (name) => this.put(logicalSlot(name, this.data.position)),
      endOldReaders: async () => {
        this.hasEndedReaders = true;
      },
      logSnapshot: async (snapshot) => {
        this.model.write();
        const endLsn = lsn(this.data.position);
        this.model.loggedSnapshots.set(endLsn, snapshot);
        return { startLsn: lsn(this.data.position - 1), endLsn, bytes: snapshot.length / 2, digest: "" };
      },
      readSnapshot: async (_position, { endLsn }) => this.model.loggedSnapshots.get(endLsn) ?? null,
      removedCatalogRows: async () =>
        this.removedRows instanceof Error ? Promise.reject(this.removedRows) : this.removedRows,
      mappings: async () => this.mappings.map((name) => ({ name, lsn: mappingLsn(name) ?? "" })),
      walStart: async (_position, fromLsn) => this.walStart ?? fromLsn,
      fetchWal: async () => undefined,
      archive: () => Promise.reject(new ServerError("SERVER_STATE", "archiving is off")),
    };
  }
}

export class Model {
  readonly cluster = steadyCluster();
  readonly clock = new SteppedClock();
  readonly loggedSnapshots = new Map<string, string>();
  readonly a: Node = new Node(this, 1);
  readonly b: Node = new Node(this, 2);
  readonly c: Node = new Node(this, 3);
  primary = this.a;
  submit = (command: CommandBody): Outcome => this.cluster.try(command);
  /** Lets the server change while the agent works with an older listing. */
  afterList = (): void => undefined;

  get standbys(): Node[] {
    return [this.a, this.b, this.c].filter((node) => node !== this.primary);
  }

  /** The primary writes, and removes all catalog rows that its slots do not retain. */
  write(): void {
    const { data, slots } = this.primary;
    const vacuumed = Math.max(data.vacuumed, oldestXmin([...slots.values()], data.position));
    this.primary.data = { ...data, position: data.position + 1, vacuumed };
  }

  replicate(standbys = this.standbys): void {
    for (const node of standbys) node.data = this.primary.data;
  }

  async synchronize(): Promise<void> {
    this.replicate();
    for (const node of [this.primary, ...this.standbys]) await node.round();
  }

  /** Begins a failover, up to the point where `node` may leave recovery. */
  choose(node: Node): Token {
    this.cluster.begin();
    const token = this.cluster.promote(node.id, node.data.marker);
    this.cluster.grant();
    return token;
  }

  async promote(node: Node): Promise<void> {
    const token = this.choose(node);
    await node.retention.takeOver(token, node.data.marker);
    this.cluster.opened(token.index, lsn(node.data.position));
    node.data = { ...node.data, marker: token };
    this.primary = node;
  }
}

/** Too large to be recorded once every member is upgraded. */
export const largeSnapshot = "ab".repeat(4000);

export const history = ({ cluster }: Model) => cluster.state.history.map(({ text }) => text).join("\n");
export const blocker = ({ retention }: Node) => blockerOf(retention.findings, "slots")?.problem ?? "";
export const recorded = ({ cluster }: Model) => cluster.state.slots?.slots.map(({ name }) => name);
export const removal = (database: number, xid: number, at = 100) => ({ lsn: lsn(at), database, xid });

export function physicalSlot(name: string, position: number | null): SlotState {
  return { name, restartLsn: position === null ? null : lsn(position), catalogXmin: 0 };
}

export function withLogical(slot: SlotState, change: Partial<LogicalState>): SlotState {
  return { ...slot, logical: { ...(slot.logical as LogicalState), ...change } };
}

/** Node a is the primary, and has had one round with the logical slot "cdc". So have the standbys. */
export async function withSlot(prepare: (model: Model) => unknown = () => undefined): Promise<Model> {
  const model = new Model();
  model.a.put(logicalSlot("cdc", 90));
  prepare(model);
  await model.synchronize();
  return model;
}

/** Like `withSlot`, but no record is marked as checked until `allowMark` is called. */
export async function withUncheckedSlot(prepare: (model: Model) => unknown = () => undefined) {
  let allowMark = (): void => undefined;
  const model = await withSlot((one) => {
    const { submit } = one;
    one.submit = (command) => {
      if (command.type !== "recordSlots") return submit(command);
      const { isChecked: _, ...record } = command.record;
      return submit({ ...command, record });
    };
    allowMark = () => void Object.assign(one, { submit });
    prepare(one);
  });
  return { model, allowMark };
}
