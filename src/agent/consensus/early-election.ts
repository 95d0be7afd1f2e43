/**
 * An operation that restarts all agents together leaves no Raft leader, and clients would wait for an election timeout.
 * A pre-vote disturbs no live leader.
 */

import { activeOperation } from "../../control/operations/progress.js";
import { definitionOf } from "../../control/state/operations/kinds.js";
import type { NodeContext } from "../context.js";
import type { RaftDriver } from "./raft-driver.js";

interface Node extends Pick<NodeContext, "state"> {
  readonly driver: Pick<RaftDriver, "status" | "campaign">;
  readonly readBarrier: { readonly caughtUp: boolean };
}

/** Call the result at the start, and when a peer connects. */
export function earlyElection(node: Node): () => void {
  // A later term means that an election is under way.
  let firstTerm: number | undefined;
  return () => {
    const operation = activeOperation(node.state());
    if (node.readBarrier.caughtUp || operation === undefined || !definitionOf(operation.plan).stagesData) return;
    const { leader, role, term } = node.driver.status();
    firstTerm ??= term;
    if (leader === 0 && role !== "candidate" && term === firstTerm) node.driver.campaign();
  };
}
