/** What the primary records in the Raft log about its replication slots and its archiver. See docs/internals/retention.md. */
import * as c from "../values/check.js";

/** The persistent fields of a slot. */
export interface SlotState {
  readonly name: string;
  /** Null if the slot reserves no WAL. */
  readonly restartLsn: string | null;
  /** 0 if the slot retains no catalog rows. */
  readonly catalogXmin: number;
  readonly logical?: LogicalState;
}

export interface LogicalState {
  /** The database's OID. */
  readonly database: number;
  readonly plugin: string;
  readonly confirmedLsn: string;
  /** The serialized snapshot at the restart position, in hexadecimal; empty if there is none, or if it is in the WAL. */
  readonly snapshot: string;
  readonly snapshotAt?: LoggedSnapshot;
  /** This field and the next are absent on PostgreSQL 13. */
  readonly twoPhase?: boolean;
  readonly twoPhaseLsn?: string | null;
}

/** The WAL record that contains a snapshot. */
export interface LoggedSnapshot {
  readonly startLsn: string;
  readonly endLsn: string;
  readonly bytes: number;
  readonly digest: string;
}

export interface RecordedSlot extends SlotState {
  /** The promotion under which the slot was first seen in this state. Its positions belong to that history. */
  readonly token: string;
  /** The oldest file in pg_logical/mappings that the slot needs. These files result from rewriting a catalog. */
  readonly mapping?: string;
}

export interface SlotRecord {
  /** Counts from 1. */
  readonly version: number;
  readonly slots: readonly RecordedSlot[];
  /** The failover slots that PostgreSQL 17 and later synchronize by themselves. */
  readonly native: readonly string[];
  /** Declared logical slots that were lost. Creating them again would hide the gap from their consumers. */
  readonly lost: readonly string[];
  /** True if no recorded slot can have lost catalog rows. Otherwise, each node searches the WAL for their removal. */
  readonly isChecked?: boolean;
}

/** Where the files begin that may be missing from the archive. */
export interface ArchiveRecord {
  /** A position in the oldest such WAL segment. */
  readonly fromLsn: string;
  /** The timeline of a history file. */
  readonly fromTimeline: number;
}

export const noSlots: SlotRecord = { version: 0, slots: [], native: [], lost: [] };

/** These lengths count hexadecimal digits. A snapshot needs 8 for each catalog change during the oldest open transaction. */
export const smallSnapshotLength = 1024;
/** Limits a snapshot in the record, which is only ever larger than a small one during an upgrade from 0.3.0. */
export const maxSnapshotLength = 128 * 1024;
/** Limits a snapshot in the WAL. */
export const maxLoggedLength = 2 * 1024 * 1024;

function matching(pattern: RegExp, expected: string): c.Check<string> {
  return (value, path) => {
    if (typeof value !== "string" || !pattern.test(value)) throw new c.Mismatch(path, expected);
    return value;
  };
}

const lsn = matching(/^[0-9A-F]{1,8}\/[0-9A-F]{1,8}$/, "a WAL position");
const slotName = matching(/^[a-z0-9_]{1,63}$/, "a slot name");

const hex = matching(/^[0-9a-f]*$/, "hexadecimal digits");

const logical = c.object<LogicalState>({
  database: c.integer(1),
  plugin: c.name,
  confirmedLsn: lsn,
  snapshot: hex,
  snapshotAt: c.optional(c.object<LoggedSnapshot>({ startLsn: lsn, endLsn: lsn, bytes: c.integer(1), digest: hex })),
  twoPhase: c.optional(c.boolean),
  twoPhaseLsn: c.optional(c.nullable(lsn)),
});

export const checkSlotRecord = c.object<SlotRecord>({
  version: c.integer(0),
  slots: c.list(
    c.object<RecordedSlot>({
      name: slotName,
      restartLsn: c.nullable(lsn),
      catalogXmin: c.integer(0),
      logical: c.optional(logical),
      token: matching(/^[1-9]\d{0,14}\.[1-9]\d{0,14}$/, "a token"),
      mapping: c.optional(matching(/^map-[\w-]+$/, "the name of a mapping file")),
    }),
  ),
  native: c.list(slotName),
  lost: c.list(slotName),
  isChecked: c.optional(c.boolean),
});

export const checkArchiveRecord = c.object<ArchiveRecord>({ fromLsn: lsn, fromTimeline: c.integer(1) });

export function sameRecord(a: SlotRecord, b: SlotRecord): boolean {
  return JSON.stringify(checkSlotRecord(a, "")) === JSON.stringify(checkSlotRecord(b, ""));
}

export function withoutLogicalSlots(record: SlotRecord): SlotRecord {
  const names = record.slots.flatMap(({ name, logical }) => (logical === undefined ? [] : [name]));
  return {
    ...record,
    slots: record.slots.filter(({ name }) => !names.includes(name)),
    lost: [...record.lost, ...names],
  };
}
