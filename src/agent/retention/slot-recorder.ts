/** Records the primary's slots in the Raft log, and retains the catalog rows that the recorded states need. */
import { type Finding, warning } from "../../control/findings.js";
import { compareLsn } from "../../control/lsn.js";
import {
  noSlots,
  type RecordedSlot,
  type SlotRecord,
  type SlotState,
  sameRecord,
} from "../../control/retention/record.js";
import {
  catalogGuard,
  covers,
  isRecordable,
  isUserSlot,
  matches,
  oldestXmin,
  slotNamed,
  stateOf,
} from "../../control/retention/slot-rules.js";
import { formatToken } from "../../control/token.js";
import type { Token } from "../../control/types.js";
import type { SlotListing } from "../../postgres/replication/slot-access-types.js";
import type { LocalSlots } from "./local-slots.js";

/** Returns a finding for each slot that a failover would lose. */
export async function recordSlots(local: LocalSlots, listing: SlotListing, token: Token): Promise<Finding[]> {
  const { state, submit } = local.context;
  const commit = (record: SlotRecord) =>
    submit({ type: "recordSlots", token, record: { ...record, version: record.version + 1 }, text: "" });
  const all = listing.slots.filter(({ name }) => isUserSlot(name));
  const usable = all.filter(({ isInvalid }) => !isInvalid);
  const samples = usable.filter(({ isNative }) => !isNative).map(stateOf);
  let previous = state().slots;
  if (previous === undefined) {
    if (all.length === 0) return [];
    // Start with an empty record. If a member is too old for it, a guard could never advance.
    const outcome = await commit(noSlots);
    if (!outcome.ok) return samples.map(({ name }) => notCarried(name, outcome.message));
    previous = { ...noSlots, version: 1 };
  }
  await local.saveOrigins(new Map(all.map(({ name }) => [name, "original"])));

  const horizon = horizonOf(listing);
  const guardProblem = await local.guardCatalog(listing, oldestXmin(samples, horizon));
  const mappings = await local.access.mappings();
  const later = await local.access.list();
  const stillValid = previous.slots.filter(({ catalogXmin }) => covers(horizon, catalogXmin));
  const slots = samples.flatMap((sample): RecordedSlot[] => {
    const old = stillValid.filter((slot) => isSameSlot(slot, sample));
    if (!isRecordable(sample, later)) return old;
    const mapping = sample.logical && mappings.find(({ lsn }) => compareLsn(lsn, sample.restartLsn ?? lsn) >= 0);
    const since = old.find((slot) => matches(slot, sample))?.token ?? formatToken(token);
    return [{ ...sample, token: since, ...(mapping && { mapping: mapping.name }) }];
  });
  const declared = state().config?.document.slots ?? {};
  const lost = [...new Set([...previous.lost, ...all.map(({ name }) => name)])].filter(
    (name) => declared[name]?.type === "logical" && slotNamed(usable, name) === undefined,
  );
  const native = usable.filter(({ isNative }) => isNative).map(({ name }) => name);
  const record = { version: previous.version, slots, native, lost };

  // The guard advances only after a commit, which also rules out any earlier proposal whose outcome is unknown.
  if (!sameRecord(record, previous) || horizonOf(later) !== oldestXmin(slots)) {
    const outcome = await commit(record);
    if (!outcome.ok) throw new Error(outcome.message);
    await local.guardCatalog(later, oldestXmin(slots));
  }
  return samples
    .filter(({ name }) => slotNamed(slots, name) === undefined)
    .map(({ name }) => notCarried(name, guardProblem ?? "its position is not replicated yet"));
}

function horizonOf({ slots }: SlotListing): number {
  return slotNamed(slots, catalogGuard)?.catalogXmin ?? 0;
}

function isSameSlot(a: SlotState, b: SlotState): boolean {
  return a.name === b.name && a.logical?.database === b.logical?.database && a.logical?.plugin === b.logical?.plugin;
}

function notCarried(name: string, cause: string): Finding {
  const problem = `replication slot "${name}" would not survive a change of primary: ${cause}`;
  return warning("slots", name, problem, "Correct the cause before the next switchover.");
}
