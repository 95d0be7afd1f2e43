/** What the cluster is waiting for, according to the Raft leader and to the primary. */

import type { Millis, NodeId } from "../../raft/types.js";
import { describeSet } from "../durability/rules.js";
import { noPrimaryYet } from "../failover/waits.js";
import type { HeardGossip } from "../peers/heard.js";
import type { ControlState } from "../state/control-state.js";
import { currentHolder } from "../state/queries.js";
import type { NodeView } from "../view/node-view.js";

/** A shorter wait is only a disturbance. With a poll of the server and a round of gossip, every node knows within 5 s. */
const stallMs: Millis = 3000;

/** @param oldestCommitWaitMs how long the oldest commit on this server has been waiting for standbys */
export function areCommitsStalled(oldestCommitWaitMs: Millis = 0): boolean {
  return oldestCommitWaitMs >= stallMs;
}

/**
 * The leader knows which standbys do not stream, so its words come first. But a standby that is connected and confirms nothing
 * looks sound to the leader for half a minute. The primary sees at once that its commits wait.
 */
export function waitView(
  state: ControlState,
  gossip: HeardGossip,
  leader: NodeId,
  now: Millis,
): Pick<NodeView, "waitingFor" | "commitsWait"> {
  const { waitingFor, commitsWait } = gossip.get(leader)?.gossip ?? {};
  const stall = commitsWait ? null : describeStall(state, gossip, now);
  if (stall !== null) return { waitingFor: stall, commitsWait: true };
  return { waitingFor: waitingFor || null, ...(commitsWait !== undefined && { commitsWait }) };
}

function describeStall(state: ControlState, gossip: HeardGossip, now: Millis): string | null {
  const heard = gossip.get(currentHolder(state) ?? 0);
  if (heard === undefined || now - heard.receivedAtMs > state.leaseMs) return null;
  const { role, lease, commitsStalled } = heard.gossip;
  const set = state.durability.target ?? state.durability;
  if (!commitsStalled || role !== "primary" || lease === null || set.acks === 0) return null;
  return `commits wait for ${describeSet(state, set)}; one has been unconfirmed for more than ${stallMs / 1000} s`;
}

/** Returns null unless a failover has taken no step for longer than its own waits last. It may then never end without an operator. */
export function whyFailoverIsBlocked(view: NodeView, wallMs: Millis): string | null {
  const { phase, quorum, planned, promotionAdvances, history, leaseMs, waitingFor } = view;
  if (phase === "steady" || phase === "empty" || !quorum || planned !== undefined || promotionAdvances) return null;
  const step = history.findLast(({ kind }) => ["begin", "amendRecruit", "promote", "grant", "marked"].includes(kind));
  if (step === undefined || wallMs - step.atMs < Math.max(2 * leaseMs, 5000)) return null;
  return waitingFor?.replace(noPrimaryYet, "") ?? "no node has become the primary";
}
