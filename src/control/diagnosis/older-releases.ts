/** Supplies the facts that an agent of 0.9.0 reports only in its findings and messages. */

import type { Gossip } from "../peers/gossip.js";
import { withFact } from "../state/older-formats.js";
import type { Finding } from "../values/findings.js";
import { mergeFacts, type NodeFacts } from "../values/node-facts.js";
import type { MemberView, NodeView } from "../view/node-view.js";

/** Gossip of 0.9.0 does not say that its facts are stale. */
export function completeGossip(gossip: Gossip): Gossip {
  return withStaleness(gossip, gossip.readiness?.findings);
}

function withStaleness<T extends Gossip | MemberView>(status: T, findings: readonly Finding[] = []): T {
  const isSuspended = findings.some(({ check, subject }) => check === "feature" && subject === "the readiness checks");
  return isSuspended ? { ...status, facts: { ...status.facts, areStale: true } } : status;
}

/** For the reply to `check`, and a view's mismatches. */
export function completeFindings(findings: readonly Finding[]): Finding[] {
  return findings.map((finding) => ({ ...finding, facts: finding.facts ?? factsShownBy(finding) }));
}

/** The facts that a finding stands for in 0.9.0. That release also reads our findings in this way. */
function factsShownBy({ check, level, subject, blocks, peer }: Finding): NodeFacts {
  const isError = level === "error";
  const blocksAlways = (operation: string) => peer === undefined && blocks.includes(operation);
  const flags = {
    cannotBePromoted: blocksAlways("promotion"),
    cannotVote: blocksAlways("voting"),
    cannotServeReads: blocksAlways("reads"),
    cannotReplicate: blocksAlways("replication"),
    refusesSwitchover: blocksAlways("switchover") || blocksAlways("slots"),
    losesSlots: blocksAlways("slots"),
    isHung: (check === "streaming" || check === "replay") && isError,
    cannotWrite: check === "storage",
    isSlow: check === "speed",
    hasDamagedWal: check === "replay" && blocks.includes("reads"),
    differs: check === "compare",
    lacksVolume: check === "volume" && isError,
    cannotHandOverWal: check === "crash",
    usesLogin: check === "workers",
    hasLostAddress: check === "address" && isError,
    hasFallenBack: check === "fallback",
    wouldStrandPooler: check === "pooler" && blocks.includes("switchover"),
    sortsDifferently: check === "collation",
    isUnchecked: check === "node",
  } satisfies Partial<Record<keyof NodeFacts, boolean>>;
  const blocksPeer = (operation: string) => (peer !== undefined && blocks.includes(operation) ? [peer] : []);
  const lists = {
    closedPorts: blocksPeer("connection"),
    cannotReplicateFrom: blocksPeer("replication"),
    undialed: check === "link" ? [subject] : [],
    damagedSources: check === "reclone" && isError ? [subject] : [],
  };
  return mergeFacts([Object.fromEntries(Object.entries(flags).filter(([, holds]) => holds)), lists]);
}

export function completeView(view: NodeView): NodeView {
  return { ...view, members: view.members.map(completeMember), history: view.history.map(withFact) };
}

function completeMember(member: MemberView): MemberView {
  const { findings, mismatches } = member;
  return { ...withStaleness(member, findings), ...(mismatches && { mismatches: completeFindings(mismatches) }) };
}
