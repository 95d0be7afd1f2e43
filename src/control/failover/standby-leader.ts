/**
 * Chooses the standby leader, the node that follows the upstream. It acknowledges nothing to anyone, so two leaders at once
 * are harmless and the role needs no lease.
 */
import type { Millis, NodeId } from "../../raft/types.js";
import type { Gossip } from "../peers/gossip.js";
import { comparePoints, type WalPoint } from "../standby-cluster/history.js";
import type { Member } from "../state/member.js";
import { byPreference, isElectable, memberById, whyNotElectable } from "../state/queries.js";
import type { Lsn } from "../values/lsn.js";
import { compareLsn, lsnDifference } from "../values/lsn.js";
import type { LeaderAction, LeaderInput } from "./decisions.js";

type Input = Pick<LeaderInput, "state" | "gossip" | "now">;

/** How long a leader keeps its role after a rewind or re-clone, so that its server can start. */
const afterRejoinMs = 30_000;
/** How long a new leader has to compare its WAL with the upstream's and connect. */
const connectMs = 10_000;
const walSlackBytes = 16 * 1024 * 1024;

function recentGossip({ state, gossip, now }: Input, id: NodeId | null | undefined): Gossip | undefined {
  const heard = gossip.get(id ?? 0);
  return heard !== undefined && now - heard.receivedAtMs <= state.leaseMs ? heard.gossip : undefined;
}

/** The end of the WAL that a running standby has, or null for any other node. */
export function walEndOf(input: Input, id: NodeId): WalPoint | null {
  const { role, state, timeline = null, replayLsn = null, receiveLsn = null } = recentGossip(input, id) ?? {};
  if (role !== "standby" || state === "stopping" || state === "rejoining") return null;
  if (timeline === null || replayLsn === null) return null;
  return { timeline, lsn: receiveLsn !== null && compareLsn(receiveLsn, replayLsn) > 0 ? receiveLsn : replayLsn };
}

/** The running electable nodes, most WAL first. Among equals the present leader comes first. */
function rankCandidates(input: Input): Array<{ readonly member: Member; readonly end: WalPoint }> {
  const { state } = input;
  const leads = ({ id }: Member) => Number(id === state.standby?.leader);
  const found = state.members.flatMap((member) => {
    const end = isElectable(member) ? walEndOf(input, member.id) : null;
    return end === null ? [] : [{ member, end }];
  });
  return found.sort(
    (a, b) =>
      comparePoints(b.end, a.end) || leads(b.member) - leads(a.member) || byPreference(state, a.member, b.member),
  );
}

export function mostAdvanced(input: Input, except: NodeId | null = null): Member | undefined {
  return rankCandidates(input).find(({ member }) => member.id !== except)?.member;
}

/**
 * The node to promote if the operator names none. A higher timeline need not be newer: it may be this cluster's own,
 * which a forced demotion discarded, and may even have the upstream's number. So `conflict` lists the positions if they are
 * on different timelines or a node has diverged from the leader.
 *
 * @param handedOverOn the timeline on which the upstream has handed over, if it has
 */
export function defaultCandidate(
  input: Input,
  handedOverOn: number | null,
): { readonly best: Member | undefined; readonly conflict: string | null } {
  const all = rankCandidates(input);
  const matching = all.filter(({ end }) => end.timeline === handedOverOn);
  const ranked = matching.length > 0 ? matching : all;
  const agreeing = ranked.filter(({ member }) => recentGossip(input, member.id)?.diverged !== true);
  const first = agreeing[0] ?? ranked[0];
  const hasOneHistory =
    agreeing.length === ranked.length && ranked.every(({ end }) => end.timeline === first?.end.timeline);
  const leader = ranked.find(({ member }) => member.id === input.state.standby?.leader);
  // Prefer the leader to a node that streams from it, which can only appear to be ahead.
  const isStreaming = recentGossip(input, first?.member.id)?.state === "streaming";
  const positions = ranked.map(({ member, end }) => `${member.name} is at ${end.lsn} on timeline ${end.timeline}`);
  return {
    best: ((isStreaming && leader) || first)?.member,
    conflict: hasOneHistory ? null : positions.join(", "),
  };
}

/** Returns why the standby leader must be replaced, or null. */
function whyReplaced(input: LeaderInput): string | null {
  const { state, now, phaseSinceMs, gossip } = input;
  const leader = memberById(state, state.standby?.leader ?? 0);
  if (leader === undefined) return "the cluster has none";
  if (state.paused) return null;
  const { id, name } = leader;
  const unelectable = whyNotElectable(leader);
  if (unelectable !== null) return `${name} ${unelectable}`;
  const reported = recentGossip(input, id);
  // Keep a leader that is being rewound. The other nodes wait for it, so that they are never all rewound at once.
  const rejoinedAgoMs: Millis = now - (gossip.get(id)?.rejoiningAtMs ?? Number.NEGATIVE_INFINITY);
  if (reported === undefined) return now - phaseSinceMs > state.leaseMs ? `${name} is unreachable` : null;
  if (rejoinedAgoMs <= afterRejoinMs || reported.state === "starting") return null;
  const end = walEndOf(input, id);
  if (end === null) return `the server of ${name} is not running`;
  // Replace a leader that is stuck on an older timeline, because it cannot be rewound while the upstream has no
  // primary.
  const newest = walEndOf(input, mostAdvanced(input)?.id ?? id)?.timeline ?? 0;
  const isStuck = reported.state !== "streaming" && now - phaseSinceMs > connectMs;
  return isStuck && newest > end.timeline ? `${name} is on an older timeline` : null;
}

/**
 * The most advanced node whose server rejects connections until it gets more WAL, which only a leader can fetch. Returns
 * undefined if the present leader is such a node.
 */
function awaitingWal(input: Input): Member | undefined {
  const found = input.state.members.filter(isElectable).flatMap((member) => {
    const { state, timeline = null, replayLsn: lsn = null } = recentGossip(input, member.id) ?? {};
    return state !== "unreachable" || timeline === null || lsn === null ? [] : [{ member, end: { timeline, lsn } }];
  });
  if (found.some(({ member }) => member.id === input.state.standby?.leader)) return undefined;
  return found.sort((a, b) => comparePoints(b.end, a.end))[0]?.member;
}

export function electStandbyLeader(input: LeaderInput): LeaderAction | null {
  const { standby, current } = input.state;
  const why = standby === undefined ? null : whyReplaced(input);
  const best = why === null ? undefined : (mostAdvanced(input, standby?.leader) ?? awaitingWal(input));
  if (best === undefined || current === null) return null;
  const text = `Node ${best.name} is the standby leader because ${why}.`;
  return { type: "propose", command: { type: "standbyLeader", from: current, node: best.id, text } };
}

/** Describes why the cluster has no working standby leader, or returns an empty string. */
export function whyNoStandbyLeader(input: LeaderInput): string {
  const why = whyReplaced(input);
  return why === null ? "" : `no node can become the standby leader, although ${why}`;
}

/** True for the standby leader, and for a node that streams from it and is within a segment of it. */
export function keepsUpWithLeader(input: Input, id: NodeId): boolean {
  const leader = input.state.standby?.leader ?? 0;
  const [own, lead] = [walEndOf(input, id), walEndOf(input, leader)];
  if (own === null || lead === null) return false;
  const isStreaming = recentGossip(input, id)?.state === "streaming";
  return id === leader || (isStreaming && lsnDifference(lead.lsn, own.lsn) <= walSlackBytes);
}

/** The position from which lag is measured. Null unless the leader is in contact with a server of the upstream. */
export function upstreamPosition(input: Input): Lsn | null {
  const leader = input.state.standby?.leader ?? 0;
  const own = walEndOf(input, leader)?.lsn;
  const { upstreamLsn, upstreamLost } = recentGossip(input, leader) ?? {};
  if (upstreamLsn === undefined || upstreamLost) return null;
  return own === undefined || compareLsn(upstreamLsn, own) > 0 ? upstreamLsn : own;
}
