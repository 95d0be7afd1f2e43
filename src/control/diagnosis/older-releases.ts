/** Supplies the facts that older agents report only in their findings and messages. */

import type { Gossip } from "../peers/gossip.js";
import { withFact } from "../state/older-formats.js";
import { type Finding, factsOf } from "../values/findings.js";
import { mergeFacts, type NodeFacts } from "../values/node-facts.js";
import type { MemberView, NodeView } from "../view/node-view.js";

/** Gossip has no facts before 0.8.0, and does not say that they are stale before 0.10.0. */
export function completeGossip(gossip: Gossip): Gossip {
  const { readiness } = gossip;
  if (readiness === undefined) return withCommitsWait(gossip);
  const facts = completeFacts(gossip.facts, readiness.findings);
  return withCommitsWait(facts === gossip.facts ? gossip : { ...gossip, facts });
}

function completeFacts(sent: NodeFacts | undefined, findings: readonly Finding[]): NodeFacts {
  const facts = sent ?? factsOf(completeFindings(findings));
  const isSuspended = findings.some(({ check, subject }) => check === "feature" && subject === "the readiness checks");
  return isSuspended ? { ...facts, areStale: true } : facts;
}

/** For the reply to `check`, and a view's mismatches, before 0.10.0. */
export function completeFindings(findings: readonly Finding[]): Finding[] {
  return findings.map((finding) => ({ ...finding, facts: finding.facts ?? factsShownBy(finding) }));
}

/** The facts that a finding stands for before 0.10.0. Those releases also read our findings in this way. */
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

/** For a view before 0.10.0. */
export function completeView(view: NodeView): NodeView {
  return withCommitsWait({ ...view, members: view.members.map(completeMember), history: view.history.map(withFact) });
}

function completeMember(member: MemberView): MemberView {
  const { findings, mismatches, connectionFailure: failure } = member;
  return {
    // Absent before 0.7.0.
    ...(failure !== undefined && { credentialsDiffer: /certificate|secret|unknown ca/.test(failure) }),
    ...member,
    ...(findings && { facts: completeFacts(member.facts, findings) }),
    ...(mismatches && { mismatches: completeFindings(mismatches) }),
  };
}

/** Before 0.7.0, only the leader's words say so. */
function withCommitsWait<T extends Gossip | NodeView>(status: T): T {
  const isUnsaid = status.commitsWait === undefined && status.waitingFor?.startsWith("commits wait");
  return isUnsaid ? { ...status, commitsWait: true } : status;
}
