/** Keeps room on a standby's WAL volume, by giving up the oldest WAL that it holds for others. See docs/internals/retention.md. */

import { describeError } from "../../control/errors.js";
import {
  floorFor,
  lacksRoom,
  marginBytes,
  missingBytes,
  segmentStart,
  spareBytes,
} from "../../control/retention/room.js";
import {
  earlierLsn,
  isMemberSlot,
  isUserSlot,
  type LocalSlot,
  slotNamed,
  walGuard,
} from "../../control/retention/slot-rules.js";
import { mustReleaseWal, type WalSpace } from "../../control/retention/wal-space.js";
import { freeSpaceHint } from "../../control/server/volumes/findings.js";
import { currentHolder } from "../../control/state/queries.js";
import type { SlotState } from "../../control/state/retention.js";
import { type Finding, findingOf, warning } from "../../control/values/findings.js";
import type { Lsn } from "../../control/values/lsn.js";
import { compareLsn, laterLsn, lsnDifference } from "../../control/values/lsn.js";
import type { Token } from "../../control/values/token.js";
import { compareTokens } from "../../control/values/token.js";
import { isSlotOf } from "../../postgres/replication/slots.js";
import type { SlotListing } from "../../postgres/retention/slot-access-types.js";
import type { Millis, NodeId } from "../../raft/types.js";
import type { NodeContext } from "../context.js";
import { Problems } from "../runtime/logger.js";
import { singleFlight } from "../runtime/single-flight.js";
import { warnAndRecord } from "../server/history-notes.js";
import type { LocalSlots } from "./local-slots.js";

export interface RoomKeeperOptions extends Pick<NodeContext, "gossip"> {
  readonly health: { readonly walSpace: WalSpace | null };
  readonly serverStatus: {
    readonly observation: {
      readonly reachable: boolean;
      readonly inRecovery: boolean | null;
      readonly markerToken?: Token | null;
    } | null;
  };
}

/** Removed files take this long to show as free space: the measurement is periodic, and some file systems free blocks late. */
const settleMs = 5000;
/** How long the load under which WAL was given up is expected to return. */
const loadMemoryMs = 600_000;

const noRoom = findingOf(
  { cannotBePromoted: true },
  {
    check: "space",
    level: "error",
    subject: "pg_wal",
    problem: "its WAL volume has less free space than pg_replica.wal_space_reserve",
    fix: freeSpaceHint,
  },
);

export class RoomKeeper {
  readonly #local: LocalSlots;
  readonly #options: RoomKeeperOptions;
  readonly #problems: Problems;
  #floorLsn: Lsn = "0/0";
  /** The copies that were dropped since the volume last had room. */
  readonly #dropped = new Set<string>();
  /** The members whose WAL was given up, and the position from which this node has WAL for them. */
  readonly #members = new Map<NodeId, Lsn>();
  #lastRemoval = { atMs: Number.NEGATIVE_INFINITY as Millis, marginBytes: 0 };
  #lackedRoom = false;

  constructor(local: LocalSlots, options: RoomKeeperOptions) {
    this.#local = local;
    this.#options = options;
    this.#problems = new Problems(local.context.log, local.context.clock.now);
  }

  get isLow(): boolean {
    const { walSpace } = this.#options.health;
    return walSpace !== null && mustReleaseWal(walSpace);
  }

  /** This standby retains no WAL from before here. */
  get floorLsn(): Lsn {
    return this.#floorLsn;
  }

  get findings(): Finding[] {
    const { health, serverStatus } = this.#options;
    if (serverStatus.observation?.inRecovery !== true) return [];
    this.#lackedRoom = health.walSpace !== null && lacksRoom(health.walSpace, this.#lackedRoom);
    return [...(this.#lackedRoom ? [noRoom] : []), ...this.#memberFindings()];
  }

  /**
   * True if this node retains no WAL for the slot. While space is short, a dropped copy is not re-created even if its
   * consumer has caught up, because the next restartpoint would pass it again.
   */
  hasGivenUp({ name, restartLsn }: SlotState): boolean {
    return restartLsn !== null && (compareLsn(restartLsn, this.#floorLsn) < 0 || this.#dropped.has(name));
  }

  /**
   * Gives up the oldest WAL if the volume is nearly full. This needs neither the cluster nor a successful round,
   * because WAL keeps arriving while the slots cannot be advanced. Never rejects.
   * @param needs the positions from which the recorded slots and the archive need WAL
   * @returns true if a copy was dropped
   */
  async makeRoom(needs: readonly Lsn[]): Promise<boolean> {
    const { access, context } = this.#local;
    const { walSpace } = this.#options.health;
    if (walSpace === null || !mustReleaseWal(walSpace)) {
      this.#dropped.clear();
      return false;
    }
    if (context.clock.now() - this.#lastRemoval.atMs < settleMs) return false;
    const droppedBefore = this.#dropped.size;
    try {
      const listing = await access.list();
      // On the chosen node, drop only the guard, as on a primary. Its copies are about to become the originals.
      if (listing.inRecovery && currentHolder(context.state()) !== context.selfId)
        await this.#giveUpOldest(listing, walSpace, needs);
      else if (slotNamed(listing.slots, walGuard) !== undefined) await access.drop(walGuard);
    } catch (error) {
      if (this.#options.serverStatus.observation?.reachable)
        this.#problems.warn(`could not free space in pg_wal: ${describeError(error)}`);
    }
    return this.#dropped.size > droppedBefore;
  }

  /** Lowers the floor to the oldest of `needs` whose WAL fits on the volume again. */
  async reconsider(listing: SlotListing, needs: readonly Lsn[]): Promise<void> {
    const givenUp = needs.filter((lsn) => compareLsn(lsn, this.#floorLsn) < 0);
    if (givenUp.length === 0 || this.#options.health.walSpace === null) return;
    const lsn = await this.oldestThatFits(listing, givenUp);
    if (lsn === null) return;
    this.#floorLsn = segmentStart(lsn, listing.segmentBytes);
    this.#local.context.log.info(`the WAL volume has room again; retaining the WAL from ${lsn} on`);
  }

  /** The oldest of `needs` from which on the missing WAL can be fetched without filling the volume, or null. */
  async oldestThatFits(listing: SlotListing, needs: readonly Lsn[]): Promise<Lsn | null> {
    const { access, context } = this.#local;
    const { walSpace } = this.#options.health;
    const [oldest, ...newer] = needs.toSorted(compareLsn);
    if (oldest === undefined) return null;
    if (walSpace === null) return oldest;
    const isRecent = context.clock.now() - this.#lastRemoval.atMs < loadMemoryMs;
    const spare = spareBytes(walSpace, isRecent ? this.#lastRemoval.marginBytes : 0);
    if (lsnDifference(listing.lsn, earlierLsn(oldest, listing.lsn)) <= spare) return oldest;
    const walStart = await access.walStart(listing, oldest);
    return [oldest, ...newer].find((lsn) => lsnDifference(walStart, earlierLsn(lsn, walStart)) <= spare) ?? null;
  }

  async #giveUpOldest(listing: SlotListing, space: WalSpace, needs: readonly Lsn[]): Promise<void> {
    const { access, context } = this.#local;
    const { segmentBytes } = listing;
    const usage = await access.standbyWal.usage(segmentBytes);
    const held = await this.#heldForOthers(listing);
    const claims = [...needs, ...[...held, ...usage.pendingSlotCopies].flatMap(({ restartLsn }) => restartLsn ?? [])];
    // Giving up a claim frees nothing beyond a slot that stays, or beyond the start of WAL that may have diverged.
    const yielding = [...held, ...usage.pendingSlotCopies].map(({ name }) => name);
    const staying = (usage.slots ?? []).flatMap(({ name, restartLsn }) => (yielding.includes(name) ? [] : restartLsn));
    const ownLsn = [...staying, ...this.#forksAhead()].reduce(earlierLsn, usage.ownLsn);
    const floorLsn = laterLsn(floorFor({ ...usage, ownLsn }, missingBytes(space), claims), this.#floorLsn);
    const isOlder = ({ restartLsn }: Pick<SlotState, "restartLsn">) => compareLsn(restartLsn ?? floorLsn, floorLsn) < 0;
    if (this.#isSwitchoverTarget) return;
    this.#floorLsn = floorLsn;
    for (const slot of held.filter(isOlder)) await this.#giveUp(slot, listing, needs);
    for (const { name } of usage.pendingSlotCopies.filter(isOlder)) await access.evict(name);
    // Keep unarchived WAL until another primary has opened. This node may be elected again, and would then archive it.
    const keepsUnarchived = context.state().phase.kind !== "steady";
    const removed = await access.standbyWal.remove({ segmentBytes, beforeLsn: floorLsn, keepsUnarchived });
    if (removed > 0) {
      this.#lastRemoval = { atMs: context.clock.now(), marginBytes: marginBytes(space) };
      context.log.info(`removed the oldest ${removed} WAL segments, because the WAL volume is nearly full`);
    }
    const freedBytes = removed * segmentBytes;
    // Request a restartpoint only with a segment's worth of free space. One that cannot write its files crashes the
    // server.
    if (freedBytes < missingBytes(space) && space.freeBytes + freedBytes >= segmentBytes) this.#requestRestartpoint();
  }

  /** The primary has chosen this node for what it has, and cannot change its mind once it has stopped. */
  get #isSwitchoverTarget(): boolean {
    const { state, selfId } = this.#local.context;
    const { handover, phase } = state();
    if (phase.kind === "recruit") return phase.reason === "switchover" && phase.target === selfId;
    return handover?.target === selfId || currentHolder(state()) === selfId;
  }

  /** The switch points of the promotions whose markers this node has not replayed. */
  #forksAhead(): Lsn[] {
    const marker = this.#options.serverStatus.observation?.markerToken ?? null;
    const { promotions } = this.#local.context.state();
    if (marker === null) return [];
    return promotions.flatMap(({ token, forkLsn }) => (compareTokens(token, marker) > 0 ? (forkLsn ?? []) : []));
  }

  readonly #requestRestartpoint = singleFlight(() =>
    this.#local.access.standbyWal.requestRestartpoint().catch((error: unknown) => {
      this.#problems.warn(`could not request a restartpoint: ${describeError(error)}`);
    }),
  );

  /**
   * Returns the slots that may be given up. It leaves out users' own slots, those in use, and invalidated copies, which
   * retain nothing and show that catalog rows are gone.
   */
  async #heldForOthers({ slots }: SlotListing): Promise<LocalSlot[]> {
    const { phase, slots: record } = this.#local.context.state();
    const origins = await this.#local.origins();
    const isForOthers = ({ name, isNative }: LocalSlot) => {
      if (name === walGuard || isMemberSlot(name) || origins.get(name) === "copy") return true;
      // Include a former primary's originals. They become copies once it has replayed the new marker, but it may have
      // no room to get that far.
      return phase.kind === "steady" && (origins.has(name) || (isNative === true && record?.native.includes(name)));
    };
    return slots.filter((slot) => !slot.isActive && !slot.isInvalid && isForOthers(slot));
  }

  async #giveUp({ name, logical }: LocalSlot, listing: SlotListing, needs: readonly Lsn[]): Promise<void> {
    const { access, context } = this.#local;
    // Advance the guard instead of dropping it, so that no restartpoint can meanwhile remove WAL that is still wanted.
    if (name === walGuard && needs.some((lsn) => compareLsn(lsn, this.#floorLsn) >= 0)) {
      if ((await this.#local.write(listing, { name, restartLsn: this.#floorLsn, catalogXmin: 0 })) === null) return;
    }
    await access.drop(name);
    const cause = "because its WAL volume is nearly full";
    if (isUserSlot(name)) {
      this.#dropped.add(name);
      const position = logical === undefined ? "" : ` (confirmed up to ${logical.confirmedLsn})`;
      void warnAndRecord(context, `gave up its copy of replication slot "${name}"${position}, ${cause}`);
      return;
    }
    // The slot keeper creates a member's slot again.
    const member = context.state().members.find(({ id }) => isSlotOf(id, name));
    if (member === undefined || !this.#isBehind(member.id, this.#floorLsn)) return;
    if (!this.#members.has(member.id))
      void warnAndRecord(context, `gave up the WAL that it kept for node ${member.name}, ${cause}`);
    this.#members.set(member.id, this.#floorLsn);
  }

  #isBehind(id: NodeId, lsn: Lsn): boolean {
    const replayLsn = this.#options.gossip.get(id)?.gossip.replayLsn ?? "0/0";
    return id !== currentHolder(this.#local.context.state()) && compareLsn(replayLsn, lsn) < 0;
  }

  #memberFindings(): Finding[] {
    for (const [id, lsn] of this.#members) if (!this.#isBehind(id, lsn)) this.#members.delete(id);
    const { members } = this.#local.context.state();
    return members
      .filter(({ id }) => this.#members.has(id))
      .map(({ name }) =>
        warning(
          "space",
          name,
          `it has given up WAL that node ${name} would need to follow it, because its WAL volume was nearly full`,
          `Let ${name} catch up. If this node is promoted before that, ${name} needs the archive or a re-clone.`,
        ),
      );
  }
}
