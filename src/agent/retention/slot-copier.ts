/** Brings a standby's slots to their recorded states: periodically, and once more before a promotion. */

import type { Origin } from "../../control/retention/origins.js";
import {
  covers,
  earlierLsn,
  isUserSlot,
  type LocalSlot,
  oldestXmin,
  slotNamed,
  stateOf,
} from "../../control/retention/slot-rules.js";
import type { ControlState } from "../../control/state/control-state.js";
import { memberById, promotionOf } from "../../control/state/queries.js";
import { noSlots, type RecordedSlot, type SlotRecord } from "../../control/state/retention.js";
import { type Finding, findingOf, warning } from "../../control/values/findings.js";
import type { Lsn } from "../../control/values/lsn.js";
import { compareLsn } from "../../control/values/lsn.js";
import type { Token } from "../../control/values/token.js";
import type { SlotListing } from "../../postgres/retention/slot-access-types.js";
import type { NodeId } from "../../raft/types.js";
import { warnAndRecord } from "../server/history-notes.js";
import type { CatalogAudit } from "./catalog-audit.js";
import type { LocalSlots } from "./local-slots.js";
import { type Obstacle, obstacles, refused, type SlotCopyFacts, whyInvalid, whyNotReady } from "./slot-validity.js";

/** One pass over the slots. */
export class SlotCopier {
  readonly #local: LocalSlots;
  readonly #audit: CatalogAudit;
  readonly #listing: SlotListing;
  readonly #record: SlotRecord;
  readonly #obstacles = new Map<string, Obstacle>();
  #origins = new Map<string, Origin>();
  #guardProblem: string | null = null;
  #mappings = new Set<string>();
  #walStart: Lsn = "0/0";

  constructor(local: LocalSlots, audit: CatalogAudit, listing: SlotListing) {
    this.#local = local;
    this.#audit = audit;
    this.#listing = listing;
    this.#record = local.context.state().slots ?? noSlots;
  }

  /**
   * For a standby that has replayed the current primary's marker.
   * @param whyNotRetained why this node keeps no WAL for a slot, or null if it does
   * @returns a finding for each slot that promoting this node would lose
   */
  async follow(whyNotRetained: (slot: RecordedSlot) => Obstacle | null): Promise<Finding[]> {
    await this.#begin(false);
    const keptByFailover = new Set<string>();
    for (const slot of this.#record.slots) {
      const { name, restartLsn, logical } = slot;
      const present = slotNamed(this.#listing.slots, name);
      if (this.#isNameTaken(name)) this.#obstacles.set(name, obstacles.nameTaken);
      if (this.#isNameTaken(name) || present?.isNative) continue;
      const notRetained = whyNotRetained(slot);
      const isTooOld = notRetained !== null;
      const isTooNew = logical !== undefined && compareLsn(restartLsn ?? "0/0", this.#listing.lsn) > 0;
      const facts = await this.#facts(slot, false, null);
      // Keep the earlier copy until the snapshot is replayed, so that it still retains the mapping files.
      const awaitsSnapshot = logical?.snapshotAt !== undefined && facts.snapshot === undefined;
      let invalid = whyInvalid(slot, facts);
      if (!isTooOld && !isTooNew && !awaitsSnapshot) invalid ??= await this.#write(slot, facts);
      // Prefer the reason why the WAL is not retained, because fetching WAL or restarting would not help then.
      const isAboutWal = invalid === obstacles.noWal || invalid === obstacles.removedWal;
      const loss = (isAboutWal ? notRetained : null) ?? invalid ?? notRetained;
      if (loss === null) keptByFailover.add(name);
      const obstacle = loss ?? whyNotReady(slot, facts);
      if (obstacle !== null) this.#obstacles.set(name, obstacle);
      // Keep an invalidated copy as evidence that the rows are gone. PostgreSQL does not offer it to consumers.
      const isEvidence =
        present?.hasLostRows && (invalid === obstacles.removedRows || covers(slot.catalogXmin, present.catalogXmin));
      if (!isEvidence && (invalid !== null || isTooOld || isTooNew)) await this.#drop(name);
    }
    const { state, selfId } = this.#local.context;
    if (memberById(state(), selfId)?.tags.novote) return [];
    return [...this.#obstacles].map(([name, { cause, fix }]) =>
      findingOf(
        { refusesSwitchover: true, losesSlots: true, ...(!keptByFailover.has(name) && { lacksSlots: true }) },
        warning("slots", name, `promoting it would lose replication slot "${name}": ${cause}`, fix),
      ),
    );
  }

  /**
   * For the chosen node, before it leaves recovery. Afterwards each recorded slot is either usable here and guarded, or is
   * no longer recorded. @throws if that is not certain yet
   */
  async takeOver(token: Token, marker: Token | null): Promise<void> {
    const { state, selfId } = this.#local.context;
    const wasPrimary = marker === null ? isFounding(state(), selfId) : promotionOf(state(), marker)?.holder === selfId;
    const unguarded = new Set<string>();
    await this.#begin(wasPrimary);
    if (oldestXmin(this.#record.slots) !== 0) await this.#endOldReaders();
    for (const slot of this.#record.slots) {
      const facts = await this.#facts(slot, this.#isOwn(slot, wasPrimary), { marker });
      if (slot.logical !== undefined && this.#guardProblem !== null) unguarded.add(slot.name);
      const obstacle =
        (!wasPrimary && this.#isNameTaken(slot.name) ? obstacles.nameTaken : null) ??
        whyInvalid(slot, facts) ??
        (facts.isOwn ? null : await this.#write(slot, facts));
      if (obstacle === null) continue;
      this.#obstacles.set(slot.name, obstacle);
      await this.#drop(slot.name);
    }
    if (!wasPrimary) await this.#withdrawLost();
    const isChecked = this.#record.isChecked === true;
    const needsAudit = isChecked && wasPrimary && this.#listing.slots.some((slot) => this.#isUnrecordedOriginal(slot));
    if (this.#obstacles.size > 0 || unguarded.size > 0 || needsAudit)
      await this.#recordLosses(token, unguarded, isChecked && !needsAudit);
  }

  /**
   * True if a user has created a slot of this name on this standby. It has its own position, so it cannot replace the
   * recorded one.
   */
  #isNameTaken(name: string): boolean {
    return [name, displacedName(name, this.#record)].some((slotName) => {
      const present = slotNamed(this.#listing.slots, slotName);
      return present !== undefined && !present.isNative && !this.#belongsToCluster(present);
    });
  }

  /**
   * Leaves no logical slot under the name of one that is lost. A physical slot can stay, because its consumer names its own
   * position and gets an error if that WAL is missing.
   */
  async #withdrawLost(): Promise<void> {
    for (const [name, obstacle] of this.#obstacles) {
      const present = slotNamed(this.#listing.slots, name);
      const wasLogical = this.#record.native.includes(name) || slotNamed(this.#record.slots, name)?.logical;
      if (!wasLogical || present?.logical === undefined || present.isInvalid) continue;
      if (present.isNative) {
        if (obstacle === obstacles.noWal) await this.#local.access.evict(name);
      } else if (!this.#belongsToCluster(present))
        await displace(this.#local, this.#listing, present, displacedName(name, this.#record));
    }
  }

  /**
   * True if the local slot can be used as it is. An original that is behind its record cannot: it comes from a restored
   * disk, and replay may have removed its catalog rows.
   */
  #isOwn({ name, catalogXmin, logical }: RecordedSlot, wasPrimary: boolean): boolean {
    const present = slotNamed(this.#listing.slots, name);
    if (present?.isInvalid !== false) return false;
    if (!this.#belongsToCluster(present)) return true;
    return wasPrimary && (logical === undefined || covers(catalogXmin, present.catalogXmin));
  }

  /**
   * True for a user's logical slot that is not recorded. It is either new, or was dropped before this node's disk was
   * restored.
   */
  #isUnrecordedOriginal({ name, logical, isNative }: LocalSlot): boolean {
    return logical !== undefined && !isNative && isUserSlot(name) && slotNamed(this.#record.slots, name) === undefined;
  }

  async #endOldReaders(): Promise<void> {
    const { access, context } = this.#local;
    const pids = this.#listing.oldReaders.join(", ");
    if (pids !== "")
      context.log.warning(`terminating the sessions with PID ${pids}, which could remove catalog rows of copied slots`);
    await access.endOldReaders();
  }

  async #recordLosses(token: Token, unguarded: ReadonlySet<string>, isChecked: boolean): Promise<void> {
    const { submit, selfName, log } = this.#local.context;
    const { version, slots, native, lost } = this.#record;
    const losses = [...this.#obstacles].map(([name, { cause }]) => `lost replication slot "${name}": ${cause}`);
    for (const loss of losses) log.warning(loss);
    const record = {
      version: version + 1,
      slots: slots.filter(({ name }) => !this.#obstacles.has(name) && !unguarded.has(name)),
      native: native.filter((name) => !this.#obstacles.has(name)),
      lost: [...lost, ...this.#obstacles.keys()],
      ...(isChecked && { isChecked }),
    };
    // List at most 20 losses, because the length of a history entry is limited.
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
    this.#guardProblem = await this.#local.guardCatalog(listing, oldestXmin(slots));
    if (slots.some(({ mapping }) => mapping !== undefined))
      this.#mappings = new Set((await this.#local.access.mappings()).map(({ name }) => name));
    const carried = [...slots, ...listing.slots.filter(({ name }) => native.includes(name))];
    const oldestLsn = carried.flatMap(({ restartLsn }) => restartLsn ?? []).reduce(earlierLsn, listing.lsn);
    this.#walStart = await this.#local.access.walStart(listing, oldestLsn);
    for (const name of native) {
      const present = slotNamed(listing.slots, name);
      if (!present?.isNative || present.isInvalid) this.#obstacles.set(name, obstacles.notSynchronized);
      // Check the WAL files too, because PostgreSQL does not know which segments the agent has removed.
      else if (compareLsn(present.restartLsn ?? this.#walStart, this.#walStart) < 0)
        this.#obstacles.set(name, obstacles.noWal);
    }
    const origins = new Map([...this.#origins].filter(([name]) => slotNamed(listing.slots, name) !== undefined));
    for (const { name } of slots) {
      const present = slotNamed(listing.slots, name);
      if (present !== undefined && this.#belongsToCluster(present)) origins.set(name, "copy");
    }
    await this.#local.saveOrigins(origins);
  }

  async #dropUnrecorded(): Promise<void> {
    const { context } = this.#local;
    for (const { name, logical } of this.#listing.slots) {
      if (slotNamed(this.#record.slots, name) !== undefined || !(await this.#drop(name))) continue;
      const position = logical === undefined ? "" : ` (confirmed up to ${logical.confirmedLsn})`;
      if (this.#origins.get(name) === "copy") context.log.info(`dropped the copy of replication slot "${name}"`);
      else
        void warnAndRecord(
          context,
          `dropped replication slot "${name}"${position}, which the current primary does not carry`,
        );
    }
  }

  /** False for a slot that a user or PostgreSQL maintains on this standby. */
  #belongsToCluster({ name, logical, restartLsn, isNative }: LocalSlot): boolean {
    if (isNative) return false;
    if (this.#origins.has(name)) return true;
    // Treat every logical slot as the cluster's before version 16, which does not notice when replay removes its
    // catalog rows. From then on it can have a consumer, which would miss changes if a copy replaced the slot.
    if (logical !== undefined) return !this.#listing.decodesOnStandby;
    const isDeclared = Object.hasOwn(this.#local.context.state().config?.document.slots ?? {}, name);
    return slotNamed(this.#record.slots, name) !== undefined && (isDeclared || restartLsn === null);
  }

  async #facts(slot: RecordedSlot, isOwn: boolean, promotion: SlotCopyFacts["promotion"]): Promise<SlotCopyFacts> {
    const listing = this.#listing;
    const logged = slot.logical?.snapshotAt;
    const isReplayed = logged !== undefined && compareLsn(logged.endLsn, listing.lsn) <= 0;
    return {
      listing,
      present: slotNamed(listing.slots, slot.name),
      isOwn,
      walStart: this.#walStart,
      mappings: this.#mappings,
      snapshot: isReplayed ? await this.#local.access.readSnapshot(listing, logged) : undefined,
      audit: this.#audit.verdict(slot),
      guardProblem: this.#guardProblem,
      promotion,
    };
  }

  async #write(slot: RecordedSlot, { listing, present, snapshot }: SlotCopyFacts): Promise<Obstacle | null> {
    // An active copy cannot be written. The server refuses logical consumers, but a physical one may stream from this standby.
    if (present?.isActive) return null;
    // Claim the name only now. While there is no copy, a user can create a slot of that name.
    if (present === undefined) await this.#local.saveOrigins((await this.#local.origins()).set(slot.name, "copy"));
    const restartLsn = slot.restartLsn && earlierLsn(slot.restartLsn, listing.lsn);
    const logical = slot.logical && { ...slot.logical, snapshot: snapshot ?? slot.logical.snapshot };
    return refused(await this.#local.write(listing, { ...slot, restartLsn, ...(logical && { logical }) }));
  }

  async #drop(name: string): Promise<boolean> {
    const present = slotNamed(this.#listing.slots, name);
    if (present === undefined || present.isActive || !this.#belongsToCluster(present)) return false;
    await this.#local.access.drop(name);
    return true;
  }
}

/**
 * True if this node's database is about to become the cluster's first primary. It was a primary before, so it has replayed
 * only its own WAL, and any slots in it are originals.
 */
function isFounding({ members, origin, generation, slots }: ControlState, selfId: NodeId): boolean {
  return members[0]?.id === selfId && origin === undefined && generation === undefined && slots === undefined;
}

// Renames a logical slot that a user created on a standby under the name of one of the primary's. After a promotion, the consumer
// of the primary's slot would otherwise connect to it and miss changes without an error.

const maxNameLength = 63;

/**
 * The new name of a displaced slot. It stays the same until the loss is recorded, so that a repeated promotion
 * recognizes it.
 */
export function displacedName(name: string, { version, slots, native }: SlotRecord): string {
  const suffix = `_displaced_${version}`;
  if (name.length + suffix.length <= maxNameLength) return name + suffix;
  const unique = `${suffix}_${[...slots.map((slot) => slot.name), ...native].indexOf(name)}`;
  return name.slice(0, maxNameLength - unique.length) + unique;
}

/** Renames the slot to `name`, and disconnects its consumer. @throws if the old name may still exist */
export async function displace(local: LocalSlots, listing: SlotListing, slot: LocalSlot, name: string): Promise<void> {
  const write = () => local.write(listing, { ...stateOf(slot), name });
  const firstProblem = await write();
  await local.access.evict(slot.name);
  // Retry after the eviction, because the old slot may have used the last of max_replication_slots.
  const problem = firstProblem === null ? null : await write();
  const own = `its own replication slot "${slot.name}" (confirmed up to ${slot.logical?.confirmedLsn})`;
  const what =
    problem === null ? `renamed ${own} to "${name}"` : `dropped ${own}, which it could not rename (${problem})`;
  void warnAndRecord(
    local.context,
    `${what}, because the consumer of the primary's slot of that name would miss changes in it`,
  );
}
