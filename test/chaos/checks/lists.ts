// Numbers appended to lists, one or two lists in a transaction, and the lists that clients saw. The checks are pure.
//
// A list shows in which order the transactions came, so that it tells more than rows do: an append that overwrote another,
// half a transaction, an order that differs from what clients saw happen, a read of something that is not there later.

export const keys = 4;

/** Which lists the transaction of this number appends to, in the order of their locks. */
export function keysOf(id: number): number[] {
  const first = id % keys;
  const second = (first + 1 + (Math.floor(id / keys) % keys)) % keys;
  return first === second ? [first] : [first, second].sort((a, b) => a - b);
}

export interface SeenList {
  readonly server: string;
  readonly token: string;
  readonly key: number;
  readonly items: readonly number[];
}

/** A `SeenList` with the array in PostgreSQL's text form. */
export type Reading = Omit<SeenList, "items"> & { readonly items: string };

/**
 * Collects what clients saw. Parsing and keeping every reading would take quadratic time. Whatever is wrong with a list is
 * also wrong with a longer one that begins with it, so of such readings from one server and token only the longest is kept.
 */
export class Readings {
  readonly #kept = new Map<string, Reading[]>();

  add(reading: Reading): void {
    const source = `${reading.server} ${reading.token} ${reading.key}`;
    const kept = this.#kept.get(source) ?? [];
    if (kept.some((other) => beginsWith(other.items, reading.items))) return;
    this.#kept.set(source, [...kept.filter((other) => !beginsWith(reading.items, other.items)), reading]);
  }

  get lists(): SeenList[] {
    return [...this.#kept.values()].flat().map((reading) => ({ ...reading, items: parseList(reading.items) }));
  }
}

function beginsWith(list: string, start: string): boolean {
  return list === start || list.slice(0, start.length) === `${start.slice(0, -1)},`;
}

function parseList(list: string): number[] {
  return list === "{}" ? [] : list.slice(1, -1).split(",").map(Number);
}

export interface Appended {
  readonly id: number;
  readonly sentMs: number;
  readonly ackedMs: number;
}

export type Lists = ReadonlyMap<number, readonly number[]>;

/** @param mayLose whether the end of what was acknowledged under a token may be gone @returns one sentence a violation */
export function checkLists(
  lists: Lists,
  acknowledged: readonly Appended[],
  seen: readonly SeenList[],
  mayLose: (token: string) => boolean,
): string[] {
  return [
    ...checkTransactions(lists),
    ...[...lists].flatMap(([key, items]) => checkOrder(key, items, acknowledged)),
    ...seen.flatMap((check) => checkSeen(check, lists.get(check.key) ?? [], mayLose(check.token))),
  ];
}

/** Every number once in each of its lists and nowhere else. */
function checkTransactions(lists: Lists): string[] {
  const places = new Map<number, number[]>();
  for (const [key, items] of lists) for (const id of items) places.set(id, [...(places.get(id) ?? []), key]);
  return [...places].flatMap(([id, found]) => {
    const asked = keysOf(id).join(" and ");
    const there = found.sort((a, b) => a - b).join(" and ");
    return asked === there ? [] : [`${id} was appended to ${asked}, and is in ${there}`];
  });
}

/** What was acknowledged before another one was sent comes before it. */
function checkOrder(key: number, items: readonly number[], acknowledged: readonly Appended[]): string[] {
  const byId = new Map(acknowledged.map((append) => [append.id, append]));
  const problems: string[] = [];
  let latest: Appended | null = null;
  for (const id of items) {
    const append = byId.get(id);
    if (append === undefined) continue;
    if (latest !== null && append.ackedMs < latest.sentMs) {
      problems.push(
        `list ${key} has ${latest.id} before ${id}, which had been acknowledged when ${latest.id} was sent`,
      );
    }
    if (latest === null || append.sentMs > latest.sentMs) latest = append;
  }
  return problems;
}

/** What a client saw is how the list began; with a loss, from some point on nothing of it is there. */
function checkSeen({ server, token, key, items }: SeenList, now: readonly number[], lossAllowed: boolean): string[] {
  const at = items.findIndex((id, index) => now[index] !== id);
  if (at < 0) return [];
  const there = new Set(now);
  const problem = items.slice(at).find((id) => !lossAllowed || there.has(id));
  if (problem === undefined) return [];
  const fate = there.has(problem) ? "is elsewhere in it" : "is gone";
  return [
    `${server} (token ${token}) showed list ${key} with ${problem} at position ${items.indexOf(problem)}, which ${fate}`,
  ];
}
