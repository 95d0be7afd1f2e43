/** Carries users' replication slots and unarchived WAL across a change of primary. See docs/internals/retention.md. */

import { describeError } from "../../control/errors.js";
import { segmentStart } from "../../control/retention/room.js";
import {
  catalogGuard,
  earlierLsn,
  isMemberSlot,
  slotNamed,
  staleLimitMs,
  walGuard,
} from "../../control/retention/slot-rules.js";
import { currentHolder, memberById } from "../../control/state/queries.js";
import type { SlotState } from "../../control/state/retention.js";
import { type Finding, findingOf, skipped, warning } from "../../control/values/findings.js";
import type { Lsn } from "../../control/values/lsn.js";
import { compareLsn, formatLsn, laterLsn, parseLsn } from "../../control/values/lsn.js";
import type { Token } from "../../control/values/token.js";
import { tokensEqual } from "../../control/values/token.js";
import type { ServerObservation } from "../../postgres/observation.js";
import type { SlotsFound } from "../../postgres/replication/logical-slots.js";
import type { SlotListing } from "../../postgres/retention/slot-access-types.js";
import type { LocalServer } from "../../postgres/types.js";
import type { ArchiveLeftovers } from "../../postgres/wal/leftover-wal.js";
import type { NodeId } from "../../raft/types.js";
import { Queue } from "../../storage/queue.js";
import { sleep, withTimeout } from "../runtime/clock.js";
import { Problems } from "../runtime/logger.js";
import { singleFlight } from "../runtime/single-flight.js";
import { ArchiveKeeper } from "./archive-keeper.js";
import { CatalogAudit } from "./catalog-audit.js";
import { DeclaredSlots } from "./declared-slots.js";
import { LeftoverArchiver } from "./leftover-archiver.js";
import { LocalSlots, type RetentionContext } from "./local-slots.js";
import { RoomKeeper, type RoomKeeperOptions } from "./room-keeper.js";
import { SlotCopier } from "./slot-copier.js";
import { isCarried, replicationDelayMs, SlotRecorder } from "./slot-recorder.js";
import { type Obstacle, obstacles } from "./slot-validity.js";

export interface RetentionOptions extends RetentionContext, RoomKeeperOptions {
  readonly archiveLeftovers?: ArchiveLeftovers | undefined;
  readonly server: Pick<LocalServer, "slotAccess">;
  readonly slots: { readonly found: SlotsFound; readonly oldestLsn: Lsn | null; isCascaded(id: NodeId): boolean };
  readonly gossipTable: { isAlive(id: NodeId): boolean; oldestLsn(id: NodeId | undefined): Lsn | null };
  readonly readBarrier: { readonly caughtUp: boolean };
  readonly serverStatus: {
    readonly observation: Pick<
      ServerObservation,
      "reachable" | "inRecovery" | "markerToken" | "receiver" | "timeline"
    > | null;
    readonly leaving: boolean;
  };
}

/** How long a readiness check or a switchover waits for a round. */
const refreshTimeoutMs = 3000;
const refreshPollMs = 50;

const unchecked = findingOf(
  { refusesSwitchover: true, losesSlots: true, lacksSlots: true },
  skipped("slots", "its replication slots are still being restored"),
);

interface Parts {
  readonly local: LocalSlots;
  readonly declared: DeclaredSlots;
  readonly archive: ArchiveKeeper;
  readonly audit: CatalogAudit;
  readonly recorder: SlotRecorder;
  readonly room: RoomKeeper;
}

function partsOn(local: LocalSlots, options: RoomKeeperOptions, onAttemptEnded: () => void): Parts {
  const audit = new CatalogAudit(local);
  return {
    local,
    declared: new DeclaredSlots(local, onAttemptEnded),
    archive: new ArchiveKeeper(local),
    audit,
    recorder: new SlotRecorder(local, audit),
    room: new RoomKeeper(local, options),
  };
}

export class Retention {
  readonly #options: RetentionOptions;
  readonly #problems: Problems;
  /** Null on a node without a server. */
  readonly #parts: Parts | null;
  readonly #leftovers: LeftoverArchiver;
  #findings: readonly Finding[] = [];
  #listing: SlotListing | null = null;
  /** The record's version at the time of that listing. */
  #listedVersion: number | undefined;
  readonly #queue = new Queue();
  #isFetching = false;
  #hasChecked = false;
  /** Since when this standby has been streaming without completing a round. */
  #staleSinceMs: number | null = null;

  constructor(options: RetentionOptions) {
    const { slotAccess } = options.server;
    const local = slotAccess && new LocalSlots(options, slotAccess);
    this.#options = options;
    this.#problems = new Problems(options.log, options.clock.now);
    this.#parts = local ? partsOn(local, options, () => void this.#round(true)) : null;
    this.#leftovers = new LeftoverArchiver(options);
  }

  get findings(): readonly Finding[] {
    const ofRound = this.#isUnchecked ? [unchecked] : this.#findings;
    return [...(this.#parts?.room.findings ?? []), ...ofRound, ...this.#leftovers.findings];
  }

  /** True from a start, which may have followed a rejoin, until it is known whether this node can have the recorded slots. */
  get #isUnchecked(): boolean {
    return this.#parts !== null && !this.#hasChecked && Boolean(this.#options.state().slots?.slots.length);
  }

  /**
   * `Gossip.lacksRetainedWal`. It changes before any WAL is removed, unlike the findings, so that no peer hears of the room
   * without hearing what it has cost.
   */
  get lacksWal(): boolean {
    const { state, selfId } = this.#options;
    if (this.#parts === null || currentHolder(state()) === selfId) return false;
    const { room, archive } = this.#parts;
    const isMissing = (lsn: Lsn) => !this.#hasChecked || compareLsn(lsn, room.floorLsn) < 0;
    return archive.lacksWal || this.#needs().some(isMissing) || this.#findings.some(({ facts }) => facts?.losesSlots);
  }

  /** The local slots that would stay behind at a change of primary. */
  get uncarried(): SlotsFound {
    const { found } = this.#options.slots;
    const recorded = this.#options.state().slots?.slots ?? [];
    const present = this.#listing?.slots ?? [];
    return {
      ...found,
      foreign: found.foreign.filter(({ name }) => slotNamed(present, name) && !slotNamed(recorded, name)),
    };
  }

  /** Call this every few seconds. */
  readonly tick = singleFlight(async () => {
    this.#leftovers.tick();
    if (this.#isInUse() || this.#parts?.room.isLow) await this.#round();
  });

  /** Runs a round now, so that the record and the findings are current. Never rejects. */
  async refresh(isUrgent = false): Promise<void> {
    if (this.#parts === null) return;
    const { clock } = this.#options;
    const untilMs = clock.now() + refreshTimeoutMs;
    while (this.#isUnchecked && this.#currentToken() === null && clock.now() < untilMs)
      await sleep(clock, refreshPollMs);
    await withTimeout(clock, Math.max(0, untilMs - clock.now()), this.#round(isUrgent));
  }

  async beforeSwitchover(): Promise<void> {
    await this.refresh(true);
    if (this.#findings.length === 0) return;
    await sleep(this.#options.clock, replicationDelayMs);
    await this.refresh(true);
  }

  /** Must succeed before the server leaves recovery. */
  async takeOver(token: Token, marker: Token | null): Promise<void> {
    if (this.#parts === null || !this.#isInUse()) return;
    const { local, audit, archive, declared } = this.#parts;
    await this.#queue.run(async () => {
      const listing = await local.access.list().catch((error: unknown) => {
        // Ignore the error if no slot was ever recorded. It must not delay the promotion of such a cluster.
        if (this.#options.state().slots !== undefined) throw error;
      });
      if (!listing?.inRecovery || !tokensEqual(this.#options.state().current, token)) return;
      await new SlotCopier(local, audit, listing).takeOver(token, marker);
      if (marker === null) await declared.recordLostInSwap(token);
      await archive.takeOver(listing);
      this.#findings = [];
    });
  }

  #isInUse(): boolean {
    const { slots, archive, config } = this.#options.state();
    const { foreign, hasFailoverSlots } = this.#options.slots.found;
    const listing = this.#listing;
    if (listing === null || listing.isArchiving || hasFailoverSlots || archive || config?.document.slots) return true;
    // Run a round if the record has changed since the listing. A guard may have been written since, for a slot that is
    // no longer recorded.
    if (slots?.version !== this.#listedVersion) return true;
    const local = listing.slots.filter(({ name }) => !isMemberSlot(name));
    return [local, foreign, this.#findings, slots?.slots, slots?.native].some((list) => list?.length);
  }

  /** The current promotion, if the local server is on its history and the applied state is recent. */
  #currentToken(): Token | null {
    const { state, serverStatus, readBarrier, gossipTable } = this.#options;
    const { phase, current } = state();
    if (phase.kind !== "steady" || serverStatus.leaving || !serverStatus.observation?.reachable) return null;
    // A standby cluster records no slots, so a round drops those that were carried before the demotion.
    if (state().standby !== undefined) return readBarrier.caughtUp ? current : null;
    const isRecent = readBarrier.caughtUp && gossipTable.isAlive(currentHolder(state()) ?? 0);
    return isRecent && tokensEqual(serverStatus.observation.markerToken, current) ? current : null;
  }

  #round(isUrgent = false): Promise<void> {
    return this.#queue
      .run(async () => {
        await this.#makeRoom();
        await this.#releaseIfStale();
        await this.#synchronize(isUrgent);
      })
      .catch((error: unknown) => {
        if (this.#currentToken() === null) return;
        this.#problems.warn(`could not synchronize replication slots and archive progress: ${describeError(error)}`);
      });
  }

  async #makeRoom(): Promise<void> {
    if (!this.#options.readBarrier.caughtUp) return;
    if (await this.#parts?.room.makeRoom(this.#needs())) this.#hasChecked = false;
  }

  /**
   * Drops the logical copies and the catalog guard of a standby that has long been unable to follow the record. With
   * hot_standby_feedback, they would hold back the primary's VACUUM.
   */
  async #releaseIfStale(): Promise<void> {
    const { state, selfId, serverStatus, clock, log } = this.#options;
    const isStreaming = serverStatus.observation?.receiver?.status === "streaming" && currentHolder(state()) !== selfId;
    this.#staleSinceMs = isStreaming ? (this.#staleSinceMs ?? clock.now()) : null;
    if (this.#parts === null || this.#staleSinceMs === null || clock.now() - this.#staleSinceMs <= staleLimitMs) return;
    const { local } = this.#parts;
    const origins = await local.origins();
    for (const { name, logical, isActive } of (await local.access.list()).slots) {
      if (isActive || !(name === catalogGuard || (logical !== undefined && origins.get(name) === "copy"))) continue;
      await local.access.drop(name);
      log.warning(`dropped replication slot "${name}", which this standby has been unable to advance`);
    }
    this.#staleSinceMs = null;
    this.#hasChecked = false;
  }

  /** Lists the slots after searching the WAL for those that need it. */
  async #auditedListing({ local, audit }: Parts): Promise<SlotListing> {
    const listing = await local.access.list();
    const slots = listing.inRecovery ? (this.#options.state().slots?.slots ?? []) : listing.slots.filter(isCarried);
    return (await audit.advance(listing, slots)) ? local.access.list() : listing;
  }

  async #synchronize(isUrgent: boolean): Promise<void> {
    if (this.#parts === null || this.#currentToken() === null) return;
    const { local, declared, archive, audit, recorder, room } = this.#parts;
    const listing = await this.#auditedListing(this.#parts);
    const token = this.#currentToken();
    const isHolder = currentHolder(this.#options.state()) === this.#options.selfId;
    // Skip the round if the server does not match its role. A holder in recovery has restarted, and may have unrecorded
    // slots.
    if (token === null || isHolder === listing.inRecovery) return;
    this.#listing = listing;
    this.#listedVersion = this.#options.state().slots?.version;
    if (!isHolder && this.#options.slots.isCascaded(this.#options.selfId)) await local.dropNative(listing);
    if (!isHolder) await room.reconsider(listing, this.#needs());
    // A primary that is short of space lets its guard go, because the users' slots and the archiver retain their own
    // WAL.
    const roomLsn = isHolder ? (room.isLow ? listing.lsn : "0/0") : room.floorLsn;
    const floorLsn = laterLsn(roomLsn, keepLimitLsn(listing));
    const findings = isHolder
      ? [...(await recorder.record(listing, token, isUrgent)), ...(await declared.reconcile(listing, token))]
      : await new SlotCopier(local, audit, listing).follow((slot) => whyNotRetained(slot, listing, room));
    this.#staleSinceMs = null;
    const archiveFindings = await archive.round(listing, token, floorLsn);
    this.#findings = [...findings, ...archiveFindings, ...(await this.#retainWal(this.#parts, listing, floorLsn))];
    this.#hasChecked = true;
    for (const { problem, fix } of this.#findings) this.#problems.warn(`this node needs attention: ${problem}. ${fix}`);
  }

  /** The positions from which the archive and the recorded slots need WAL. */
  #needs(): Lsn[] {
    const { slots, archive } = this.#options.state();
    return [archive?.fromLsn, ...(slots?.slots ?? []).map(({ restartLsn }) => restartLsn)].flatMap((lsn) => lsn ?? []);
  }

  /** @param floorLsn the oldest position for which WAL is retained */
  async #retainWal(parts: Parts, listing: SlotListing, floorLsn: Lsn): Promise<Finding[]> {
    const { local, room } = parts;
    const segmentAt = (lsn: Lsn) => segmentStart(earlierLsn(lsn, listing.lsn), listing.segmentBytes);
    const needs = this.#needs().filter((lsn) => compareLsn(lsn, floorLsn) >= 0);
    const restartLsn = needs.length === 0 ? null : segmentAt(needs.reduce(earlierLsn));
    const problem = await local.setGuard(listing, { name: walGuard, restartLsn, catalogXmin: 0 });
    if (problem !== null) {
      // Drop a guard that cannot be advanced, because it would retain all future WAL.
      if (slotNamed(listing.slots, walGuard) !== undefined) await local.access.drop(walGuard);
      return [
        warning(
          "slots",
          walGuard,
          `could not retain WAL for slots and the archive: ${problem}`,
          "Correct this on the node.",
        ),
      ];
    }
    const fetchLsn = listing.inRecovery ? await room.oldestThatFits(listing, needs) : null;
    if (fetchLsn !== null) void this.#fetchWal(parts, listing, segmentAt(fetchLsn));
    return [];
  }

  async #fetchWal({ local, room }: Parts, listing: SlotListing, fromLsn: Lsn): Promise<void> {
    const state = this.#options.state();
    const primary = memberById(state, currentHolder(state) ?? 0);
    if (this.#isFetching || primary === undefined) return;
    this.#isFetching = true;
    const isWanted = () =>
      tokensEqual(this.#currentToken(), state.current) && !room.isLow && compareLsn(fromLsn, room.floorLsn) >= 0;
    await local.access.fetchWal(listing, fromLsn, primary.dsn, isWanted).catch((error: unknown) => {
      this.#problems.warn(`could not fetch WAL from node "${primary.name}": ${describeError(error)}`);
    });
    this.#isFetching = false;
  }
}

/** The oldest position that max_slot_wal_keep_size allows a slot. */
function keepLimitLsn({ lsn, keepLimitMb }: SlotListing): Lsn {
  const limit = parseLsn(lsn) - (BigInt(keepLimitMb) << 20n);
  return formatLsn(keepLimitMb < 0 || limit < 0n ? 0n : limit);
}

function whyNotRetained(slot: SlotState, listing: SlotListing, room: RoomKeeper): Obstacle | null {
  if (slot.restartLsn !== null && compareLsn(slot.restartLsn, keepLimitLsn(listing)) < 0) return obstacles.overLimit;
  return room.hasGivenUp(slot) ? obstacles.noRoom : null;
}
