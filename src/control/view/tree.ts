/** Orders members as a replication tree for display. */
interface Streamer {
  readonly name: string;
  readonly upstream: string | null;
}

/** Depth-first, with `root` at depth 0. A member whose upstream is unknown is placed directly below the root. */
export function replicationTree<T extends Streamer>(members: readonly T[], root: T | undefined): Map<T, number> {
  const depths = new Map<T, number>(root === undefined ? [] : [[root, 0]]);
  const add = (member: T, depth: number): void => {
    if (depths.has(member)) return;
    depths.set(member, depth);
    for (const other of members) if (other.upstream === member.name) add(other, depth + 1);
  };
  const isCascaded = ({ upstream }: T) => members.some((other) => other !== root && other.name === upstream);
  // The second pass picks up members whose stale reports form a ring.
  for (const member of [...members.filter((member) => !isCascaded(member)), ...members]) add(member, 1);
  return depths;
}
