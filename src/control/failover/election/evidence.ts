/** What an election knows about the nodes' WAL. Only `admit.ts` creates evidence. */

import type { NodeId } from "../../../raft/types.js";
import type { Member } from "../../state/member.js";
import type { Position, Recruit } from "../../state/promotion.js";
import { compareLsn, type Lsn } from "../../values/lsn.js";
import { compareMarkers, type Token, tokensEqual } from "../../values/token.js";

/** A place in the cluster's WAL. `token` is that of the last marker before it, and so names the history. */
export interface Point {
  readonly token: Token | null;
  readonly lsn: Lsn;
}

/** Orders by marker, and then by LSN. A newer marker is ahead, because its primary was chosen with every earlier commit. */
export function comparePoints(a: Point, b: Point): number {
  return compareMarkers(a.token, b.token) || compareLsn(a.lsn, b.lsn);
}

export function highest<T extends Point>(points: readonly T[]): T | undefined {
  return points.reduce<T | undefined>((a, b) => (a === undefined || comparePoints(b, a) > 0 ? b : a), undefined);
}

/** The node has confirmed or acknowledged no commit beyond this point. */
export interface Ceiling extends Point {
  readonly kind: "ceiling";
  readonly node: NodeId;
}

/** The node has replayed up to this point, and could be promoted there. That says nothing about what it has confirmed. */
export interface Candidate extends Point {
  readonly kind: "position";
  readonly node: NodeId;
  readonly member: Member;
  /** As the node has sent it. It can be past this point, by the WAL of a promotion that never opened. */
  readonly report: Position;
  /** True if the node once had more WAL. Its data files may then contain changes that its WAL lacks. */
  readonly hasLostWal: boolean;
}

export type Evidence = Candidate | Ceiling;

/** The evidence of one election. */
export interface Admitted {
  readonly evidence: readonly Evidence[];
  /** The node that last held the lease, and so has acknowledged or inherited every commit. */
  readonly lastPrimary: NodeId | null;
  /** Where its WAL ends, if that is known. No node can be ahead of this point. */
  readonly walEnd: Point | null;
  /** The nodes from which no better answer can be expected. Only asynchronous mode counts them. */
  readonly answered: readonly NodeId[];
  /** For messages: why a node has no ceiling, or why its ceiling is not its position. */
  readonly remarks: ReadonlyMap<NodeId, string>;
}

/** The candidates among `members`, in their order. */
export function candidatesAmong({ evidence }: Admitted, members: readonly Member[]): readonly Candidate[] {
  return members.flatMap(({ id }) =>
    evidence.filter((one): one is Candidate => one.kind === "position" && one.node === id),
  );
}

/** The node's lowest ceiling. The last primary can have several, and each of them holds. */
export function ceilingOf({ evidence }: Pick<Admitted, "evidence">, node: NodeId | null): Ceiling | undefined {
  return evidence.filter((one): one is Ceiling => one.kind === "ceiling" && one.node === node).sort(comparePoints)[0];
}

/** Whether the candidate has all WAL that the last primary ever wrote, including that after the last commit. */
export function hasAllWal({ walEnd }: Admitted, candidate: Candidate): boolean {
  return walEnd !== null && comparePoints(candidate, walEnd) >= 0;
}

/**
 * Whether the candidate has replayed the checkpoint at which a switchover stopped the primary. True in any other election. The
 * marker must match too, because an LSN from another history proves nothing.
 */
export function hasShutdownCheckpoint({ waitLsn, from }: Recruit, { token, lsn }: Candidate): boolean {
  return waitLsn === null || (tokensEqual(token, from) && compareLsn(lsn, waitLsn) >= 0);
}
