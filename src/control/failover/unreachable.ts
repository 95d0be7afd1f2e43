/**
 * A primary whose machine has a new address keeps its lease, because its agent still dials the others. The primary collects
 * the evidence that nobody can connect to it, and the Raft leader then replaces it if that loses no commit.
 *
 * Only failed connections are evidence. The machine's interfaces are not, because a floating address or one behind NAT
 * works without being on any of them. Enforces invariant majority-makes-progress.
 */

import { hasSet, neededPositions } from "../durability/rules.js";
import type { Gossip } from "../peers/gossip.js";
import type { Heard } from "../peers/heard.js";
import type { Member } from "../state/member.js";
import { byPreference, currentHolder, isElectable, memberById } from "../state/queries.js";
import { compareLsn, type Lsn } from "../values/lsn.js";
import { findsPortClosed } from "../values/node-facts.js";
import { tokensEqual } from "../values/token.js";
import type { LeaderInput } from "./decisions.js";
import { ownHandicapOf } from "./handicap.js";
import { electors, heardWithin, isActive } from "./presence.js";

type Input = Pick<LeaderInput, "state" | "gossip" | "now">;

/** What the members other than the primary have reported within a lease. */
function reportsOfOthers(input: Input): Heard[] {
  const { state, gossip } = input;
  return state.members.flatMap(({ id }) =>
    id !== currentHolder(state) && heardWithin(input, id, state.leaseMs) ? (gossip.get(id) ?? []) : [],
  );
}

const isStandby = ({ gossip }: Heard) => gossip.role === "standby";

/** True if a running standby has followed this primary, and none receives its WAL now. */
export function feedsNoStandby(input: Input): boolean {
  const standbys = reportsOfOthers(input).filter(isStandby);
  return (
    standbys.some(({ gossip }) => tokensEqual(gossip.token, input.state.current)) &&
    standbys.every(({ gossip, getsNothingSinceMs }) => gossip.state !== "streaming" || getsNothingSinceMs !== undefined)
  );
}

/**
 * True if every running standby has long been without WAL and fails to connect to the primary's server. A firewall that
 * still admits the clients looks the same, so either the primary's own connection must fail too, or two members and all
 * the rest must be unable to dial its agent.
 *
 * @param hasLostOwnPort whether the primary could connect to its advertised address earlier, and now cannot
 */
export function isUnreachable(input: Input, hasLostOwnPort: boolean): boolean {
  const { state } = input;
  const primary = memberById(state, currentHolder(state) ?? 0);
  const others = reportsOfOthers(input);
  const standbys = others.filter(isStandby);
  if (primary === undefined || standbys.length === 0) return false;
  const isCutOff = ({ gossip: { stalled, facts } }: Heard) =>
    stalled !== undefined &&
    tokensEqual(stalled.token, state.current) &&
    !stalled.reaches.includes(primary.id) &&
    findsPortClosed(facts, primary.id);
  const cannotDial = ({ gossip }: Heard) => gossip.facts?.undialed?.includes(primary.name) === true;
  return standbys.every(isCutOff) && (hasLostOwnPort || (others.length >= 2 && others.every(cannotDial)));
}

/** Returns a standby that accepts connections, and that an election could choose without the loss of a commit. */
export function replacementOfUnreachable(input: LeaderInput): Member | undefined {
  const { state, gossip } = input;
  const { durability } = state;
  const holder = currentHolder(state);
  const primary = heardWithin(input, holder, state.leaseMs) ? gossip.get(holder ?? 0)?.gossip : undefined;
  if (primary?.unreachable === undefined || !tokensEqual(primary.unreachable.token, state.current)) return undefined;
  // Leave an unresponsive, restarting or departing primary to the rules for those cases.
  if (primary.lease === null || primary.unresponsive === true || state.handover !== null) return undefined;
  if (hasSet(durability) && durability.inForce === null) return undefined;

  const reports = reportsOfOthers(input).filter(isStandby);
  const received = (member: Member): Lsn => {
    const reported = gossip.get(member.id)?.gossip;
    return reported?.receiveLsn ?? reported?.replayLsn ?? "0/0";
  };
  const standbys = electors(input).filter(
    ({ id }) =>
      isActive(input, id) &&
      reports.some((report) => report.gossip.id === id && tokensEqual(report.gossip.token, state.current)),
  );
  const reached = [primary.unreachable, ...reports.map((report) => report.gossip.stalled)].flatMap(
    (outage) => outage?.reaches ?? [],
  );
  const keepsCommits = (candidate: Member) => {
    if (!hasSet(durability)) return mayHandOverWal(input, primary) || hasCommitsOf(primary, received(candidate));
    const notAhead = standbys.filter((other) => compareLsn(received(other), received(candidate)) <= 0);
    return notAhead.length >= neededPositions(durability);
  };
  return standbys
    .filter((member) => isElectable(member) && reached.includes(member.id) && ownHandicapOf(input, member) === "fit")
    .sort((a, b) => compareLsn(received(b), received(a)) || byPreference(state, a, b))
    .find(keepsCommits);
}

/**
 * True if an election would wait for this primary's last WAL, and the primary can hand it over. That matters because
 * clients on the primary's own machine may still commit.
 */
function mayHandOverWal({ state }: Input, { id, crashWaitMs = 0, facts }: Gossip): boolean {
  const hasObstacle = facts === undefined || facts.cannotHandOverWal;
  return isElectable(memberById(state, id)) && crashWaitMs > 0 && !hasObstacle;
}

function hasCommitsOf({ commitLsn }: Gossip, lsn: Lsn): boolean {
  return commitLsn !== undefined && compareLsn(lsn, commitLsn) >= 0;
}
