/** Predicts from one node's view whether an automatic failover would succeed if the primary's host failed now. */
import { blockerOf, describeFinding } from "./findings.js";
import { majorityOf } from "./membership.js";
import { leadingMember, whyNotPromoted } from "./progress.js";
import type { MemberView, NodeView } from "./types.js";

export type Outlook =
  | { readonly ready: true; readonly candidates: readonly string[] }
  | { readonly ready: false; readonly problem: string; readonly fix: string };

export function failoverOutlook(view: NodeView): Outlook {
  if (!view.quorum)
    return notReady(
      `${view.self.name} cannot reach a majority of the members`,
      "Start the missing nodes, or ask another node.",
    );
  if (view.paused) return notReady("automatic failover is paused", 'Run "pg_replica resume".');
  const leader = leadingMember(view);
  const title = view.standbyCluster === undefined ? "primary" : "standby leader";
  if (leader === undefined) {
    return notReady(
      `the cluster has no ${title}${view.waitingFor ? ` (${view.waitingFor})` : ""}`,
      'Run "pg_replica explain".',
    );
  }
  const voters = view.members.filter(({ raftRole }) => raftRole === "voter" || raftRole === "leader");
  const left = voters.filter(
    (member) => member.role !== "primary" && member !== leader && isAgentAlive(member, view),
  ).length;
  if (left < majorityOf(voters.length)) {
    const problem = `without the ${title} ${left} of ${voters.length} voters would be left, and ${majorityOf(voters.length)} are needed`;
    return notReady(problem, "Start the missing nodes, or add a node or a witness.");
  }
  const standbys = view.members.filter((member) => member.role === "standby" && member !== leader);
  const obstacles = standbys.map((member) => obstacleOf(member, view));
  const candidates = standbys.filter((_, index) => obstacles[index] === null).map(({ name }) => name);
  if (candidates.length > 0) return { ready: true, candidates };
  if (standbys.length === 0) return notReady("no standby is running", "Start or add a standby.");
  return notReady(obstacles.join("; "), "Make at least one standby eligible for promotion.");
}

export function describeOutlook(outlook: Outlook): string {
  return outlook.ready
    ? `Failover would work now: ${outlook.candidates.join(" or ")} can take over.`
    : `Failover would not work now: ${outlook.problem}.`;
}

/** An agent votes even if its server is unreachable. */
export function isAgentAlive({ state, lastSeenMs }: MemberView, { leaseMs }: NodeView): boolean {
  return state !== "unreachable" || (lastSeenMs !== null && lastSeenMs <= leaseMs);
}

function notReady(problem: string, fix: string): Outlook {
  return { ready: false, problem, fix };
}

/** Returns why this standby could not become a writable primary, or null if it could. */
function obstacleOf(member: MemberView, view: NodeView): string | null {
  const { name } = member;
  const ineligible = whyNotPromoted(member);
  if (ineligible !== null) return `${name} cannot be promoted: ${ineligible}`;
  const blocker = blockerOf(member.findings, "promotion");
  if (blocker !== undefined) return `${name} ${describeFinding(blocker)}`;
  if (view.standbyCluster !== undefined) return null;
  if (view.synchronous === "quorum") return quorumObstacleOf(member, view);
  return exceedsLagLimit(member, view) ? `${name} is further behind than pg_replica.maximum_lag_on_failover` : null;
}

/** A standby replays all the WAL it has received before it reports its position, so replay lag does not count. */
export function exceedsLagLimit({ receiveLagBytes, lagBytes }: MemberView, { self }: NodeView): boolean {
  const lag = Math.min(receiveLagBytes ?? Number.POSITIVE_INFINITY, lagBytes ?? 0);
  return self.maximumLagOnFailover >= 0 && lag > self.maximumLagOnFailover;
}

/** In quorum mode the election needs enough positions, and the new primary needs enough standbys to confirm commits. */
function quorumObstacleOf({ id, name, tags }: MemberView, { syncSet, members, policies }: NodeView): string | null {
  if (syncSet === undefined) return null;
  const isReserve = policies?.quorum?.second_site !== undefined && !tags.nosync;
  if (!syncSet.members.includes(id) && !isReserve) return `${name} is not a synchronous standby`;
  const standbys = members.filter((member) => member.role === "standby" && syncSet.members.includes(member.id));
  if (standbys.length < syncSet.members.length - syncSet.acks) {
    return `too few synchronous standbys are running to prove that ${name} has every commit`;
  }
  const followers = standbys.filter(
    (other) => other.id !== id && blockerOf(other.findings, "replication", id) === undefined,
  );
  // The set is reduced to the running standbys after the failover.
  return followers.length < Math.min(syncSet.acks, standbys.length - 1)
    ? `too few standbys could replicate from ${name} to confirm its commits`
    : null;
}
