/** The condition under which a node may offer a recorded slot. See docs/internals/retention.md. */

import { covers, isAhead, type LocalSlot, mappingLsn } from "../../control/retention/slot-rules.js";
import type { RecordedSlot } from "../../control/state/retention.js";
import type { Lsn } from "../../control/values/lsn.js";
import { compareLsn } from "../../control/values/lsn.js";
import type { Token } from "../../control/values/token.js";
import type { SlotListing } from "../../postgres/retention/slot-access-types.js";
import type { AuditVerdict } from "./catalog-audit.js";

/** Why this node cannot have a slot. */
export interface Obstacle {
  readonly cause: string;
  readonly fix: string;
}

export const obstacles = {
  noWal: {
    cause: "this node lacks WAL that the slot needs",
    fix: "Wait until the node has fetched the WAL, which it does if its volume has room, or let the consumer catch up.",
  },
  noRoom: {
    cause: "this node has given up the slot's WAL, because its WAL volume was nearly full",
    fix: "Let the consumer catch up, drop the slot on the primary, or give this node more space.",
  },
  overLimit: {
    cause: "the slot needs more WAL than max_slot_wal_keep_size allows on this node",
    fix: "Let the consumer catch up, or raise max_slot_wal_keep_size.",
  },
  removedWal: {
    cause: "this server has removed WAL that the slot needs",
    fix: "Restart this node, which has fetched the WAL again, or let the consumer catch up.",
  },
  removedRows: {
    cause: "catalog rows that the slot needs have been removed",
    fix: "If this persists, drop the slot on the primary, create it again and resynchronize its consumer.",
  },
  noMapping: { cause: "this node lacks a file in pg_logical/mappings", fix: "Let the consumer catch up." },
  noSnapshot: { cause: "this node cannot read the slot's snapshot from its WAL", fix: "Let the consumer catch up." },
  nameTaken: { cause: "this node has its own slot of that name", fix: "Drop the slot on this node." },
  ahead: { cause: "its consumer has confirmed WAL that this node did not receive", fix: "Use quorum mode." },
  notSynchronized: {
    cause: "PostgreSQL has not synchronized this failover slot",
    fix: "Let the consumer catch up and this node stream from the primary, or turn off the slot's failover option so that pg_replica copies it.",
  },
} satisfies Record<string, Obstacle>;

export function refused(cause: string | null): Obstacle | null {
  return cause === null ? null : { cause, fix: "Correct this on the node." };
}

/** What this node knows about one slot. */
export interface SlotCopyFacts {
  readonly listing: SlotListing;
  /** The local slot of that name. */
  readonly present: LocalSlot | undefined;
  /** True if PostgreSQL has kept what the local slot needs, so that it stays as it is. */
  readonly isOwn: boolean;
  /** The position from which pg_wal is complete. */
  readonly walStart: Lsn;
  readonly mappings: ReadonlySet<string>;
  /** The content of `snapshotAt`: null if it is unreadable, undefined if there is none or it is not replayed yet. */
  readonly snapshot: string | null | undefined;
  readonly audit: AuditVerdict;
  /** Why the catalog guard is not in force, in the server or in one of its sessions. */
  readonly guardProblem: string | null;
  /** Present if this node's history ends here, because it is about to be promoted. */
  readonly promotion: { readonly marker: Token | null } | null;
}

/** A slot for which this returns an obstacle is not written, and an earlier copy is made unavailable. */
export function whyInvalid(slot: RecordedSlot, facts: SlotCopyFacts): Obstacle | null {
  const { restartLsn, catalogXmin, logical, mapping } = slot;
  const { listing, present, promotion } = facts;
  if (promotion !== null && isAhead(slot, promotion.marker, listing.lsn)) return obstacles.ahead;
  if (facts.audit.kind === "damaged") return obstacles.removedRows;
  if (facts.isOwn || restartLsn === null) return null;
  if (compareLsn(restartLsn, facts.walStart) < 0) return obstacles.noWal;
  if (compareLsn(restartLsn, listing.removedLsn ?? "0/0") < 0) return obstacles.removedWal;
  if (logical === undefined) return null;
  if (present?.hasLostRows && covers(catalogXmin, present.catalogXmin)) return obstacles.removedRows;
  // Require only mapping files from before the replay position. Replay creates the later ones, and the copy retains
  // them.
  const needsMapping = mapping !== undefined && compareLsn(mappingLsn(mapping) ?? "0/0", listing.lsn) < 0;
  if (needsMapping && !facts.mappings.has(mapping)) return obstacles.noMapping;
  if (facts.snapshot === null) return obstacles.noSnapshot;
  return refused(facts.guardProblem);
}

/** Why a switchover must wait although the copy is kept. A failover does not wait. */
export function whyNotReady({ logical }: RecordedSlot, { listing, audit }: SlotCopyFacts): Obstacle | null {
  if (logical === undefined) return null;
  if (audit.kind === "pending") {
    const cause = `its catalog rows have not been checked yet${audit.error === null ? "" : `: ${audit.error}`}`;
    return { cause, fix: "Wait for the check, or let the consumer catch up." };
  }
  if (listing.oldReaders.length === 0) return null;
  return {
    cause: `a transaction that began before it was copied could remove its catalog rows (PID ${listing.oldReaders.slice(0, 10).join(", ")})`,
    fix: "Wait for the transaction to end, terminate it, or let the consumer catch up.",
  };
}
