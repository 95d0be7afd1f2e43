// Real Retention components and the real state machine, over servers that exist only as lists of slots.

import { logicalSlot } from "../../../../simulation/postgres/slots.js";
import { toLsn as lsn } from "../../../../simulation/postgres/wal.js";
import { Retention } from "../../../../src/agent/retention/retention.js";
import type { SlotState } from "../../../../src/control/retention/record.js";
import { type LocalSlot, mappingLsn, oldestXmin, type Removal } from "../../../../src/control/retention/slot-rules.js";
import type { CommandBody, Outcome, Token } from "../../../../src/control/types.js";
import { ServerError } from "../../../../src/postgres/errors.js";
import type { SlotAccess, SlotListing } from "../../../../src/postgres/replication/slot-access-types.js";
import type { ServerObservation } from "../../../../src/postgres/types.js";
import { steadyCluster } from "../../control/fixtures.js";
import { clockAt, LogLines, live, nodeContext } from "../fakes.js";

export { logicalSlot, lsn };

const streaming = { status: "streaming" } as ServerObservation["receiver"];

export class Node {
  readonly slots = new Map<string, LocalSlot>();
  readonly log = new LogLines();
  readonly retention: Retention;
  /** What replay transfers. Catalog rows from before `vacuumed` are gone. */
  data: { readonly position: number; readonly vacuumed: number; readonly marker: Token };
  listing: Partial<SlotListing> = {};
  walStart: string | null = null;
  isFull = false;
  isCascaded = false;
  hearsPrimary = true;
  writeError: ServerError | null = null;
  /** Undefined for the library of 0.3.0. */
  oldReaders: number[] | undefined = [];
  hasEndedReaders = false;
  mappings: string[] = [];
  /** What a search of the WAL finds, or why it fails. */
  removedRows: Removal[] | Error = [];

  constructor(
    readonly model: Model,
    readonly id: number,
  ) {
    this.data = { position: 100, vacuumed: 0, marker: model.cluster.first };
    this.retention = new Retention({
      ...nodeContext,
      selfId: id,
      clock: { ...clockAt(() => model.nowMs), after: (_ms, run) => clearImmediate.bind(null, setImmediate(run)) },
      log: this.log.logger,
      state: () => model.cluster.state,
      submit: async (command) => model.submit(command),
      store: { readFile: async () => null, writeFile: async () => undefined },
      server: { slotAccess: this.#access() },
      slots: live(() => ({
        isCascaded: () => this.isCascaded,
        found: {
          hasFailoverSlots: false,
          foreign: [...this.slots.keys()].map((name) => ({ name, kind: "logical" as const, isIdle: true })),
        },
      })),
      health: live(() => ({ walSpace: this.isFull ? { freeBytes: 0, reserveBytes: 1, fillBytesPerSecond: 0 } : null })),
      peerStatus: { isAlive: () => this.hearsPrimary },
      readBarrier: { caughtUp: true },
      reconciler: live(() => ({
        observation: {
          reachable: true,
          markerToken: this.data.marker,
          receiver: this.model.primary === this ? null : streaming,
        },
        leaving: false,
      })),
    });
  }

  put(slot: SlotState, more: Partial<LocalSlot> = {}): void {
    this.slots.set(slot.name, { ...slot, isActive: false, isInvalid: false, ...more });
  }

  #access(): SlotAccess {
    return {
      list: async () => {
        const slots = [...this.slots.values()];
        this.model.afterList();
        return {
          slots,
          ...(this.oldReaders && { oldReaders: this.oldReaders }),
          inRecovery: this.model.primary !== this || this.model.cluster.state.phase.kind !== "steady",
          lsn: lsn(this.data.position),
          replicatedLsn: lsn(Math.max(...this.model.standbys.map(({ data }) => data.position))),
          ...{ timeline: 1, segmentBytes: 16, capacity: 16, keepLimitMb: -1, removedLsn: null },
          ...{ isArchiving: false, decodesOnStandby: false, ...this.listing },
        };
      },
      write: async (slot) => (this.writeError ? Promise.reject(this.writeError) : this.put(slot)),
      drop: async (name) => void this.slots.delete(name),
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
  nowMs = 0;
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

  async synchronize(): Promise<void> {
    for (const node of this.standbys) node.data = this.primary.data;
    for (const node of [this.primary, ...this.standbys]) await node.retention.refresh();
  }

  async promote(node: Node): Promise<void> {
    this.cluster.begin();
    const token = this.cluster.promote(node.id, node.data.marker);
    this.cluster.grant();
    await node.retention.takeOver(token, node.data.marker);
    this.cluster.opened(token.index, lsn(node.data.position));
    node.data = { ...node.data, marker: token };
    this.primary = node;
  }
}
