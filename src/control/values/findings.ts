/** Results of the readiness checks. They are shown to unauthenticated readers and must never contain a secret. */

import type { NodeId } from "../../raft/types.js";
import { describeError } from "../errors.js";
import { blamesOthers, flagNames, mergeFacts, type NodeFacts } from "./node-facts.js";

/** src/cli/inspect/checks.ts describes each. */
export type CheckName =
  | "address"
  | "archive"
  | "archiver"
  | "backup"
  | "clients"
  | "clock"
  | "collation"
  | "compare"
  | "config"
  | "configuration"
  | "copies"
  | "copy"
  | "crash"
  | "credentials"
  | "database"
  | "debian"
  | "drift"
  | "failover"
  | "fallback"
  | "feature"
  | "generation"
  | "hba"
  | "hooks"
  | "ident"
  | "indexes"
  | "lag"
  | "lapses"
  | "latency"
  | "link"
  | "login"
  | "loss"
  | "memory"
  | "node"
  | "operation"
  | "pooler"
  | "pools"
  | "priority"
  | "reclone"
  | "recovery"
  | "repair"
  | "replay"
  | "resources"
  | "restart"
  | "settings"
  | "shutdown"
  | "slots"
  | "slotsync"
  | "space"
  | "speed"
  | "storage"
  | "streaming"
  | "streams"
  | "subscriptions"
  | "topology"
  | "unresponsive"
  | "update"
  | "upstream"
  | "volume"
  | "waiting"
  | "wal"
  | "workers";

export interface Finding {
  /** A newer node may send values beyond `CheckName`. */
  readonly check: string;
  /** "unknown" means that the check could not run, which is not a failure. */
  readonly level: "error" | "warning" | "unknown";
  /** The setting, file or node concerned. */
  readonly subject: string;
  /** The operations that would fail. A newer node may send values beyond `Operation`. */
  readonly blocks: readonly string[];
  /** If present, the operations fail only while this member is the primary. */
  readonly peer?: NodeId;
  readonly problem: string;
  readonly fix: string;
  /** Present if `problem` or `fix` can repeat part of an access rule. HTTP clients get this text instead of both. */
  readonly publicProblem?: string;
  /** Set if a reload rejects the line or file, whether or not that would prevent a start. Other nodes ignore it. */
  readonly isRejectedByReload?: true;
  /** What the monitor has established, from `findingOf`. Gossip and views have these facts beside the findings instead. */
  readonly facts?: NodeFacts;
}

export interface PlacedFinding extends Finding {
  /** The node that reports it, or null for the cluster as a whole. */
  readonly node: string | null;
}

/**
 * "connection" means that the peer's port cannot be reached at all, so clients may not reach it either. "writes" means that
 * an address which clients were given may not accept writes, and "restore" that no backup is known to reach the present.
 */
export type Operation =
  | "restart"
  | "promotion"
  | "replication"
  | "rejoin"
  | "switchover"
  | "slots"
  | "reads"
  | "writes"
  | "restore"
  | "connection"
  | "voting";

export interface Readiness {
  /** Only a selection. */
  readonly findings: readonly Finding[];
  /** Changes when the node reloads a changed pg_hba.conf, which prompts its peers to check their logins again. */
  readonly hbaRevision: number;
}

/** The operations that each fact rules out. Only `findingOf` may put them into a finding. */
function operationsBlockedBy(facts: NodeFacts): Operation[] {
  const isBlocked = {
    voting: facts.cannotVote,
    promotion: facts.cannotBePromoted,
    replication: facts.cannotReplicate ?? facts.cannotReplicateFrom,
    reads: facts.cannotServeReads,
    connection: facts.closedPorts,
    switchover: facts.refusesSwitchover && !facts.losesSlots,
    slots: facts.losesSlots,
  } satisfies Partial<Record<Operation, unknown>>;
  return Object.entries(isBlocked).flatMap(([operation, holds]) => (holds ? (operation as Operation) : []));
}

/**
 * Derives a finding from the facts that a monitor has established. Decisions read only `facts`.
 * @param shown how people see them, with any operations that fail for a reason that is not a fact, such as "restart"
 */
export function findingOf(facts: NodeFacts, shown: Omit<Finding, "blocks"> & Partial<Finding>): Finding {
  const blocks = [...new Set([...(shown.blocks ?? []), ...operationsBlockedBy(facts)])];
  const peer = facts.cannotReplicateFrom?.[0];
  return { ...shown, blocks, ...(peer !== undefined && { peer }), facts };
}

/** Collects the facts from which these findings were derived. */
export function factsOf(findings: readonly Finding[]): NodeFacts {
  return mergeFacts(findings.flatMap(({ facts }) => facts ?? []));
}

/** Returns one finding for each flag that holds, and then those about other members. Together they explain all facts. */
export function evidenceIn(findings: readonly Finding[]): Finding[] {
  return [
    ...flagNames.flatMap((name) => findings.find(({ facts }) => facts?.[name]) ?? []),
    ...findings.filter(({ facts }) => blamesOthers(facts)),
  ];
}

export function restartBlocker(check: CheckName, subject: string, problem: string, fix: string): Finding {
  return { check, level: "error", subject, blocks: ["restart"], problem, fix };
}

/** A `restartBlocker` in a file that the server also reads at each reload. */
export function reloadBlocker(check: CheckName, subject: string, problem: string, fix: string): Finding {
  return { ...restartBlocker(check, subject, problem, fix), isRejectedByReload: true };
}

export function warning(check: CheckName, subject: string, problem: string, fix: string): Finding {
  return { check, level: "warning", subject, blocks: [], problem, fix };
}

export function skipped(check: CheckName, cause: unknown, fix = "Try again later."): Finding {
  const problem = `not checked: ${describeError(cause)}`;
  return { check, level: "unknown", subject: check, blocks: [], problem, fix };
}

/** Takes the place of all findings of a node whose checks could not run. */
export function unchecked(cause: unknown, fix?: string): Finding {
  return findingOf({ isUnchecked: true }, skipped("node", cause, fix));
}

export function isProblem({ level }: Pick<Finding, "level">): boolean {
  return level !== "unknown";
}

/** Returns a finding that prevents the operation, given that `primary` is the primary. */
export function blockerOf(
  findings: readonly Finding[] | undefined,
  operation: Operation,
  primary?: NodeId,
): Finding | undefined {
  return findings?.find(({ blocks, peer }) => blocks.includes(operation) && (peer === undefined || peer === primary));
}

/** Returns the finding that explains the fact `differs` to people. */
export function differenceOf(findings: readonly Finding[] | undefined): Finding | undefined {
  return findings?.find(({ check }) => check === "compare");
}

const severities = { error: 0, warning: 1, unknown: 2 };

export function bySeverity(a: Pick<Finding, "level">, b: Pick<Finding, "level">): number {
  return severities[a.level] - severities[b.level];
}

/** Completes a sentence that begins with the node's name. */
export function describeFinding({ check, blocks, problem }: Finding): string {
  if (check === "pooler") return `reports that ${problem}`;
  if (check === "compare") return `should not be the primary: ${problem}`;
  if (blocks.includes("voting")) return `cannot take part in a failover: ${problem}`;
  if (blocks.includes("promotion")) return `cannot be promoted: ${problem}`;
  if (blocks.includes("restart")) return `would fail to restart: ${problem}`;
  if (blocks.includes("replication")) return `would fail to replicate: ${problem}`;
  if (blocks.includes("switchover")) return `would lock clients out as the primary: ${problem}`;
  return blocks.includes("rejoin") ? `would fail to rejoin: ${problem}` : `needs attention: ${problem}`;
}

/** Like `describeFinding`, for a node whose facts say that it cannot be promoted. */
export function describeUnpromotable(findings: readonly Finding[] | undefined): string {
  const blocker = blockerOf(findings, "promotion");
  return blocker === undefined ? "cannot be promoted" : describeFinding(blocker);
}
