/**
 * Whether a standby is known to be within the lag limit. Agents keep the primary's commits only in memory, so after a power failure
 * nobody may know how much a standby lacks. Each agent gossips what it has heard during an election, so that one of them is enough.
 * Enforces invariant lag-limit-holds.
 */
import type { NodeId } from "../../raft/types.js";
import { ageOfMissing } from "../peers/commit-history.js";
import type { Gossip, Sighting } from "../peers/gossip.js";
import type { ControlState } from "../state/control-state.js";
import type { Promotion } from "../state/promotion.js";
import { majorityOf, memberById, nodeName, promotionOf } from "../state/queries.js";
import { compareLsn, type Lsn } from "../values/lsn.js";
import { compareTokens, type Token, tokensEqual } from "../values/token.js";
import type { LeaderInput } from "./decisions.js";
import { type EndInput, isHeardUntilOutage, judgeLag, type LagLimits } from "./lag.js";

interface Place {
  readonly token: Token | null;
  readonly lsn: Lsn;
}

/** The last primary that has opened. A later one can have acknowledged commits only for an instant. */
function lastOpened({ promotions }: ControlState): Promotion | undefined {
  return promotions.findLast(({ hasOpened }) => hasOpened === true);
}

function ownSighting(input: EndInput): Sighting | undefined {
  const tenure = lastOpened(input.state);
  const heard = tenure && input.gossip.get(tenure.holder);
  if (tenure === undefined || heard === undefined) return undefined;
  const { token, forkLsn } = tenure;
  const { commits, gossip, receivedAtMs } = heard;
  if (commits !== undefined && tokensEqual(commits.token, token)) {
    const { marks, workedMs, heardMs } = commits;
    return { token, marks, workedMs, isUntilOutage: isHeardUntilOutage(input, heard, heardMs) };
  }
  // A primary that was lost before it reported any commit was last heard of as it was about to open.
  if (gossip.role !== "promoting" || !tokensEqual(gossip.lease?.token ?? null, token) || forkLsn === null)
    return undefined;
  const marks = [{ lsn: forkLsn, afterMs: receivedAtMs, byMs: receivedAtMs }];
  return { token, marks, workedMs: receivedAtMs, isUntilOutage: isHeardUntilOutage(input, heard, receivedAtMs) };
}

/** This node's sighting, while an election needs it. */
export function sightingGossip(input: EndInput): Pick<Gossip, "sighting"> {
  const { phase, durability } = input.state;
  const sighting = phase.kind === "recruit" && durability.inForce === null ? ownSighting(input) : undefined;
  return sighting === undefined ? {} : { sighting };
}

/**
 * Returns null if a node at `place` is known to be within the limit. Otherwise the text follows that node's name.
 * @param hasAllOf whether that node is known to have all commits that another has
 */
export function whyLagIsUnproven(input: LeaderInput, place: Place, hasAllOf: (node: NodeId) => boolean): string | null {
  const { state, maximumLagOnFailover, maximumLagTimeMs = -1 } = input;
  const tenure = lastOpened(state);
  if (tenure === undefined || (maximumLagOnFailover < 0 && maximumLagTimeMs < 0)) return null;
  // An operator who has removed the primary, with `remove` or `force-quorum`, has given up its commits.
  if (memberById(state, tenure.holder) === undefined) return null;

  const sightings = sightingsOf(input, tenure);
  const lsn = reachedOn(state, tenure, place);
  const verdicts = [...sightings.values()].map((history) => judgeLag(input, { lsn: endOf(history), history }, lsn));
  const excess = verdicts.find(({ tooFar }) => tooFar);
  if (excess !== undefined) return excess.text;
  // That primary has returned. This matters if a successor was granted the lease but never opened.
  if (hasAllOf(tenure.holder)) return null;
  const complete = completeAmong(input, tenure, sightings);
  if (complete.some((sighting) => boundsAge(input, tenure, sighting, lsn))) return null;
  const primary = `${nodeName(state, tenure.holder)}, the last primary`;
  return complete.length === 0
    ? `may be far behind, because no node remembers the last commits; waiting for ${primary}`
    : `may lack older commits than pg_replica.maximum_lag_time_on_failover (${maximumLagTimeMs / 1000} s) allows; waiting for ${primary}`;
}

function sightingsOf(input: LeaderInput, { token }: Promotion): Map<NodeId, Sighting> {
  const sightings = new Map<NodeId, Sighting>();
  for (const { id } of input.state.members) {
    const sighting = id === input.selfId ? ownSighting(input) : input.gossip.get(id)?.gossip.sighting;
    if (sighting !== undefined && tokensEqual(sighting.token, token)) sightings.set(id, sighting);
  }
  return sightings;
}

function endOf({ marks }: Sighting): Lsn {
  return marks.at(-1)?.lsn ?? "0/0";
}

/**
 * The sightings that reach to the end of the primary's work. One that ends long before the outage may be from a node that was
 * cut off. But a primary needs a majority, so if every majority has a voter with a sighting, the furthest of them is complete.
 * That is the case when a failover has been paused.
 */
function completeAmong({ raft }: LeaderInput, { holder }: Promotion, sightings: Map<NodeId, Sighting>): Sighting[] {
  const all = [...sightings.values()];
  const mayHaveGoneOn = (voters: readonly NodeId[]) =>
    voters.length === 0 ||
    voters.filter((id) => id === holder || !sightings.has(id)).length >= majorityOf(voters.length);
  const isCovered = !(mayHaveGoneOn(raft.voters) && mayHaveGoneOn(raft.votersOutgoing));
  const isFurthest = (one: Sighting) => all.every((other) => compareLsn(endOf(one), endOf(other)) >= 0);
  return all.filter((one) => one.isUntilOutage || (isCovered && isFurthest(one)));
}

/** Whether all commits past `lsn` are known to be recent enough. Those that the primary has inherited have no known age. */
function boundsAge({ maximumLagTimeMs = -1 }: LagLimits, tenure: Promotion, sighting: Sighting, lsn: Lsn): boolean {
  if (maximumLagTimeMs < 0) return true;
  return compareLsn(lsn, tenure.forkLsn ?? lsn) >= 0 && ageOfMissing(sighting, lsn).mostMs <= maximumLagTimeMs;
}

/** How much of the WAL of `tenure` a node has. A marker of any other promotion means that it has left that WAL, or not entered it. */
function reachedOn(state: ControlState, tenure: Promotion, { token, lsn }: Place): Lsn {
  if (tokensEqual(token, tenure.token)) return lsn;
  const upTo = (forkLsn: Lsn | null) => (forkLsn !== null && compareLsn(forkLsn, lsn) < 0 ? forkLsn : lsn);
  const later = token !== null && compareTokens(token, tenure.token) > 0 ? promotionOf(state, token) : undefined;
  if (later === undefined) return upTo(tenure.forkLsn);
  return reachedOn(state, tenure, { token: later.parent, lsn: upTo(later.forkLsn) });
}
