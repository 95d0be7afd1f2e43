/** Brings a standby's slots to their recorded states: periodically, and once more before a promotion. */
import { type Finding, warning } from "../../control/findings.js";
import { compareLsn } from "../../control/lsn.js";
import { memberById, promotionOf } from "../../control/membership.js";
import { noSlots, type RecordedSlot, type SlotRecord } from "../../control/retention/record.js";
import { earlierLsn, isAhead, type LocalSlot, oldestXmin, slotNamed } from "../../control/retention/slot-rules.js";
import type { Lsn, Token } from "../../control/types.js";
import type { SlotListing } from "../../postgres/replication/slot-access-types.js";
import { type LocalSlots, type Origin, report } from "./local-slots.js";

/** Why this node cannot have a slot. */
interface Obstacle {
  readonly cause: string;
  readonly fix: string;
}

const obstacles = {
  noWal: {
    cause: "this node lacks WAL that the slot needs",
    fix: "Wait until the node has fetched the WAL, or let the consumer catch up.",
  },
  removedWal: {
    cause: "this server has removed WAL that the slot needs",
    fix: "Restart this node, which has fetched the WAL again, or let the consumer catch up.",
  },
  noMapping: { cause: "this node lacks a file in pg_logical/mappings", fix: "Let the consumer catch up." },
  nameTaken: { cause: "this node has its own slot of that name", fix: "Drop the slot on this node." },
  ahead: { cause: "its consumer has confirmed WAL that this node did not receive", fix: "Use quorum mode." },
  notSynchronized: {
    cause: "PostgreSQL has not synchronized this failover slot",
    fix: "Let the consumer catch up and this node stream from the primary, or turn off the slot's failover option so that pg_replica copies it.",
  },
} satisfies Record<string, Obstacle>;

function refused(cause: string | null): Obstacle | null {
  return cause === null ? null : { cause, fix: "Correct this on the node." };
}

/** One pass over the slots. */
export class SlotCopier {
  readonly #local: LocalSlots;
  readonly #listing: SlotListing;
  readonly #record: SlotRecord;
  readonly #obstacles = new Map<string, Obstacle>();
  #origins = new Map<string, Origin>();
  #guardProblem: Obstacle | null = null;
  #walStart: Lsn = "0/0";

  constructor(local: LocalSlots, listing: SlotListing) {
    this.#local = local;
    this.#listing = listing;
    this.#record = local.context.state().slots ?? noSlots;
  }

  /**
   * For a standby that has replayed the current primary's marker.
   * @param floorLsn no copy may retain WAL from before this position
   * @returns a finding for each slot that promoting this node would lose
   */
  async follow(floorLsn: Lsn): Promise<Finding[]> {
    await this.#begin(false);
    for (const slot of this.#record.slots) {
      const { name, restartLsn, logical } = slot;
      const present = slotNamed(this.#listing.slots, name);
      if (present !== undefined && !this.#belongsToCluster(present)) {
        this.#obstacles.set(name, obstacles.nameTaken);
        continue;
      }
      const isTooOld = compareLsn(restartLsn ?? floorLsn, floorLsn) < 0;
      const isTooNew = logical !== undefined && compareLsn(restartLsn ?? "0/0", this.#listing.lsn) > 0;
      const obstacle = isTooOld || isTooNew ? await this.#check(slot) : await this.#copy(slot);
      if (obstacle !== null) this.#obstacles.set(name, obstacle);
      if (obstacle !== null || isTooOld || isTooNew) await this.#drop(name);
    }
    const { state, selfId } = this.#local.context;
    if (memberById(state(), selfId)?.tags.novote) return [];
    return [...this.#obstacles].map(([name, { cause, fix }]) => ({
      ...warning("slots", name, `promoting it would lose replication slot "${name}": ${cause}`, fix),
      blocks: ["slots"],
    }));
  }

  /**
   * For the chosen node, before it leaves recovery. Afterwards each recorded slot is either usable here and guarded, or is
   * no longer recorded. @throws if that is not certain yet
   */
  async takeOver(token: Token, marker: Token | null): Promise<void> {
    const { state, selfId } = this.#local.context;
    const wasPrimary = promotionOf(state(), marker)?.holder === selfId;
    const unguarded = new Set<string>();
    await this.#begin(wasPrimary);
    for (const slot of this.#record.slots) {
      const present = slotNamed(this.#listing.slots, slot.name);
      const isOwn = present?.isInvalid === false && (wasPrimary || !this.#belongsToCluster(present));
      if (slot.logical !== undefined && this.#guardProblem !== null) unguarded.add(slot.name);
      let obstacle = isAhead(slot, marker, this.#listing.lsn) ? obstacles.ahead : null;
      if (!isOwn) obstacle ??= await this.#copy(slot);
      if (obstacle === null) continue;
      this.#obstacles.set(slot.name, obstacle);
      await this.#drop(slot.name);
    }
    if (this.#obstacles.size > 0 || unguarded.size > 0) await this.#recordLosses(token, unguarded);
  }

  async #recordLosses(token: Token, unguarded: ReadonlySet<string>): Promise<void> {
    const { submit, selfName, log } = this.#local.context;
    const { version, slots, native, lost } = this.#record;
    const losses = [...this.#obstacles].map(([name, { cause }]) => `lost replication slot "${name}": ${cause}`);
    for (const loss of losses) log.warning(loss);
    const record = {
      version: version + 1,
      slots: slots.filter(({ name }) => !this.#obstacles.has(name) && !unguarded.has(name)),
      native: native.filter((name) => !this.#obstacles.has(name)),
      lost: [...lost, ...this.#obstacles.keys()],
    };
    // The length of a history entry is limited.
    const text = losses
      .slice(0, 20)
      .map((loss) => `The promotion of ${selfName} ${loss}.`)
      .join(" ");
    const outcome = await submit({ type: "recordSlots", token, record, text });
    if (!outcome.ok) throw new Error(`could not record the loss of a replication slot: ${outcome.message}`);
  }

  async #begin(keepsOriginals: boolean): Promise<void> {
    const { slots, native } = this.#record;
    const listing = this.#listing;
    this.#origins = await this.#local.origins();
    if (!keepsOriginals) await this.#dropUnrecorded();
    this.#guardProblem = refused(await this.#local.guardCatalog(listing, oldestXmin(slots)));
    const oldestLsn = slots.flatMap(({ restartLsn }) => restartLsn ?? []).reduce(earlierLsn, listing.lsn);
    this.#walStart = await this.#local.access.walStart(listing, oldestLsn);
    for (const name of native) {
      const present = slotNamed(listing.slots, name);
      if (!present?.isNative || present.isInvalid) this.#obstacles.set(name, obstacles.notSynchronized);
    }
    const origins = new Map([...this.#origins].filter(([name]) => slotNamed(listing.slots, name) !== undefined));
    for (const { name } of slots) {
      const present = slotNamed(listing.slots, name);
      if (present === undefined || this.#belongsToCluster(present)) origins.set(name, "copy");
    }
    await this.#local.saveOrigins(origins);
  }

  async #dropUnrecorded(): Promise<void> {
    const { context } = this.#local;
    for (const { name, logical } of this.#listing.slots) {
      if (slotNamed(this.#record.slots, name) !== undefined || !(await this.#drop(name))) continue;
      const position = logical === undefined ? "" : ` (confirmed up to ${logical.confirmedLsn})`;
      if (this.#origins.get(name) === "copy") context.log.info(`dropped the copy of replication slot "${name}"`);
      else report(context, `dropped replication slot "${name}"${position}, which the current primary does not carry`);
    }
  }

  /** False for a slot that a user or PostgreSQL maintains on this standby. */
  #belongsToCluster({ name, logical, restartLsn, isNative }: LocalSlot): boolean {
    if (isNative) return false;
    // Before version 16, PostgreSQL does not notice when replay removes the catalog rows that a slot needs.
    if (this.#origins.has(name) || (logical !== undefined && !this.#listing.decodesOnStandby)) return true;
    const isDeclared = Object.hasOwn(this.#local.context.state().config?.document.slots ?? {}, name);
    return slotNamed(this.#record.slots, name) !== undefined && (isDeclared || restartLsn === null);
  }

  async #check({ name, restartLsn, logical, mapping }: RecordedSlot): Promise<Obstacle | null> {
    if (restartLsn === null) return null;
    if (compareLsn(restartLsn, this.#walStart) < 0) return obstacles.noWal;
    if (compareLsn(restartLsn, this.#listing.removedLsn ?? "0/0") < 0) return obstacles.removedWal;
    // An existing copy has retained the mapping files, and replay creates those that are still to come.
    if (mapping !== undefined && slotNamed(this.#listing.slots, name)?.isInvalid !== false) {
      if (!(await this.#local.access.mappings()).some((file) => file.name === mapping)) return obstacles.noMapping;
    }
    return logical === undefined ? null : this.#guardProblem;
  }

  async #copy(slot: RecordedSlot): Promise<Obstacle | null> {
    // A consumer is reading from this standby, and advances the copy itself.
    if (slotNamed(this.#listing.slots, slot.name)?.isActive) return null;
    const restartLsn = slot.restartLsn && earlierLsn(slot.restartLsn, this.#listing.lsn);
    return (await this.#check(slot)) ?? refused(await this.#local.write(this.#listing, { ...slot, restartLsn }));
  }

  async #drop(name: string): Promise<boolean> {
    const present = slotNamed(this.#listing.slots, name);
    if (present === undefined || present.isActive || !this.#belongsToCluster(present)) return false;
    await this.#local.access.drop(name);
    return true;
  }
}
