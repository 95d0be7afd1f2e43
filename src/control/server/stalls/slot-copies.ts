/**
 * Detects carried slots whose positions no longer reach the standbys. They travel in two steps, and each node watches its own:
 * the primary records its slots in the Raft log, and a standby moves its copies to the record.
 */
import type { Millis } from "../../../raft/types.js";
import { type LocalSlot, slotNamed } from "../../retention/slot-rules.js";
import type { SlotState } from "../../state/retention.js";
import { type Finding, findingOf, warning } from "../../values/findings.js";
import type { Lsn } from "../../values/lsn.js";
import { compareLsn } from "../../values/lsn.js";
import { forOver, StallTimer, stallLimitMs } from "./timer.js";

/** The primary limits the rate of its records, so a large one is written less often. */
export const recordLimitMs = 3 * stallLimitMs;
const namedSlots = 5;

export interface SlotsSample {
  readonly inRecovery: boolean;
  /** The replay position of a standby. */
  readonly lsn: Lsn;
  readonly slots: readonly LocalSlot[];
}

/** The chosen node lists and writes its slots before it leaves recovery. */
const unlisted = findingOf(
  { cannotBePromoted: true },
  {
    check: "slotsync",
    level: "error",
    subject: "replication slots",
    problem: `its server has not listed its replication slots ${forOver(stallLimitMs)}`,
    fix: "See this node's server log, and then restart the node.",
  },
);

export class SlotCopiesWatch {
  readonly #listing = new StallTimer();
  #timers = new Map<string, StallTimer>();

  /** Call this when a standby has failed to list its slots. */
  observeFailure(nowMs: Millis): Finding | null {
    return this.#listing.observe("failing", nowMs) < stallLimitMs ? null : unlisted;
  }

  /** @param sample null while no slot is expected to advance */
  observe(sample: SlotsSample | null, recorded: readonly SlotState[], nowMs: Millis): Finding | null {
    this.#listing.observe(null, nowMs);
    this.#timers = new Map(recorded.map(({ name }) => [name, this.#timers.get(name) ?? new StallTimer()]));
    const limitMs = sample?.inRecovery ? stallLimitMs : recordLimitMs;
    const stalled = recorded.filter((slot) => {
      const position = sample && trailingPosition(sample, slot);
      return (this.#timers.get(slot.name)?.observe(position, nowMs) ?? 0) >= limitMs;
    });
    if (sample === null || stalled.length === 0) return null;
    const names = stalled.slice(0, namedSlots).map(({ name }) => `"${name}"`);
    const which = `${names.join(", ")}${stalled.length > namedSlots ? " and others" : ""}`;
    const [what, fix] = sample.inRecovery
      ? ["advanced its copy", "See this node's server log. Until it advances, a copy retains WAL and catalog rows."]
      : ["recorded the position", "Check that the standbys are streaming, and see this node's server log."];
    const problem = `it has not ${what} of replication slot ${which} ${forOver(limitMs)}, although the slot has moved`;
    return warning("slotsync", "replication slots", problem, fix);
  }
}

/** The position of the record or copy that ought to advance, or null if there is nothing for it to do. */
function trailingPosition({ inRecovery, lsn, slots }: SlotsSample, recorded: SlotState): string | null {
  const local = slotNamed(slots, recorded.name);
  // A node that cannot have a slot reports that by itself.
  if (local === undefined || local.isInvalid || local.isNative) return null;
  if (!inRecovery) return isBehind(recorded, local) ? positionsOf(recorded).join() : null;
  const needed = [recorded.restartLsn, recorded.logical?.snapshotAt?.endLsn];
  const isReplayed = needed.every((position) => compareLsn(position ?? lsn, lsn) <= 0);
  // A consumer that reads from the standby advances the copy itself.
  return isReplayed && !local.isActive && isBehind(local, recorded) ? positionsOf(local).join() : null;
}

function positionsOf({ restartLsn, logical }: SlotState): [restart: Lsn, confirmed: Lsn] {
  return [restartLsn ?? "0/0", logical?.confirmedLsn ?? "0/0"];
}

function isBehind(slot: SlotState, other: SlotState): boolean {
  const [own, theirs] = [positionsOf(slot), positionsOf(other)];
  return compareLsn(own[0], theirs[0]) < 0 || compareLsn(own[1], theirs[1]) < 0;
}
