/**
 * Searches the WAL for the removal of catalog rows that a slot needs. This is necessary while the record is not marked as checked.
 * A former primary clears that mark if it has an unrecorded slot, which may have returned with a restored disk.
 */
import { describeError } from "../../control/errors.js";
import { earlierLsn, harms, type Removal, withRemoval } from "../../control/retention/slot-rules.js";
import type { SlotState } from "../../control/state/retention.js";
import type { Lsn } from "../../control/values/lsn.js";
import { compareLsn } from "../../control/values/lsn.js";
import type { SlotListing } from "../../postgres/retention/slot-access-types.js";
import { withTimeout } from "../runtime/clock.js";
import type { LocalSlots } from "./local-slots.js";

export type AuditVerdict =
  { readonly kind: "sound" | "damaged" } | { readonly kind: "pending"; readonly error: string | null };

/** How long a round waits for the first search. It continues in the background. */
const timeoutMs = 1000;

export class CatalogAudit {
  readonly #local: LocalSlots;
  #searched: { readonly fromLsn: Lsn; readonly toLsn: Lsn } | null = null;
  #removals: readonly Removal[] = [];
  #running: Promise<void> | null = null;
  #error: string | null = null;

  constructor(local: LocalSlots) {
    this.#local = local;
  }

  /** Only rows that were deleted before a promotion are at risk, so a slot that has passed the last one is safe. */
  isSuspect({ logical, restartLsn }: SlotState): boolean {
    const { slots, promotions } = this.#local.context.state();
    if (logical === undefined || restartLsn === null || slots === undefined || slots.isChecked) return false;
    return promotions.some(({ forkLsn }) => forkLsn !== null && compareLsn(restartLsn, forkLsn) < 0);
  }

  /** `slot` must have been read after the last `advance`, because an older state may have lost its rows in the normal way. */
  verdict(slot: SlotState): AuditVerdict {
    if (!this.isSuspect(slot)) return { kind: "sound" };
    if (this.#removals.some((removal) => harms(removal, slot))) return { kind: "damaged" };
    const isSearched = this.#error === null && this.#reaches(slot.restartLsn ?? "0/0");
    return isSearched ? { kind: "sound" } : { kind: "pending", error: this.#error };
  }

  /** Extends the search to the listing's position. Returns false if none of the slots needs it. */
  async advance(listing: SlotListing, slots: readonly SlotState[]): Promise<boolean> {
    const { access, context } = this.#local;
    const starts = slots.flatMap((slot) => (this.isSuspect(slot) ? (slot.restartLsn ?? []) : []));
    if (starts.length === 0) return false;
    const walStart = await access.walStart(listing, starts.reduce(earlierLsn));
    const fromLsn = starts.filter((lsn) => compareLsn(lsn, walStart) >= 0).reduce(earlierLsn, listing.lsn);
    this.#running ??= this.#search(listing, fromLsn).finally(() => {
      this.#running = null;
    });
    if (!this.#reaches(fromLsn)) await withTimeout(context.clock, timeoutMs, this.#running);
    return true;
  }

  #reaches(lsn: Lsn): boolean {
    return this.#searched !== null && compareLsn(this.#searched.fromLsn, lsn) <= 0;
  }

  async #search(listing: SlotListing, fromLsn: Lsn): Promise<void> {
    const doneLsn = this.#searched !== null && this.#reaches(fromLsn) ? this.#searched.toLsn : fromLsn;
    try {
      const found = await this.#local.access.removedCatalogRows(listing, fromLsn, doneLsn);
      this.#removals = found.reduce(withRemoval, this.#removals);
      this.#searched = { fromLsn, toLsn: listing.lsn };
      this.#error = null;
    } catch (error) {
      this.#error = describeError(error);
    }
  }
}
