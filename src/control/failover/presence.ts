/** Which members can take part in a failover, and whether they are running. */

import type { Millis, NodeId } from "../../raft/types.js";
import { hasSet } from "../durability/rules.js";
import type { Member } from "../state/member.js";
import { tokensEqual } from "../values/token.js";
import type { LeaderInput } from "./decisions.js";

/** The voters that hold data; a learner's data is not trusted yet, a witness has none. */
export function dataVoters(input: LeaderInput): readonly Member[] {
  const { voters, votersOutgoing } = input.raft;
  return input.state.members.filter(
    ({ id, kind }) => kind === "data" && (voters.includes(id) || votersOutgoing.includes(id)),
  );
}

/** Returns the nodes that an election counts: the synchronous set if there is one, and otherwise the data voters. */
export function electors(input: LeaderInput): readonly Member[] {
  const { durability, members } = input.state;
  if (!hasSet(durability)) return dataVoters(input);
  return members.filter(({ id, kind }) => kind === "data" && durability.members.includes(id));
}

export function isActive(input: LeaderInput, id: NodeId): boolean {
  return id === input.selfId || input.raft.progress.some((peer) => peer.id === id && peer.recentActive);
}

export function heardWithin(input: Pick<LeaderInput, "gossip" | "now">, id: NodeId | null, limitMs: Millis): boolean {
  const heard = id === null ? undefined : input.gossip.get(id);
  return heard !== undefined && input.now - heard.receivedAtMs <= limitMs;
}

/** Whether the node has answered the current election with a position, and so has a running server. */
export function hasReportedPosition({ reports }: Pick<LeaderInput, "reports">, id: NodeId): boolean {
  return reports.get(id)?.kind === "position";
}

/**
 * Whether the node reports that its server is being rewound or re-cloned. Its agent votes meanwhile, possibly for hours.
 */
export function isRejoining({ gossip }: Pick<LeaderInput, "gossip">, id: NodeId): boolean {
  return gossip.get(id)?.gossip.state === "rejoining";
}

/** Whether the node can be neither followed nor promoted, because it is being re-cloned or its server has crashed. */
export function onlyVotes(input: Pick<LeaderInput, "gossip">, id: NodeId): boolean {
  return isRejoining(input, id) || input.gossip.get(id)?.gossip.state === "stopped";
}

/** Whether the last primary has announced the exit of its server. */
export function hasPrimaryExited({ state: { lastGranted }, gossip }: Pick<LeaderInput, "state" | "gossip">): boolean {
  const reported = lastGranted && gossip.get(lastGranted.holder)?.gossip;
  return reported?.role === "stopped" && tokensEqual(reported.endOf ?? null, lastGranted?.token ?? null);
}

/**
 * Whether the last election did not wait for this standby, and the standby has yet to follow the winner. PostgreSQL starts no
 * WAL receiver until it has replayed all local WAL, so the standby can confirm no commit meanwhile.
 */
export function isStillReplaying({ state, gossip }: Pick<LeaderInput, "state" | "gossip">, id: NodeId): boolean {
  const heard = gossip.get(id);
  if (heard?.walBound === undefined || !tokensEqual(heard.walBound.election, state.current)) return false;
  const { role, token, state: serverState } = heard.gossip;
  return role === "standby" && serverState !== "streaming" && !tokensEqual(token, state.current);
}
