/** Has a new primary archive what its predecessors left, and reports WAL that the archive will not get. */

import { describeError } from "../../control/errors.js";
import { lastGap } from "../../control/retention/archive-gaps.js";
import type { ControlState } from "../../control/state/control-state.js";
import { currentHolder } from "../../control/state/queries.js";
import { type Finding, warning } from "../../control/values/findings.js";
import type { Lsn } from "../../control/values/lsn.js";
import { compareLsn } from "../../control/values/lsn.js";
import type { Token } from "../../control/values/token.js";
import type { SlotListing } from "../../postgres/retention/slot-access-types.js";
import { Problems } from "../runtime/logger.js";
import { recordArchiveGap, warnAndRecord } from "../server/history-notes.js";
import type { LocalSlots } from "./local-slots.js";

/**
 * How long a gap is reported. The limit is needed because a backup that closes the gap is noticed only if taken from
 * the primary.
 */
const gapShownMs = 86_400_000;

export class ArchiveKeeper {
  readonly #local: LocalSlots;
  readonly #problems: Problems;
  #hasGivenUp = false;
  /** As of the last round on a standby: it lacks WAL that the primary has not archived. */
  lacksWal = false;

  constructor(local: LocalSlots) {
    this.#local = local;
    this.#problems = new Problems(local.context.log, local.context.clock.now);
  }

  /** Call this before the server leaves recovery. */
  async takeOver(listing: SlotListing): Promise<void> {
    const { access, context } = this.#local;
    const state = context.state();
    if (!listing.isArchiving || state.archive === undefined) return;
    try {
      access.holdArchive?.(listing, state.archive, firstOwnTimeline(state) ?? listing.timeline + 1);
    } catch (error) {
      this.#problems.warn(`could not mark WAL as unarchived before the promotion: ${describeError(error)}`);
    }
  }

  /** @param floorLsn the oldest position for which this node retains WAL */
  round(listing: SlotListing, token: Token, floorLsn: Lsn): Promise<Finding[]> {
    return listing.inRecovery ? this.#asStandby(listing, floorLsn) : this.#asPrimary(listing, token);
  }

  async #asPrimary(listing: SlotListing, token: Token): Promise<Finding[]> {
    const { access, context } = this.#local;
    const previous = context.state().archive;
    const ownTimeline = firstOwnTimeline(context.state()) ?? listing.timeline;
    const progress = listing.isArchiving ? await access.archive(listing, previous, ownTimeline) : null;
    for (const what of progress?.warnings ?? []) void recordArchiveGap(context, what);
    const record = progress?.record ?? null;
    if (record?.fromLsn !== previous?.fromLsn || record?.fromTimeline !== previous?.fromTimeline) {
      const outcome = await context.submit({ type: "recordArchive", token, record });
      if (!outcome.ok) this.#problems.warn(`could not record archive progress: ${outcome.message}`);
    }
    return progress === null ? [] : this.#recentGaps();
  }

  async #recentGaps(): Promise<Finding[]> {
    const { access, context } = this.#local;
    const gap = lastGap(context.state().history);
    if (gap === undefined || context.clock.wallMs() - gap.atMs > gapShownMs) return [];
    if (((await access.lastBackupAtMs?.()) ?? 0) > gap.atMs) return [];
    const problem = `the archive may have a gap: ${gap.problem}`;
    const fix = "Take a new base backup. This warning ends with a backup of the primary, or after a day.";
    return [warning("archive", "WAL archive", problem, fix)];
  }

  async #asStandby(listing: SlotListing, floorLsn: Lsn): Promise<Finding[]> {
    const { access, context } = this.#local;
    const { archive } = context.state();
    const lacksWal = archive !== undefined && (await access.walStart(listing, archive.fromLsn)) !== archive.fromLsn;
    this.lacksWal = lacksWal;
    if (archive === undefined) return [];
    const hasGivenUp = lacksWal && compareLsn(archive.fromLsn, floorLsn) < 0;
    if (hasGivenUp && !this.#hasGivenUp) {
      const cause = "max_slot_wal_keep_size is exceeded or its volume is nearly full";
      void warnAndRecord(
        context,
        `gave up the WAL from ${archive.fromLsn} that the primary has not archived yet, because ${cause}`,
      );
    }
    this.#hasGivenUp = hasGivenUp;
    if (!lacksWal) return [];
    const fix = `Repair archiving on the primary${hasGivenUp ? "" : ", or wait until this node has fetched the WAL"}.`;
    return [warning("archive", "pg_wal", "it lacks WAL that the primary has not archived yet", fix)];
  }
}

/**
 * The timeline since which no other node has been chosen. The holder's archive status files are reliable from there.
 *
 * A promotion's `parent` cannot tell: it is the marker that the node reported, and a node may still receive a released
 * primary's timeline after its report.
 */
function firstOwnTimeline(state: ControlState): number | null {
  const { promotions } = state;
  const own = promotions.slice(promotions.findLastIndex(({ holder }) => holder !== currentHolder(state)) + 1);
  return own.find(({ timeline }) => timeline !== null)?.timeline ?? null;
}
