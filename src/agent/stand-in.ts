/** Answers the question for which `prepare` runs a vote-only agent before a start. `BlockedAgent` answers that of a hold. */

import { healthyPrimary, leadingMember } from "../control/view/progress.js";
import { type Hearing, judgeFailedStart, type Question, type Verdict } from "../lifecycle/verdict.js";
import type { NodeId } from "../raft/types.js";
import type { Components } from "./components.js";
import { stayBetweenStarts } from "./exit-rule.js";

/** @param onBusy called repeatedly while the agent should not be stopped for another attempt */
export async function answerStart(
  node: Components,
  question: Extract<Question, { duty: "start" }>,
  { randomUuid, onBusy }: { readonly randomUuid: () => string; readonly onBusy: () => void },
): Promise<Verdict> {
  if ("shutdownLsn" in question) {
    const { shutdownLsn } = question;
    return (await node.inPlace.claim(shutdownLsn, randomUuid()))
      ? { kind: "primary", shutdownLsn }
      : { kind: "standby" };
  }
  return stayBetweenStarts(node, () => judgeFailedStart(question, hearingOf(node)), onBusy);
}

function hearingOf(node: Components): Hearing {
  const { selfId, driver, gossipTable, transport } = node;
  const view = node.report.view();
  const stateOf = (id: NodeId) =>
    gossipTable.isAlive(id) ? "heard" : transport.failure(id) === null ? "silent" : "unreachable";
  const others = driver.status().config.voters.filter((id) => id !== selfId);
  return {
    hold: node.startBlocker.reason,
    isRejoinOrdered: node.serverStatus.rejoining,
    isRecloneAsked: node.reconciler.isRecloneAsked,
    isMissed: node.isMissed(0),
    hasPrimary: Boolean(healthyPrimary(view)),
    hasLeader: leadingMember(view) !== undefined,
    isInformed: node.readBarrier.caughtUp || !gossipTable.isNew,
    peers: new Map(others.map((id) => [id, stateOf(id)])),
  };
}
