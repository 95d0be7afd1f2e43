/**
 * Renames a logical slot that a user created on a standby under the name of one of the primary's. After a promotion, the consumer
 * of the primary's slot would otherwise connect to it and miss changes without an error.
 */

import { type LocalSlot, stateOf } from "../../control/retention/slot-rules.js";
import type { SlotRecord } from "../../control/state/retention.js";
import type { SlotListing } from "../../postgres/retention/slot-access-types.js";
import { type LocalSlots, report } from "./local-slots.js";

const maxNameLength = 63;

/** Stays the same until the loss is recorded, so that a repeated attempt at the promotion recognizes it. */
export function displacedName(name: string, { version, slots, native }: SlotRecord): string {
  const suffix = `_displaced_${version}`;
  if (name.length + suffix.length <= maxNameLength) return name + suffix;
  const unique = `${suffix}_${[...slots.map((slot) => slot.name), ...native].indexOf(name)}`;
  return name.slice(0, maxNameLength - unique.length) + unique;
}

/** Disconnects the slot's consumer. @throws if the old name may still exist */
export async function displace(local: LocalSlots, listing: SlotListing, slot: LocalSlot, name: string): Promise<void> {
  const write = () => local.write(listing, { ...stateOf(slot), name });
  const firstProblem = await write();
  await local.access.evict(slot.name);
  // The old slot may have taken the last free place.
  const problem = firstProblem === null ? null : await write();
  const own = `its own replication slot "${slot.name}" (confirmed up to ${slot.logical?.confirmedLsn})`;
  const what =
    problem === null ? `renamed ${own} to "${name}"` : `dropped ${own}, which it could not rename (${problem})`;
  report(local.context, `${what}, because the consumer of the primary's slot of that name would miss changes in it`);
}
