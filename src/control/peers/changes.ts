/** The difference between two rounds of one node's gossip. */
import type { Gossip } from "./gossip.js";

export interface GossipChanges {
  readonly set: Partial<Gossip>;
  readonly unset: readonly string[];
}

type Fields = Record<string, unknown>;

/** As in JSON, an undefined field is absent. */
export function changesOf(before: Gossip, now: Gossip): GossipChanges {
  const set: Fields = {};
  const unset: string[] = [];
  let name: keyof Gossip;
  for (name in now) {
    const value = now[name];
    if (value !== before[name] && value !== undefined && !isSame(value, before[name])) set[name] = value;
  }
  for (name in before) if (now[name] === undefined && before[name] !== undefined) unset.push(name);
  return { set, unset };
}

export function withChanges(before: Gossip, { set, unset }: GossipChanges): Gossip {
  const now = { ...before, ...set };
  for (const name of unset) delete (now as Fields)[name];
  return now;
}

function isSame(a: unknown, b: unknown): boolean {
  if (a === b) return true;
  if (typeof a !== "object" || typeof b !== "object" || a === null || b === null) return false;
  for (const name in a) if (!isSame((a as Fields)[name], (b as Fields)[name])) return false;
  for (const name in b) if (!(name in a)) return false;
  return true;
}
