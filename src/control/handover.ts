/** Whether a switchover may stop the primary: somebody it may go to has everything, by its own word, and replays. */

import type { Millis, NodeId } from "../raft/types.js";
import type { LeaderInput } from "./decisions.js";
import { hasSet } from "./durability.js";
import { compareLsn } from "./lsn.js";
import { byPreference, currentHolder, isElectable, memberById, nodeName } from "./membership.js";
import { isReserve } from "./sites/sync-set.js";
import { tokensEqual } from "./token.js";
import type { ControlState, Lsn, Member } from "./types.js";

export interface HandoverInput {
  readonly now: Millis;
  readonly state: ControlState;
  readonly gossip: LeaderInput["gossip"];
  /** A position behind the checkpoint that the primary has just written. */
  readonly lsn: Lsn;
}

/** Less than the leader gives a switchover in all: the primary says more precisely why it was given up. */
export function candidateLimitMs(leaseMs: Millis): Millis {
  return Math.max(leaseMs, 5000);
}

/** Null: the primary may stop. Else who is missing what. */
export function notReadyFor(input: HandoverInput): string | null {
  const target = input.state.handover?.target ?? null;
  const holder = currentHolder(input.state);
  const candidates =
    target === null
      ? input.state.members.filter((member) => member.id !== holder && isElectable(member))
      : [memberById(input.state, target)];
  const missing = candidates.map((member) => missingOf(input, member, target));
  if (missing.includes(null)) return null;
  return missing.length === 0 ? "there is no other node that may become primary" : missing.join("; ");
}

/**
 * Who follows the primary that stops now, if the standbys get all of its WAL; null: nobody. A guess, for what may be begun early and
 * undone: the choice is the leader's (`elect`).
 */
export function expectedSuccessor(input: Omit<HandoverInput, "lsn">): NodeId | null {
  const { members, handover, paused } = input.state;
  if (paused && handover === null) return null;
  const able = members.filter((member) => missingOf({ ...input, lsn: "0/0" }, member, null) === null);
  return (
    (able.find(({ id }) => id === handover?.target) ?? able.sort((a, b) => byPreference(input.state, a, b))[0])?.id ??
    null
  );
}

/** Replayed, not received: a node whose receiver, replay or agent stands still has not. */
function missingOf(input: HandoverInput, member: Member | undefined, target: NodeId | null): string | null {
  const { state, lsn } = input;
  if (member === undefined || !isElectable(member))
    return `${nodeName(state, target ?? 0)} may not become primary any more`;
  const { id, name } = member;
  if (hasSet(state.durability) && !state.durability.members.includes(id) && !isReserve(state, member)) {
    return `${name} is not in the durability set, so that it may lack acknowledged commits`;
  }
  const heard = input.gossip.get(id);
  if (heard === undefined || input.now - heard.receivedAtMs > state.leaseMs) return `${name} is not heard of`;
  const { role, token, replayLsn } = heard.gossip;
  if (role !== "standby" || !tokensEqual(token, state.current)) return `${name} does not follow this primary`;
  if (replayLsn !== null && compareLsn(replayLsn, lsn) >= 0) return null;
  return `${name} has replayed up to ${replayLsn ?? "an unknown position"} and not up to ${lsn}: its receiver or its replay lags or stands still`;
}
