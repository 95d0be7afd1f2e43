/**
 * Decides which standbys logical replication waits for in asynchronous mode (extension/wal/successors.c). Enough of them must
 * have a position that any election finds it. A standby that falls too far behind is left out, so that it cannot stop
 * replication for ever.
 */
import type { Millis, NodeId } from "../../raft/types.js";
import { compareHandicaps, type Handicap } from "../failover/handicap.js";
import type { KnownSwitch } from "../failover/lineage/switches.js";
import type { Gossip } from "../peers/gossip.js";
import type { ControlState } from "../state/control-state.js";
import type { Member } from "../state/member.js";
import { isElectable, majorityOf } from "../state/queries.js";
import { type Finding, warning } from "../values/findings.js";
import type { Lsn } from "../values/lsn.js";
import { compareLsn } from "../values/lsn.js";
import { tokensEqual } from "../values/token.js";

export interface Successors {
  readonly members: readonly NodeId[];
  /** How many of the members must have a change before a consumer receives it. */
  readonly forConsumers: number;
  /** How many of them must have a change before a subscription confirms it, or a slot's copies move past it. */
  readonly forPublishers: number;
  /** Tells which consumers may resume past a timeline switch. If absent, the server keeps its list. */
  readonly switches?: readonly KnownSwitch[];
}

/** What the server reports in return. */
export interface LogicalStreams {
  /** True if it has a logical slot or a running subscription. */
  readonly isUsed: boolean;
  /** The slots whose consumers asked for a position that a failover discarded. */
  readonly refused: ReadonlyArray<{ readonly slot: string; readonly requestedLsn: Lsn; readonly switchLsn: Lsn }>;
}

/** Measures a standby's lag as the time that it takes to reach a position of the primary. */
export interface Pursuit {
  readonly targetLsn: Lsn;
  readonly sinceMs: Millis;
  /** Stays set until a target is reached in time, so that a standby that is catching up does not keep stalling consumers. */
  readonly isLate: boolean;
}

export interface SuccessorInput {
  readonly state: ControlState;
  readonly selfId: NodeId;
  readonly voters: readonly NodeId[];
  readonly now: Millis;
  readonly flushLsn: Lsn;
  /** A member's latest gossip, or undefined if it is silent. */
  readonly reported: (id: NodeId) => Gossip | undefined;
  readonly isCascaded: (id: NodeId) => boolean;
  /** An election prefers a member with a smaller handicap, unless logical replication has relied on the other. */
  readonly handicapOf: (member: Member) => Handicap;
}

export const maxSuccessors = 32;

/**
 * How long consumers wait for a lagging standby. They receive nothing meanwhile. A consumer that then gets ahead of the
 * standbys is refused after a failover.
 */
export function consumerTimeoutMs(leaseMs: Millis): Millis {
  return Math.max(10_000, leaseMs);
}

/**
 * How long a subscription's confirmations wait for a lagging standby that is running. Waiting only makes the publisher
 * retain WAL, whereas confirming too early can lose rows unnoticed.
 */
export const publisherTimeoutMs = 300_000;

function isStandby(reported: Gossip | undefined): boolean {
  return reported?.role === "standby" && ["streaming", "catching up", "in recovery"].includes(reported.state);
}

function otherDataVoters({ state, selfId, voters }: SuccessorInput) {
  return state.members.filter(({ id, kind }) => kind === "data" && id !== selfId && voters.includes(id));
}

/** Returns a pursuit for each electable voter that has been a standby of this primary, and has not discarded its data since. */
export function pursue(input: SuccessorInput, before: ReadonlyMap<NodeId, Pursuit>): Map<NodeId, Pursuit> {
  const { state, now, flushLsn } = input;
  const pursuits = new Map<NodeId, Pursuit>();
  for (const { id } of otherDataVoters(input).filter(isElectable)) {
    const reported = input.reported(id);
    const pursuit =
      before.get(id) ?? (isStandby(reported) ? { targetLsn: flushLsn, sinceMs: now, isLate: false } : null);
    if (pursuit === null || reported?.state === "rejoining" || reported?.state === "cloning") continue;
    const isLate = now - pursuit.sinceMs > consumerTimeoutMs(state.leaseMs);
    const positions =
      reported && tokensEqual(reported.token, state.current) ? [reported.receiveLsn, reported.replayLsn] : [];
    if (positions.some((lsn) => lsn !== null && compareLsn(lsn, pursuit.targetLsn) >= 0))
      pursuits.set(id, { targetLsn: flushLsn, sinceMs: now, isLate });
    else pursuits.set(id, { ...pursuit, isLate: pursuit.isLate || isLate });
  }
  return pursuits;
}

/**
 * How many of the `electable` standbys must have a change so that every election without the primary finds it. For
 * example, with three data nodes `tooFew` needs the reports of both standbys, so one is enough.
 */
function electionQuorum(input: SuccessorInput, electable: number): number {
  const others = otherDataVoters(input);
  const witnesses = input.voters.length - others.length - 1;
  const electableReports = Math.max(1, majorityOf(input.voters.length) - witnesses - (others.length - electable));
  return Math.max(1, electable - electableReports + 1);
}

export function successorsOf(input: SuccessorInput, pursuits: ReadonlyMap<NodeId, Pursuit>): Successors {
  const keepingUp = [...pursuits]
    .filter(
      ([id, { isLate, sinceMs }]) =>
        !isLate || (isStandby(input.reported(id)) && input.now - sinceMs < publisherTimeoutMs),
    )
    .map(([id]) => id);
  const electable = otherDataVoters(input).filter(isElectable);
  const current = electable.filter(({ id }) => pursuits.get(id)?.isLate === false);
  const tolerated = current.map(input.handicapOf).sort(compareHandicaps)[0] ?? "other-collation";
  const candidates = electable.filter((member) => compareHandicaps(input.handicapOf(member), tolerated) <= 0);
  const members = keepingUp.filter((id) => candidates.some((member) => member.id === id)).slice(0, maxSuccessors);
  const quorum = electionQuorum(input, candidates.length);
  // Do not count cascaded standbys, unless there are no others. The primary learns their positions only every few
  // seconds, and their upstreams have all that they have.
  const required = (ids: readonly NodeId[]) =>
    Math.min(quorum, ids.filter((id) => !input.isCascaded(id)).length || ids.length);
  return {
    members,
    forConsumers: required(members.filter((id) => pursuits.get(id)?.isLate === false)),
    forPublishers: required(members),
  };
}

export function checkStreams(input: SuccessorInput, successors: Successors, streams: LogicalStreams): Finding[] {
  const findings = streams.refused.map(({ slot, requestedLsn, switchLsn }) =>
    warning(
      "streams",
      slot,
      `the consumer of replication slot "${slot}" is refused, because a failover discarded its position ${requestedLsn}`,
      `Resynchronize the consumer from a new slot, or keep its data and restart it at ${switchLsn}.`,
    ),
  );
  const standbys = otherDataVoters(input).filter(isElectable);
  const isUnprotected = successors.forConsumers === 0 && input.state.durability.inForce === null;
  if (!streams.isUsed || !isUnprotected || standbys.length === 0) return findings;
  const effect =
    successors.forPublishers === 0
      ? "a failover could lose changes that consumers have received or subscriptions have confirmed"
      : "a failover could lose changes that consumers have received, and subscriptions confirm late";
  const fix = `Restore replication to ${standbys.map(({ name }) => name).join(" or ")}.`;
  return [
    ...findings,
    warning("streams", "standbys", `no standby that can be promoted is keeping up, so ${effect}`, fix),
  ];
}
