/** Records the primary's slots in the Raft log, and retains the catalog rows that the recorded states need. */

import {
  catalogGuard,
  covers,
  isRecordable,
  isUserSlot,
  type LocalSlot,
  matches,
  oldestXmin,
  slotNamed,
  staleLimitMs,
  stateOf,
} from "../../control/retention/slot-rules.js";
import type { Outcome } from "../../control/state/entries.js";
import {
  type LoggedSnapshot,
  maxLoggedLength,
  maxSnapshotLength,
  noSlots,
  type RecordedSlot,
  type SlotRecord,
  type SlotState,
  sameRecord,
  smallSnapshotLength,
} from "../../control/state/retention.js";
import { type Finding, warning } from "../../control/values/findings.js";
import type { Lsn } from "../../control/values/lsn.js";
import { compareLsn } from "../../control/values/lsn.js";
import type { Token } from "../../control/values/token.js";
import { formatToken } from "../../control/values/token.js";
import type { SlotListing } from "../../postgres/retention/slot-access-types.js";
import { sleep } from "../runtime/clock.js";
import { warnAndRecord } from "../server/history-notes.js";
import type { CatalogAudit } from "./catalog-audit.js";
import type { LocalSlots } from "./local-slots.js";
import { obstacles } from "./slot-validity.js";

/** Time for the standbys to confirm WAL that has just been written. */
export const replicationDelayMs = 100;

/** Records that only advance positions may add this much to the Raft log. Larger ones are therefore written less often. */
const bytesPerSecond = 4096;
const burstBytes = 32 * 1024;

export class SlotRecorder {
  readonly #local: LocalSlots;
  readonly #audit: CatalogAudit;
  /** The snapshots that were written to the WAL under the current token, by restart position. */
  #logged = { token: "", snapshots: new Map<Lsn | null, LoggedSnapshot>() };
  /** Since when, under the current token, each slot has been recorded in an earlier state because its current one could not be. */
  #trailing = { token: "", sinceMs: new Map<string, number>() };
  /** When the records so far will be within `bytesPerSecond`. */
  #paidAtMs = 0;

  constructor(local: LocalSlots, audit: CatalogAudit) {
    this.#local = local;
    this.#audit = audit;
  }

  /**
   * @param isUrgent true to record new positions whatever their size
   * @returns a finding for each slot that a failover would lose
   */
  async record(listing: SlotListing, token: Token, isUrgent: boolean): Promise<Finding[]> {
    const local = this.#local;
    const { state, selfName } = local.context;
    const all = listing.slots.filter(({ name }) => isUserSlot(name));
    const damaged = all.filter((slot) => isCarried(slot) && this.#audit.verdict(slot).kind === "damaged");
    const usable = all.filter((slot) => !slot.isInvalid && !damaged.includes(slot));
    const originals = usable.filter(isCarried).map(stateOf);
    let previous = state().slots;
    if (previous === undefined) {
      if (all.length === 0) return [];
      // Start with an empty record, so that no guard is created unless it can advance.
      previous = { ...noSlots, isChecked: true };
      const outcome = await this.#commit(token, previous);
      if (!outcome.ok) return originals.map(({ name }) => notCarried(name, outcome.message));
      previous = { ...previous, version: 1 };
    }
    await local.saveOrigins(new Map(all.map(({ name }) => [name, "original"])));
    const damage = await this.#withdraw(damaged);

    const horizon = horizonOf(listing);
    const guardProblem = await local.guardCatalog(listing, oldestXmin(originals, horizon));
    const mappings = await local.access.mappings();
    const later = await local.access.list();
    const { samples, replicatedLsn } = await this.#logSnapshots(originals, previous, later, token);
    const unrecordable = samples.filter((sample) => !isRecordable(sample, { ...later, replicatedLsn }));
    const overdue = this.#overdue(unrecordable, previous, token);
    const stillValid = previous.slots.filter(({ catalogXmin }) => covers(horizon, catalogXmin));
    const slots = samples.flatMap((sample): RecordedSlot[] => {
      const old = stillValid.filter((slot) => isSameSlot(slot, sample));
      if (unrecordable.includes(sample)) return overdue.includes(sample) ? [] : old;
      const mapping = sample.logical && mappings.find(({ lsn }) => compareLsn(lsn, sample.restartLsn ?? lsn) >= 0);
      const since = old.find((slot) => isUnchanged(slot, sample))?.token ?? formatToken(token);
      return [{ ...sample, token: since, ...(mapping && { mapping: mapping.name }) }];
    });
    const declared = state().config?.document.slots ?? {};
    const native = usable.filter(({ isNative }) => isNative).map(({ name }) => name);
    // Include a slot that exists here but is not carried, because the next primary would not know of it otherwise.
    const seen = [...previous.lost, ...previous.native, ...[...previous.slots, ...all].map(({ name }) => name)];
    const lost = [...new Set(seen)].filter(
      (name) => declared[name]?.type === "logical" && slotNamed(slots, name) === undefined && !native.includes(name),
    );
    const record = { ...previous, slots, native, lost };
    const causeOf = (sample: SlotState) => guardProblem ?? whyUnrecordable(sample);
    const text = overdue
      .filter(({ name }) => slotNamed(previous.slots, name) !== undefined)
      .slice(0, 20)
      .map((sample) => `Node ${selfName} stopped carrying replication slot "${sample.name}": ${causeOf(sample)}.`)
      .join(" ");

    // Advance the guard only after a commit, which also rules out any earlier proposal whose outcome is unknown.
    const isChanged = !sameRecord(record, previous) || horizonOf(later) !== oldestXmin(slots);
    const isDue = isUrgent || outline(record) !== outline(previous) || this.#isWithinBudget();
    const endsAudit = !record.isChecked && originals.every((slot) => this.#audit.verdict(slot).kind === "sound");
    if (isDue && (isChanged || endsAudit)) {
      const outcome = await this.#commit(token, endsAudit ? { ...record, isChecked: true } : record, text);
      if (!outcome.ok) throw new Error(outcome.message);
      await local.guardCatalog(later, oldestXmin(slots));
    }
    const left = samples.filter(({ name }) => slotNamed(slots, name) === undefined);
    return [...damage, ...left.map((sample) => notCarried(sample.name, causeOf(sample)))];
  }

  async #commit(token: Token, record: SlotRecord, text = ""): Promise<Outcome> {
    const { submit, clock } = this.#local.context;
    const next = { ...record, version: record.version + 1 };
    const outcome = await submit({ type: "recordSlots", token, record: next, text });
    const costMs = (JSON.stringify(next).length * 1000) / bytesPerSecond;
    if (outcome.ok) this.#paidAtMs = Math.max(this.#paidAtMs, clock.now()) + costMs;
    return outcome;
  }

  #isWithinBudget(): boolean {
    return this.#paidAtMs - this.#local.context.clock.now() <= (burstBytes * 1000) / bytesPerSecond;
  }

  /**
   * Drops damaged slots, and reports those that are in use. Decoding such a slot can return wrong rows or crash the
   * server.
   */
  async #withdraw(damaged: readonly LocalSlot[]): Promise<Finding[]> {
    const { cause } = obstacles.removedRows;
    for (const { name, logical } of damaged.filter(({ isActive }) => !isActive)) {
      await this.#local.access.drop(name);
      const what = `dropped replication slot "${name}" (confirmed up to ${logical?.confirmedLsn}) because ${cause}`;
      void warnAndRecord(this.#local.context, what);
    }
    const fix = "Stop its consumer, create the slot again and resynchronize the consumer.";
    return damaged
      .filter(({ isActive }) => isActive)
      .map(({ name }) => ({
        ...warning("slots", name, `replication slot "${name}" is damaged: ${cause}`, fix),
        level: "error",
      }));
  }

  /** Replaces each large snapshot with a reference to a WAL record, which the standbys receive and retain anyway. */
  async #logSnapshots(
    originals: readonly SlotState[],
    previous: SlotRecord,
    listing: SlotListing,
    token: Token,
  ): Promise<{ samples: SlotState[]; replicatedLsn: Lsn | null }> {
    const { access, context } = this.#local;
    const known = new Map(this.#logged.token === formatToken(token) ? this.#logged.snapshots : []);
    for (const { restartLsn, logical } of previous.slots)
      if (logical?.snapshotAt) known.set(restartLsn, logical.snapshotAt);
    this.#logged = { token: formatToken(token), snapshots: new Map() };
    const samples: SlotState[] = [];
    let hasWritten = false;
    for (const slot of originals) {
      const { restartLsn, logical } = slot;
      const length = logical?.snapshot.length ?? 0;
      if (logical === undefined || length <= smallSnapshotLength || length > maxLoggedLength) {
        samples.push(slot);
        continue;
      }
      hasWritten ||= !known.has(restartLsn);
      const snapshotAt = known.get(restartLsn) ?? (await access.logSnapshot(logical.snapshot));
      for (const snapshots of [known, this.#logged.snapshots]) snapshots.set(restartLsn, snapshotAt);
      samples.push({ ...slot, logical: { ...logical, snapshot: "", snapshotAt } });
    }
    if (hasWritten) await sleep(context.clock, replicationDelayMs);
    return { samples, replicatedLsn: (hasWritten ? await access.list() : listing).replicatedLsn };
  }

  /** The slots whose earlier state has held back the catalog guard for too long. */
  #overdue(unrecordable: readonly SlotState[], previous: SlotRecord, token: Token): SlotState[] {
    const nowMs = this.#local.context.clock.now();
    const trailing = unrecordable.filter(({ name, restartLsn, catalogXmin }) => {
      const recorded = slotNamed(previous.slots, name);
      return recorded?.restartLsn !== restartLsn || recorded.catalogXmin !== catalogXmin;
    });
    const known = this.#trailing.token === formatToken(token) ? this.#trailing.sinceMs : undefined;
    const sinceMs = new Map(trailing.map(({ name }) => [name, known?.get(name) ?? nowMs]));
    this.#trailing = { token: formatToken(token), sinceMs };
    return trailing.filter(({ name }) => nowMs - (sinceMs.get(name) ?? nowMs) > staleLimitMs);
  }
}

export function isCarried({ name, isInvalid, isNative }: LocalSlot): boolean {
  return isUserSlot(name) && !isInvalid && !isNative;
}

function horizonOf({ slots }: SlotListing): number {
  return slotNamed(slots, catalogGuard)?.catalogXmin ?? 0;
}

function isSameSlot(a: SlotState, b: SlotState): boolean {
  return a.name === b.name && a.logical?.database === b.logical?.database && a.logical?.plugin === b.logical?.plugin;
}

function isUnchanged(recorded: SlotState, sample: SlotState): boolean {
  return matches(recorded, sample) && recorded.logical?.snapshotAt?.endLsn === sample.logical?.snapshotAt?.endLsn;
}

/** Everything in a record except the positions. */
function outline({ slots, native, lost }: SlotRecord): string {
  const kinds = slots.map(({ name, restartLsn, logical, mapping }) => [
    name,
    restartLsn === null,
    mapping === undefined,
    logical?.database,
    logical?.plugin,
    logical?.twoPhase,
  ]);
  return JSON.stringify([kinds, native, lost]);
}

function whyUnrecordable({ logical }: SlotState): string {
  return (logical?.snapshot.length ?? 0) > maxSnapshotLength
    ? "its snapshot is too large, because a long transaction overlapped many catalog changes"
    : "its position is not replicated yet";
}

function notCarried(name: string, cause: string): Finding {
  const problem = `replication slot "${name}" would not survive a change of primary: ${cause}`;
  return warning("slots", name, problem, "Correct the cause before the next switchover.");
}
