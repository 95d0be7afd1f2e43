/** Finds the groups of members whose agents can all talk to one another. */
import type { MemberView } from "./node-view.js";

type Linked = Pick<MemberView, "id" | "unheard">;

export function areLinked(a: Linked, b: Linked): boolean {
  return !a.unheard?.includes(b.id) && !b.unheard?.includes(a.id);
}

/** Every such group is contained in one of the result. Without a broken link, the result is the one group of all. */
export function linkedGroups<T extends Linked>(members: readonly T[]): Array<readonly T[]> {
  const split = members.find((one) => members.some((other) => !areLinked(one, other)));
  if (split === undefined) return [members];
  const others = members.filter((one) => one !== split);
  const withSplit = linkedGroups(others.filter((one) => areLinked(one, split))).map((group) => [split, ...group]);
  return [...withSplit, ...linkedGroups(others)];
}
