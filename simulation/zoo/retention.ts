/** Bugs in carrying slots and unarchived WAL across a change of primary. */
import { archiveAheadOfSuccessor, timelineBetweenTenures } from "../scenarios/archive.js";
import { consumerAheadOfSuccessor } from "../scenarios/streams.js";
import { bug, exposedBy, type Mutant } from "./mutant.js";
import { failovers } from "./scenarios.js";

const carrying = { ...failovers, retention: true, permitRollbackChance: 0 };
const copier = "src/agent/retention/slot-copier.js";

export const retention: readonly Mutant[] = [
  bug(
    "retention-no-takeover",
    "1",
    "The chosen node offers its copies without bringing them up to date.",
    "src/agent/retention/retention.js",
    { "await new SlotCopier(local, audit, listing).takeOver(token, marker);": "" },
    carrying,
  ),
  exposedBy(
    consumerAheadOfSuccessor,
    bug(
      "retention-slot-ahead",
      "1",
      "The chosen node keeps a slot whose consumer has confirmed WAL that was lost.",
      "src/agent/retention/slot-validity.js",
      { "isAhead(slot, promotion.marker, listing.lsn)": "false" },
    ),
  ),
  exposedBy(
    consumerAheadOfSuccessor,
    bug("retention-loss-not-recorded", "1", "The chosen node gives up a slot without recording the loss.", copier, {
      "await this.#recordLosses(token, unguarded, isChecked && !needsAudit);": ";",
    }),
  ),
  bug(
    "retention-keeps-old-readers",
    "1",
    "The chosen node keeps a transaction that began before its catalog guard was lowered.",
    copier,
    { "await access.endOldReaders();": "" },
    carrying,
  ),
  bug(
    "retention-copy-without-snapshot",
    "1",
    "A copy does not get the snapshot that the primary wrote to the WAL.",
    copier,
    { "snapshot ?? slot.logical.snapshot": "slot.logical.snapshot" },
    carrying,
  ),
  bug(
    "retention-ignores-archive",
    "1",
    "Standbys retain WAL only for slots.",
    "src/agent/retention/retention.js",
    { "[archive?.fromLsn, ": "[" },
    carrying,
  ),
  exposedBy(
    timelineBetweenTenures,
    bug(
      "retention-foreign-timeline-as-own",
      "1",
      "A primary takes every timeline since an earlier promotion of its own for one that it wrote.",
      "src/agent/retention/archive-keeper.js",
      { "promotions.findLastIndex(({ holder }) => holder !== currentHolder(state)) + 1": "0" },
      {},
    ),
  ),
  exposedBy(
    archiveAheadOfSuccessor,
    bug(
      "retention-archive-past-switch",
      "1",
      "The archive position of an abandoned history is applied to the new one.",
      "src/control/retention/apply.js",
      { ".reduce(earlierLsn, archive.fromLsn)": ".reduce((first) => first, archive.fromLsn)" },
    ),
  ),
];
