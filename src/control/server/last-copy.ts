/**
 * Keeps an automatic rewind or re-clone from destroying the last good copy of the data (invariant last-copy-is-kept).
 * A node does neither from a source whose storage is suspect. A re-clone also waits while the facts that would show that are
 * unknown, and for its turn among the standbys. An operator's `reinit` is subject to none of these rules.
 *
 * For example, the primary's disk damages its WAL, and both standbys stop at the same record. Re-cloning them would
 * replace the only sound copies with the primary's, so they keep their data and report it.
 */
import type { Millis, NodeId } from "../../raft/types.js";
import type { Gossip } from "../peers/gossip.js";
import type { HeardGossip } from "../peers/heard.js";
import type { ControlState } from "../state/control-state.js";
import type { Member } from "../state/member.js";
import { type Finding, findingOf, warning } from "../values/findings.js";
import { compareLsn, type Lsn } from "../values/lsn.js";
import { areKnown } from "../values/node-facts.js";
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

/** What this node has seen for itself. It is stored, because a restart would otherwise make the source look sound. */
export type OwnSuspicion =
  /** This node's last clone of the source failed on a checksum. */
  | { readonly cause: "pages"; readonly source: string }
  /** The source sends damaged WAL after `lsn`. With "shared-wal", another standby has stopped at the same record. */
  | { readonly cause: "wal" | "shared-wal"; readonly source: string; readonly lsn: Lsn };

export type Suspicion =
  | OwnSuspicion
  /** Another node has found one of the above. */
  | { readonly cause: "reported"; readonly by: string }
  /** `pg_replica compare` has recorded a difference on the source. */
  | { readonly cause: "difference" };

/**
 * Returns the reason to doubt the source's storage, or null. Null clears the source only if `nodesWithUnknownFacts` is empty.
 * @param stored this node's last own suspicion, which holds against the same source under any token
 */
export function suspectSource(input: RecloneInput, stored: OwnSuspicion | null): Suspicion | null {
  const before = stored?.source === input.source ? stored : null;
  const own = before?.cause === "pages" ? before : suspectWal(input, before);
  if (own !== null) return own;
  const source = sourceMember(input);
  if (source && input.gossip.get(source.id)?.gossip.facts?.differs) return { cause: "difference" };
  const reporter = otherStandbys(input).find((other) => other.facts?.damagedSources?.includes(input.source));
  return reporter === undefined ? null : { cause: "reported", by: reporter.name };
}

function suspectWal(input: RecloneInput, before: Extract<OwnSuspicion, { lsn: Lsn }> | null): OwnSuspicion | null {
  const own = input.gossip.get(input.selfId)?.gossip;
  const isPast = (node: Gossip | undefined, lsn: Lsn) => !!node?.replayLsn && compareLsn(node.replayLsn, lsn) > 0;
  // A restarted server needs time to reach the damage again, so only its position shows that the damage is gone.
  const earlier = before !== null && !isPast(own, before.lsn) ? before : null;
  // Suspect the source of damaged WAL only if this node has the current marker. Otherwise that WAL may have come from
  // an earlier primary.
  const isStuck = own?.facts?.hasDamagedWal && tokensEqual(own.token, input.state.current);
  const lsn = earlier?.lsn ?? (isStuck ? own.replayLsn : null);
  if (lsn === null) return null;
  const { source } = input;
  const others = otherStandbys(input);
  const isShared = others.some((other) => other.replayLsn === lsn && other.facts?.hasDamagedWal);
  // Once two standbys have had the same damage, the suspicion stays. A standby that an operator re-clones gets past
  // the damage, but only because its data is then the source's.
  if (isShared || earlier?.cause === "shared-wal") return { cause: "shared-wal", source, lsn };
  return others.some((other) => isSound(input, other) && isPast(other, lsn)) ? null : { cause: "wal", source, lsn };
}

/**
 * Names the nodes whose facts could hold back a re-clone, but are missing or stale. For example, the source may have a recorded
 * difference, and a standby that has just restarted has not yet reported the damage that it found.
 */
export function nodesWithUnknownFacts(input: RecloneInput): string[] {
  const source = sourceMember(input);
  const own = recentGossip(input, input.selfId);
  // Without the current marker, no fact about this node bears on the source. A former primary need not wait for its first check.
  const isOwnUnknown = (node: Gossip) => isUnknown(node, tokensEqual(node.token, input.state.current));
  // An agent without a running server makes no checks.
  const isOtherUnknown = (node: Gossip) => isUnknown(node, node.role === "standby" && node.state !== "rejoining");
  return [
    ...(own === undefined || isOwnUnknown(own) ? [input.selfName] : []),
    ...(source === undefined || areKnown(recentGossip(input, source.id)?.facts) ? [] : [source.name]),
    ...otherStandbys(input).flatMap((other) => (isOtherUnknown(other) ? other.name : [])),
  ];
}

function isUnknown({ facts }: Gossip, areFactsDue: boolean): boolean {
  return facts === undefined ? areFactsDue : !areKnown(facts);
}

export function unknownFactsFinding(
  nodes: readonly string[],
  { source, selfName }: Pick<RecloneInput, "source" | "selfName">,
): Finding {
  const problem = `it keeps its data instead of cloning ${source}, because it has no current results of the checks on ${nodes.join(", ")}`;
  const fix = `Resolve what "pg_replica doctor" reports there. To start now, run "pg_replica reinit ${selfName}".`;
  return warning("reclone", selfName, problem, fix);
}

/**
 * Reports a suspicion. The fact `damagedSources` makes the other nodes suspect the source too. Only first-hand evidence
 * states it, because two nodes would otherwise keep confirming each other's suspicion.
 */
export function suspicionFinding(
  suspicion: Suspicion,
  { source, selfName }: Pick<RecloneInput, "source" | "selfName">,
): Finding {
  const keeps = (why: string, fix: string) =>
    warning("reclone", source, `it keeps its data instead of cloning ${source}, ${why}`, fix);
  const damaged = (why: string, fix: string) =>
    findingOf({ damagedSources: [source] }, { ...keeps(why, fix), level: "error" });
  const reinit = `save what you need from this node and run "pg_replica reinit ${selfName}"`;
  switch (suspicion.cause) {
    case "pages": {
      const fix = `This node's log names the pages. Run "pg_replica compare" and follow its report. When the pages are repaired, or to copy them as they are, ${reinit}.`;
      return damaged("which has pages with bad checksums", fix);
    }
    case "wal":
    case "shared-wal": {
      const fix = `Check the storage of ${source} and of this node, which may have the last good copy of the data. Then ${reinit}.`;
      return damaged("whose WAL arrives damaged", fix);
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
  return findingOf({ damagedSources: [source] }, { ...warning("reclone", source, problem, fix), level: "error" });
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
function otherStandbys(input: RecloneInput): Gossip[] {
  return input.state.members.flatMap(({ id, kind, name }) => {
    const isOther = kind === "data" && id !== input.selfId && name !== input.source;
    return (isOther && recentGossip(input, id)) || [];
  });
}

/** Accepts fairly old gossip, because a node's agent is replaced when its rejoin begins, and is silent meanwhile. */
function recentGossip({ state, gossip, now }: RecloneInput, id: NodeId): Gossip | undefined {
  const heard = gossip.get(id);
  return heard !== undefined && now - heard.receivedAtMs <= 2 * turnMs(state.leaseMs) ? heard.gossip : undefined;
}

/** Undefined if the source is a server of a standby cluster's upstream, which has no facts here. */
function sourceMember({ state, source, selfId }: RecloneInput): Member | undefined {
  return state.members.findLast(({ id, name }) => name === source && id !== selfId);
}

function isSound({ state }: RecloneInput, other: Gossip): boolean {
  const hasMarker = state.standby !== undefined || tokensEqual(other.token, state.current);
  const isFit = areKnown(other.facts) && !other.facts?.cannotBePromoted && !other.facts?.hasDamagedWal;
  return other.state === "streaming" && hasMarker && !other.wantsCopy && isFit;
}
