/** Entries are immutable, because the log, messages and the state machine share them. */
import { freezeConfiguration } from "./configuration.js";
import type { Entry, Snapshot } from "./types.js";

/** The approximate wire overhead of an entry, excluding its payload. */
const entryOverheadBytes = 16;
const bytesPerMember = 8;

/** Returns the entry if it is frozen, or else a frozen copy. The Raft node never modifies the payload. */
export function freezeEntry(entry: Entry): Entry {
  if (Object.isFrozen(entry)) return entry;
  const { term, index } = entry;
  if (entry.type === "noop") return Object.freeze({ term, index, type: "noop" });
  if (entry.type === "data") return Object.freeze({ term, index, type: "data", data: entry.data });
  return Object.freeze({ term, index, type: "config", config: freezeConfiguration(entry.config) });
}

export function freezeSnapshot(snapshot: Snapshot): Snapshot {
  if (Object.isFrozen(snapshot)) return snapshot;
  const { index, term, data } = snapshot;
  return Object.freeze({ index, term, config: freezeConfiguration(snapshot.config), data });
}

/** Returns the size that counts toward the limit of an append message. */
export function entryBytes(entry: Entry): number {
  if (entry.type === "data") return entryOverheadBytes + entry.data.length;
  if (entry.type === "noop") return entryOverheadBytes;
  const { voters, votersOutgoing, learners, learnersNext } = entry.config;
  const members = voters.length + votersOutgoing.length + learners.length + learnersNext.length;
  return entryOverheadBytes + bytesPerMember * members;
}

/**
 * Returns the size that counts toward the limit of uncommitted proposals. No-ops and configurations count as zero, so
 * that they are never refused.
 */
export function payloadBytes(entry: Entry): number {
  return entry.type === "data" ? entry.data.length : 0;
}
