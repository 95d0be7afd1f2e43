/**
 * Keeps an automatic rewind or re-clone from destroying the last good copy of the data (invariant last-copy-is-kept).
 * A node does neither from a source whose storage is suspect, and standbys take turns to re-clone. An operator's `reinit`
 * is subject to none of these rules.
 *
 * For example, the primary's disk damages its WAL, and both standbys stop at the same record. Re-cloning them would
 * replace the only sound copies with the primary's, so they keep their data and report it.
 */
import type { Millis, NodeId } from "../../raft/types.js";
import type { Gossip } from "../peers/gossip.js";
import type { HeardGossip } from "../peers/heard.js";
import type { ControlState } from "../state/control-state.js";
import { type Finding, warning } from "../values/findings.js";
import { compareLsn } from "../values/lsn.js";
import { tokensEqual } from "../values/token.js";
import { turnMs } from "./restart-turn.js";

export interface RecloneInput {
  readonly state: ControlState;
  readonly gossip: HeardGossip;
  readonly now: Millis;
  readonly selfId: NodeId;
  readonly selfName: string;
  /** The name of the server that would be cloned. */
  readonly source: string;
}

export type Suspicion =
  /** This node's last clone of the source failed on a checksum. */
  | { readonly cause: "pages" }
  /** The source sends this node damaged WAL. With "shared-wal", another standby has received damaged WAL too. */
  | { readonly cause: "wal" | "shared-wal" }
  /** Another node has found one of the above. */
  | { readonly cause: "reported"; readonly by: string }
  /** `pg_replica compare` has recorded a difference on the source. */
  | { readonly cause: "difference" };

/**
 * Returns the reason to doubt the source's storage, or null.
 * @param before the previous result under the same primary
 */
export function suspectSource(input: RecloneInput, before: Suspicion | null): Suspicion | null {
  if (before?.cause === "pages") return before;
  const others = otherStandbys(input);
  const own = input.gossip.get(input.selfId)?.gossip;
  // Suspect the source of damaged WAL only if this node has the current marker. Otherwise that WAL may have come from
  // an earlier primary.
  if (own?.replayLsn && tokensEqual(own.token, input.state.current) && own.facts?.hasDamagedWal) {
    const { replayLsn } = own;
    const isPast = (other: Gossip) => other.replayLsn !== null && compareLsn(other.replayLsn, replayLsn) > 0;
    const isShared = others.some((other) => other.replayLsn === replayLsn && other.facts?.hasDamagedWal);
    // Once two standbys have had the same damage, the suspicion stays. A standby that an operator re-clones gets past
    // the damage, but only because its data is then the source's.
    if (isShared || before?.cause === "shared-wal") return { cause: "shared-wal" };
    if (!others.some((other) => isSound(input, other) && isPast(other))) return { cause: "wal" };
  }
  const source = input.state.members.findLast(({ name }) => name === input.source);
  if (source && input.gossip.get(source.id)?.gossip.facts?.differs) return { cause: "difference" };
  const reporter = others.find((other) => other.facts?.damagedSources?.includes(input.source));
  return reporter === undefined ? null : { cause: "reported", by: reporter.name };
}

/**
 * Describes a suspicion for `doctor`. The level matters beyond the display: an error is gossiped in `damagedSources`, and
 * makes the other nodes suspect the source too. Only first-hand evidence is an error, because two nodes would otherwise
 * keep confirming each other's suspicion.
 */
export function suspicionFinding(
  suspicion: Suspicion,
  { source, selfName }: Pick<RecloneInput, "source" | "selfName">,
): Finding {
  const keeps = (why: string, fix: string) =>
    warning("reclone", source, `it keeps its data instead of cloning ${source}, ${why}`, fix);
  const reinit = `save what you need from this node and run "pg_replica reinit ${selfName}"`;
  switch (suspicion.cause) {
    case "pages": {
      const fix = `This node's log names the pages. Run "pg_replica compare" and follow its report, or repair the pages and restart this node. To copy them as they are, ${reinit}.`;
      return { ...keeps("which has pages with bad checksums", fix), level: "error" };
    }
    case "wal":
    case "shared-wal": {
      const fix = `Check the storage of ${source} and of this node, which may have the last good copy of the data. Then ${reinit}.`;
      return { ...keeps("whose WAL arrives damaged", fix), level: "error" };
    }
    case "difference":
      return keeps("whose data differs or is in doubt", `Resolve the finding of ${source}, or ${reinit}.`);
    case "reported":
      return keeps(
        `in which ${suspicion.by} has found damage`,
        `Resolve the finding of ${suspicion.by}, or ${reinit}.`,
      );
  }
}

/** The finding for a node that has no data to keep, and whose clone has failed on a checksum. */
export function damagedSourceFinding(source: string, selfName: string): Finding {
  const problem = `it has no usable data, and does not clone ${source}, which has pages with bad checksums`;
  const fix = `This node's log names the pages. Run "pg_replica compare" and follow its report, or repair the pages and restart this node. To copy them as they are, run "pg_replica reinit ${selfName}".`;
  return { ...warning("reclone", source, problem, fix), level: "error" };
}

/**
 * True if another standby keeps its data during this node's re-clone, or if no other standby is running. Standbys that all need
 * a re-clone announce that in their gossip, and the one with the highest ID goes last.
 * @param announcedForMs how long this node has gossiped `wantsCopy`
 */
export function isTurnToReclone(input: RecloneInput, announcedForMs: Millis): boolean {
  const others = otherStandbys(input);
  if (others.length === 0 || others.some((other) => isSound(input, other))) return true;
  if (announcedForMs < turnMs(input.state.leaseMs)) return false;
  return others.some(({ id, state, wantsCopy }) => state !== "rejoining" && !(wantsCopy && id < input.selfId));
}

export function turnFinding(selfName: string): Finding {
  const problem = "it needs a re-clone, and keeps its data until another standby has finished its own rejoin";
  const fix = `Wait, or see the other standbys' logs. To start now, run "pg_replica reinit ${selfName}".`;
  return warning("reclone", selfName, problem, fix);
}

/** The latest gossip of the data nodes that are up, apart from this node and the source. */
function otherStandbys({ state, gossip, now, selfId, source }: RecloneInput): Gossip[] {
  return state.members.flatMap(({ id, kind, name }) => {
    const heard = gossip.get(id);
    const isOther = kind === "data" && id !== selfId && name !== source;
    // Accept fairly old gossip, because a node's agent is replaced when its rejoin begins, and is silent meanwhile.
    return isOther && heard !== undefined && now - heard.receivedAtMs <= 2 * turnMs(state.leaseMs)
      ? [heard.gossip]
      : [];
  });
}

function isSound({ state }: RecloneInput, other: Gossip): boolean {
  const hasMarker = state.standby !== undefined || tokensEqual(other.token, state.current);
  return other.state === "streaming" && hasMarker && !other.wantsCopy && !other.facts?.cannotBePromoted;
}
