/**
 * The synchronous_standby_names that a primary had before its adoption. It stays in force, in postgresql.auto.conf, until the
 * members can confirm as many copies (docs/internals/protocol.md section 6).
 *
 * A name that no standby uses marks such a list, so the list and the mark change together. For example, `b, c` becomes
 * `FIRST 1 (b, c, pg_replica_adopted)`. The agent appends the members that may confirm commits.
 */

const mark = "pg_replica_adopted";

export interface InheritedList {
  readonly method: string;
  readonly acks: number;
  /** The original names, as they were written. */
  readonly names: string;
}

/** Returns null unless the list is marked. */
export function parseInheritedList(text: string): InheritedList | null {
  const [, method, acks, names] = new RegExp(`^(ANY|FIRST) (\\d+) \\((.+), ${mark}[\\w, ]*\\)$`, "s").exec(text) ?? [];
  return method === undefined || names === undefined ? null : { method, acks: Number(acks), names };
}

/** Returns what an adoption keeps of a valid list, or null if it is empty or belongs to a former cluster. */
export function listToInherit(text: string): InheritedList | null {
  const marked = parseInheritedList(text);
  if (marked !== null || /^\s*$|\bpg_replica_\d/.test(text)) return marked;
  const [, method = "FIRST", acks = "1", names = text] = /^\s*(ANY|FIRST)?\s*(\d+)\s*\((.*)\)\s*$/is.exec(text) ?? [];
  return { method: method.toUpperCase(), acks: Number(acks), names: names.trim() };
}

export function formatInheritedList({ method, acks, names }: InheritedList, members: readonly string[] = []): string {
  return `${method} ${acks} (${[names, mark, ...members].join(", ")})`;
}

/** The list without the mark and the members. */
export function originalList({ method, acks, names }: InheritedList): string {
  return `${method} ${acks} (${names})`;
}
