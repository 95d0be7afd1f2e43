/**
 * What a node's monitors have established, as far as decisions depend on it. A monitor states these facts, and `findingOf`
 * derives the finding that people see. Gossip has all of the facts, but only a few of the findings.
 */

import type { NodeId } from "../../raft/types.js";

/** Facts about the node itself. */
export const flagNames = [
  "cannotBePromoted",
  "cannotVote",
  "cannotServeReads",
  // From any primary. Decisions ask `failsToFollow`.
  "cannotReplicate",
  // A planned switchover to this node would be refused, even if it can be promoted.
  "refusesSwitchover",
  // The reason for `refusesSwitchover` is a replication slot that the node could not take over.
  "losesSlots",
  // Even a failover, which ends the transactions that endanger a copy, would lose that slot. Absent before 0.11.0.
  "lacksSlots",
  // Its WAL receiver or replay hangs. That is not `cannotReplicate`, which would refuse the restart that cures it.
  "isHung",
  // A test write hangs or fails, so it could not stop its WAL receiver for an election either.
  "cannotWrite",
  // Its storage, its commits or its replay are slow, so its promotion would take long.
  "isSlow",
  // It cannot replay the WAL that it has received, or the primary's copy of the WAL that it needs is damaged.
  "hasDamagedWal",
  // `pg_replica compare` has found that its data may be wrong.
  "differs",
  // A clone of this node would be incomplete, and would then count as intact.
  "lacksVolume",
  // After a crash of its server, an election would not wait for its last commits.
  "cannotHandOverWal",
  // Its agent has no background workers.
  "usesLogin",
  "hasLostAddress",
  // Its server runs with earlier settings, because it did not start with the cluster configuration.
  "hasFallenBack",
  // A pooler that this primary serves could not follow some successor.
  "wouldStrandPooler",
  // Its collations differ from the primary's. Only a view states this, because it needs the gossip of both.
  "sortsDifferently",
  // A request for fresh checks has failed, or the node could not run them at that moment.
  "isUnchecked",
  // A monitor is failing. The facts that are present still count against the node, but others may be missing.
  "areStale",
] as const;

/** Facts about other members. */
interface Lists {
  /** It cannot connect to their servers. */
  readonly closedPorts?: readonly NodeId[];
  readonly cannotReplicateFrom?: readonly NodeId[];
  /** Their agents are running, but it cannot dial them. */
  readonly undialed?: readonly string[];
  /** It has first-hand evidence that their storage is damaged. */
  readonly damagedSources?: readonly string[];
  /** It is the primary, and the WAL that they need is damaged on its disk. */
  readonly cannotSendTo?: readonly NodeId[];
}

const listNames = ["closedPorts", "cannotReplicateFrom", "undialed", "damagedSources", "cannotSendTo"] as const;

/** A fact that does not hold is absent. */
export type NodeFacts = { readonly [Name in (typeof flagNames)[number]]?: true } & Lists;

export function mergeFacts(stated: readonly NodeFacts[]): NodeFacts {
  const merged: Record<string, unknown> = {};
  for (const name of flagNames) if (stated.some((facts) => facts[name])) merged[name] = true;
  for (const name of listNames) {
    const members = new Set(stated.flatMap<NodeId | string>((facts) => facts[name] ?? []));
    if (members.size > 0) merged[name] = [...members];
  }
  return merged;
}

export function blamesOthers(facts: NodeFacts | undefined): boolean {
  return listNames.some((name) => facts?.[name] !== undefined);
}

/** The facts of a node whose checks are failing. Those about the node itself stand, and those about others are withdrawn. */
export function staleFacts(last: NodeFacts | undefined): NodeFacts {
  return { ...Object.fromEntries(flagNames.flatMap((name) => (last?.[name] ? [[name, true]] : []))), areStale: true };
}

/** True if the absence of a fact means that it does not hold. */
export function areKnown(facts: NodeFacts | undefined): boolean {
  return facts !== undefined && facts.areStale !== true;
}

export function findsPortClosed(facts: NodeFacts | undefined, member: NodeId): boolean {
  return facts?.closedPorts?.includes(member) === true;
}

export function failsToFollow(facts: NodeFacts | undefined, primary: NodeId): boolean {
  return facts?.cannotReplicate === true || facts?.cannotReplicateFrom?.includes(primary) === true;
}
