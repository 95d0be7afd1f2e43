/** Which slots are carried to the next primary, and in what state. */

import type { ControlState } from "../state/control-state.js";
import { type LogicalState, maxSnapshotLength, type RecordedSlot, type SlotState } from "../state/retention.js";
import type { Lsn } from "../values/lsn.js";
import { compareLsn } from "../values/lsn.js";
import type { Token } from "../values/token.js";
import { compareTokens, parseToken } from "../values/token.js";

/** A persistent slot on the local server. */
export interface LocalSlot extends SlotState {
  readonly isActive: boolean;
  readonly isInvalid: boolean;
  /** True if replay invalidated the slot because it removed catalog rows. PostgreSQL notices that from version 16 on. */
  readonly hasLostRows?: boolean;
  /** True for a failover slot of PostgreSQL 17 or later. */
  readonly isNative?: boolean;
}

/** The slot that retains the catalog rows of all recorded slots. It reserves no WAL, so PostgreSQL never invalidates it. */
export const catalogGuard = "pg_replica_catalog";
/** The slot that retains WAL for the archive, and for slots that have no local copy yet. */
export const walGuard = "pg_replica_wal";

/** How long catalog rows are retained for a state that the primary's slot has left behind. */
export const staleLimitMs = 600_000;

export function isMemberSlot(name: string): boolean {
  return /^pg_replica_\d/.test(name);
}

/**
 * False for slots that are never carried to the next primary: our own, a subscription's table synchronization slots,
 * and the slot for retain_dead_tuples. Nobody would drop a synchronization slot that a failover brought back, and each
 * primary creates the last for itself.
 */
export function isUserSlot(name: string): boolean {
  return !/^pg_replica_|^pg_\d+_sync_\d+_\d+$|^pg_conflict_detection$/.test(name);
}

export function declaredLogicalSlots({ config }: ControlState): string[] {
  return Object.entries(config?.document.slots ?? {}).flatMap(([name, { type }]) => (type === "logical" ? name : []));
}

export function slotNamed<T extends SlotState>(slots: readonly T[], name: string): T | undefined {
  return slots.find((slot) => slot.name === name);
}

/** True if `horizon` retains the rows that `xmin` needs. Transaction IDs wrap around, and 0 means none. */
export function covers(horizon: number, xmin: number): boolean {
  return xmin === 0 || (horizon !== 0 && ((horizon - xmin) | 0) <= 0);
}

export function oldestXmin(slots: readonly SlotState[], start = 0): number {
  return slots.reduce((oldest, { catalogXmin }) => (covers(oldest, catalogXmin) ? oldest : catalogXmin), start);
}

/** A WAL record that removed catalog rows. */
export interface Removal {
  readonly lsn: Lsn;
  /** The database's OID, or 0 for the shared catalogs. */
  readonly database: number;
  /** The newest transaction whose deleted rows it removed. */
  readonly xid: number;
}

/** Adds a removal to the list. A removal is left out if another one harms every slot that it could harm. */
export function withRemoval(removals: readonly Removal[], added: Removal): readonly Removal[] {
  const includes = (a: Removal, b: Removal) =>
    a.database === b.database && covers(b.xid, a.xid) && compareLsn(a.lsn, b.lsn) >= 0;
  if (removals.some((known) => includes(known, added))) return removals;
  return [...removals.filter((known) => !includes(added, known)), added];
}

/**
 * True if the removal took catalog rows that the slot needs. A new slot inherits the oldest `catalogXmin` of the
 * others, but needs no row that was gone before its restart position.
 */
export function harms({ lsn, database, xid }: Removal, { restartLsn, catalogXmin, logical }: SlotState): boolean {
  const isOwnCatalog = database === 0 || database === logical?.database;
  return isOwnCatalog && covers(catalogXmin, xid) && compareLsn(lsn, restartLsn ?? lsn) >= 0;
}

export function earlierLsn(a: Lsn, b: Lsn): Lsn {
  return compareLsn(a, b) <= 0 ? a : b;
}

/** The position in the name of a file in pg_logical/mappings. */
export function mappingLsn(name: string): Lsn | null {
  const match = /^map-\w+-\w+-([0-9A-F]+)_([0-9A-F]+)-\w+-\w+$/.exec(name);
  return match && `${match[1]}/${match[2]}`;
}

/** The position up to which a server must have the WAL in order to offer the slot. */
function neededLsn({ confirmedLsn, snapshotAt }: LogicalState): Lsn {
  return snapshotAt !== undefined && compareLsn(snapshotAt.endLsn, confirmedLsn) > 0 ? snapshotAt.endLsn : confirmedLsn;
}

/**
 * The part of a slot that is recorded. It omits a physical slot's horizon, which its standby reports again when it
 * connects.
 */
export function stateOf({ name, restartLsn, catalogXmin, logical }: SlotState): SlotState {
  return logical === undefined ? { name, restartLsn, catalogXmin: 0 } : { name, restartLsn, catalogXmin, logical };
}

/** True if `slot` is in the wanted state. A snapshot that only `slot` has makes no difference. */
export function matches(slot: SlotState, wanted: SlotState): boolean {
  const fields = ["database", "plugin", "confirmedLsn", "twoPhase", "twoPhaseLsn"] as const;
  return (
    slot.restartLsn === wanted.restartLsn &&
    slot.catalogXmin === wanted.catalogXmin &&
    fields.every((field) => slot.logical?.[field] === wanted.logical?.[field]) &&
    (!wanted.logical?.snapshot || slot.logical?.snapshot === wanted.logical.snapshot)
  );
}

/**
 * True if a sample of a primary's slot may be recorded. `later` was read after the catalog guard was lowered and the slot's files
 * were read. If the slot had not moved by then, none of the rows and files that the sample needs can have been removed.
 */
export function isRecordable(
  sample: SlotState,
  later: { readonly slots: readonly LocalSlot[]; readonly replicatedLsn: Lsn | null },
): boolean {
  if (sample.logical === undefined) return true;
  const slot = slotNamed(later.slots, sample.name);
  return (
    slot?.isInvalid === false &&
    slot.restartLsn === sample.restartLsn &&
    slot.catalogXmin === sample.catalogXmin &&
    covers(slotNamed(later.slots, catalogGuard)?.catalogXmin ?? 0, sample.catalogXmin) &&
    compareLsn(neededLsn(sample.logical), later.replicatedLsn ?? "0/0") <= 0 &&
    sample.logical.snapshot.length <= maxSnapshotLength
  );
}

/** True if the consumer of a logical slot has confirmed WAL, or its snapshot is in WAL, that this standby does not have. */
export function isAhead({ logical, token }: RecordedSlot, marker: Token | null, replayLsn: Lsn): boolean {
  if (logical === undefined) return false;
  return (
    marker === null || compareTokens(parseToken(token), marker) > 0 || compareLsn(neededLsn(logical), replayLsn) > 0
  );
}
