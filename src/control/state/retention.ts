/** What the primary records in the Raft log about its replication slots and its archiver. See docs/internals/retention.md. */
import * as v from "valibot";
import * as s from "../values/schema.js";

const lsn = s.matching(/^[0-9A-F]{1,8}\/[0-9A-F]{1,8}$/, "a WAL position");
const slotName = s.matching(/^[a-z0-9_]{1,63}$/, "a slot name");
const hex = s.matching(/^[0-9a-f]*$/, "hexadecimal digits");

/** The WAL record that contains a snapshot. */
const loggedSnapshotSchema = s.object({ startLsn: lsn, endLsn: lsn, bytes: s.integer(1), digest: hex });
export type LoggedSnapshot = s.Infer<typeof loggedSnapshotSchema>;

const logicalSchema = s.object({
  /** The database's OID. */
  database: s.integer(1),
  plugin: s.name,
  confirmedLsn: lsn,
  /** The serialized snapshot at the restart position, in hexadecimal; empty if there is none, or if it is in the WAL. */
  snapshot: hex,
  snapshotAt: s.optional(loggedSnapshotSchema),
  /** This field and the next are absent on PostgreSQL 13. */
  twoPhase: s.optional(v.boolean()),
  twoPhaseLsn: s.optional(v.nullable(lsn)),
});
export type LogicalState = s.Infer<typeof logicalSchema>;

/** The persistent fields of a slot. */
const slotStateSchema = s.object({
  name: slotName,
  /** Null if the slot reserves no WAL. */
  restartLsn: v.nullable(lsn),
  /** 0 if the slot retains no catalog rows. */
  catalogXmin: s.counter,
  logical: s.optional(logicalSchema),
});
export type SlotState = s.Infer<typeof slotStateSchema>;

const recordedSlotSchema = s.object({
  ...slotStateSchema.entries,
  /** The promotion under which the slot was first seen in this state. Its positions belong to that history. */
  token: s.matching(/^[1-9]\d{0,14}\.[1-9]\d{0,14}$/, "a token"),
  /** The oldest file in pg_logical/mappings that the slot needs. These files result from rewriting a catalog. */
  mapping: s.optional(s.matching(/^map-[\w-]+$/, "the name of a mapping file")),
});
export type RecordedSlot = s.Infer<typeof recordedSlotSchema>;

export const slotRecordSchema = s.object({
  /** Counts from 1. */
  version: s.counter,
  slots: s.list(recordedSlotSchema),
  /** The failover slots that PostgreSQL 17 and later synchronize by themselves. */
  native: s.list(slotName),
  /** Declared logical slots that may have existed, and are not carried. Creating them again would hide the gap from their consumers. */
  lost: s.list(slotName),
  /** True if no recorded slot can have lost catalog rows. Otherwise, each node searches the WAL for their removal. */
  isChecked: s.optional(v.boolean()),
});
export type SlotRecord = s.Infer<typeof slotRecordSchema>;

/** Where the files begin that may be missing from the archive. */
export const archiveRecordSchema = s.object({
  /** A position in the oldest such WAL segment. */
  fromLsn: lsn,
  /** The timeline of a history file. */
  fromTimeline: s.integer(1),
});
export type ArchiveRecord = s.Infer<typeof archiveRecordSchema>;

export const noSlots: SlotRecord = { version: 0, slots: [], native: [], lost: [] };

/** These lengths count hexadecimal digits. A snapshot needs 8 for each catalog change during the oldest open transaction. */
export const smallSnapshotLength = 1024;
/** Limits a snapshot in the record. Only an old log has any but a small one. */
export const maxSnapshotLength = 128 * 1024;
/** Limits a snapshot in the WAL. */
export const maxLoggedLength = 2 * 1024 * 1024;

export function sameRecord(a: SlotRecord, b: SlotRecord): boolean {
  return JSON.stringify(s.parse(slotRecordSchema, a)) === JSON.stringify(s.parse(slotRecordSchema, b));
}

/** @param declared the declared logical slots, which count as lost even if the record does not know them */
export function withoutLogicalSlots(record: SlotRecord, declared: readonly string[]): SlotRecord {
  const names = record.slots.flatMap(({ name, logical }) => (logical === undefined ? [] : [name]));
  return {
    ...record,
    slots: record.slots.filter(({ name }) => !names.includes(name)),
    lost: [...new Set([...record.lost, ...names, ...declared])],
  };
}
