/** Supplies the facts that older agents report only in their findings and messages. */

import type { Gossip } from "../peers/gossip.js";
import { withFact } from "../state/history-texts.js";
import { factsOf } from "../values/node-facts.js";
import type { MemberView, NodeView } from "../view/node-view.js";

/** For gossip before 0.8.0. */
export function completeGossip(gossip: Gossip): Gossip {
  const { facts, readiness } = gossip;
  return withCommitsWait(facts === undefined && readiness ? { ...gossip, facts: factsOf(readiness.findings) } : gossip);
}

/** For a view before 0.8.0. */
export function completeView(view: NodeView): NodeView {
  return withCommitsWait({ ...view, members: view.members.map(completeMember), history: view.history.map(withFact) });
}

function completeMember(member: MemberView): MemberView {
  const { findings, connectionFailure: failure } = member;
  return {
    ...(findings && { facts: factsOf(findings) }),
    // Absent before 0.7.0.
    ...(failure !== undefined && { credentialsDiffer: /certificate|secret|unknown ca/.test(failure) }),
    ...member,
  };
}

/** Before 0.7.0, only the leader's words say so. */
function withCommitsWait<T extends Gossip | NodeView>(status: T): T {
  const isUnsaid = status.commitsWait === undefined && status.waitingFor?.startsWith("commits wait");
  return isUnsaid ? { ...status, commitsWait: true } : status;
}
