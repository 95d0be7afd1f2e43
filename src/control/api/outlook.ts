/** Predicts from one node's view whether an automatic failover would succeed if the primary's host failed now. */

import { inOtherSites } from "../failover/sites/policy.js";
import { majorityOf } from "../membership/members.js";
import { areLinked, linkedGroups } from "../peers/linked-groups.js";
import type { MemberView, NodeView } from "../types.js";
import { blockerOf, describeFinding } from "./findings.js";
import { leadingMember, whyNotPromoted } from "./progress.js";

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
  const voters = view.members.filter(votes).length;
  const needed = majorityOf(voters);
  // A member that does not hear this node cannot be asked to run its checks.
  const isThere = (member: MemberView) => isAgentAlive(member, view) && !member.unheard?.includes(view.self.id);
  const left = view.members.filter((member) => member.role !== "primary" && member !== leader && isThere(member));
  const working = left.filter(({ findings }) => blockerOf(findings, "voting") === undefined);
  const hasMajority = (group: readonly MemberView[]) => group.filter(votes).length >= needed;
  if (!hasMajority(working)) {
    const problem = `without the ${title} ${working.filter(votes).length} of ${voters} voters would be left, and ${needed} are needed`;
    const fix = hasMajority(left)
      ? "Repair the nodes' storage."
      : "Start the missing nodes, or add a node or a witness.";
    return notReady(problem, fix);
  }
  const groups = linkedGroups(working).filter(hasMajority);
  if (groups.length === 0) {
    const cut = working.flatMap((a) =>
      working.flatMap((b) => (a.id < b.id && !areLinked(a, b) ? `${a.name} and ${b.name}` : [])),
    );
    const problem = `without the ${title} no majority could communicate: there is no connection between the agents of ${cut.join(", ")}`;
    return notReady(problem, "Open pg_replica.raft_port between all nodes.");
  }
  const standbys = working.filter(({ role }) => role === "standby");
  const obstacles = standbys.map((member) => {
    const own = groups.filter((group) => group.includes(member)).map((group) => obstacleOf(member, group, view));
    return own.includes(null) ? null : (own[0] ?? `${member.name} cannot reach a majority of the other agents`);
  });
  const candidates = standbys.filter((_, index) => obstacles[index] === null).map(({ name }) => name);
  if (candidates.length > 0) return outdatedView(view) ?? { ready: true, candidates };
  if (standbys.length === 0) return notReady("no standby is running", "Start or add a standby.");
  return notReady([...new Set(obstacles)].join("; "), "Make at least one standby eligible for promotion.");
}

/**
 * A node that cannot write its log applies no entries, so it may not know the current synchronous set or members. An entry
 * that the leader cannot commit may still change them, because the next leader commits it.
 */
function outdatedView({ members, self, commitStalled }: NodeView): Outlook | null {
  if (commitStalled) {
    const problem = "a change to the cluster's state is waiting to be committed, and may alter who can take over";
    return notReady(problem, "Repair the nodes' storage, and open pg_replica.raft_port between all nodes.");
  }
  if (blockerOf(members.find(({ id }) => id === self.id)?.findings, "voting") === undefined) return null;
  const problem = `${self.name} cannot write to its storage, so its view of the cluster may be outdated`;
  return notReady(problem, "Ask another node.");
}

function votes({ raftRole }: MemberView): boolean {
  return raftRole === "voter" || raftRole === "leader";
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

/** Returns why this standby could not become a writable primary with the help of `group` alone, or null if it could. */
function obstacleOf(member: MemberView, group: readonly MemberView[], view: NodeView): string | null {
  const { name } = member;
  const unfit = whyUnfit(member, view);
  if (unfit !== null || view.standbyCluster !== undefined) return unfit;
  if (!votes(member) && view.syncSet?.members.includes(member.id) !== true) return `${name} is not a voter yet`;
  if (view.synchronous === "quorum") return quorumObstacleOf(member, group, view);
  return exceedsLagLimit(member, view) ? `${name} is further behind than pg_replica.maximum_lag_on_failover` : null;
}

/** A standby replays all the WAL it has received before it reports its position, so replay lag does not count. */
export function exceedsLagLimit(member: MemberView, { self }: NodeView): boolean {
  const { receiveLagBytes, lagBytes, lastingLagBytes = Number.POSITIVE_INFINITY } = member;
  const lag = Math.min(receiveLagBytes ?? Number.POSITIVE_INFINITY, lagBytes ?? 0, lastingLagBytes);
  return self.maximumLagOnFailover >= 0 && lag > self.maximumLagOnFailover;
}

function whyUnfit(member: MemberView, view: NodeView): string | null {
  const { id, name } = member;
  const ineligible = whyNotPromoted(member);
  if (ineligible !== null) return `${name} cannot be promoted: ${ineligible}`;
  const blocker = blockerOf(member.findings, "promotion");
  if (blocker !== undefined) return `${name} ${describeFinding(blocker)}`;
  const others = view.members.filter((other) => other !== member && ["primary", "standby"].includes(other.role));
  const isClosed = others.length > 0 && others.every(({ findings }) => blockerOf(findings, "connection", id));
  return isClosed ? `no other node can connect to the server of ${name}` : null;
}

/**
 * In quorum mode any standby may turn out to have the last commit. The election can do without it only if enough
 * others report, so the positions count only of standbys that could themselves take over.
 */
function quorumObstacleOf(member: MemberView, group: readonly MemberView[], view: NodeView): string | null {
  const { syncSet, policies } = view;
  const { id, name, tags } = member;
  if (syncSet === undefined) return null;
  const isReserve = policies?.quorum?.second_site !== undefined && !tags.nosync;
  if (!syncSet.members.includes(id) && !isReserve) return `${name} is not a synchronous standby`;
  const standbys = group.filter((other) => other.role === "standby" && syncSet.members.includes(other.id));
  const needed = syncSet.members.length - syncSet.acks;
  if (standbys.length < needed)
    return `too few synchronous standbys are running to prove that ${name} has every commit`;
  const unconfirmed = whyUnconfirmed(member, group, view);
  if (unconfirmed !== null) return unconfirmed;
  const unfit = standbys.flatMap((other) => {
    const why = whyUnfit(other, view) ?? whyUnconfirmed(other, group, view);
    return why === null ? [] : `${other.name} may have commits that ${name} lacks, but ${why}`;
  });
  return standbys.length - unfit.length < needed ? (unfit[0] ?? null) : null;
}

/** Returns why no commit would be acknowledged with this node as the primary, or null. */
function whyUnconfirmed(primary: MemberView, group: readonly MemberView[], view: NodeView): string | null {
  const { syncSet, policies, members } = view;
  const { id, name } = primary;
  const policy = policies?.quorum;
  const inSet = (other: MemberView) => other !== primary && syncSet?.members.includes(other.id) === true;
  // A rule takes in any standby that it needs.
  const mayConfirm = (other: MemberView) =>
    inSet(other) || (other !== primary && policy !== undefined && canEnter(other));
  const followers = group.filter((other) => other.role === "standby" && mayConfirm(other) && canFollow(other, id));
  if (policy?.second_site === "required" && !followers.some((other) => inOtherSites(other, primary))) {
    return `quorum.second_site requires a standby of ${name} in another site`;
  }
  if (policy?.strict === true && followers.length === 0) return `quorum.strict requires a standby of ${name}`;
  // The set is reduced to the standbys that stream, if a majority remains without the others.
  const awaited = members.filter((other) => mayConfirm(other) && other.role !== "primary" && isAgentAlive(other, view));
  const helping = group.filter((other) => votes(other) && (!awaited.includes(other) || followers.includes(other)));
  const isReduced = policy !== undefined || helping.length >= majorityOf(members.filter(votes).length);
  const needed = Math.min(isReduced ? 1 : (syncSet?.acks ?? 0), awaited.length);
  return followers.length < needed ? `too few standbys could replicate from ${name} to confirm its commits` : null;
}

/** A hung process is not reported as blocking replication, because that would refuse the restart which cures it. */
function canFollow({ findings = [] }: MemberView, primary: MemberView["id"]): boolean {
  const isHung = findings.some(({ check, level }) => level === "error" && ["streaming", "replay"].includes(check));
  return !isHung && blockerOf(findings, "replication", primary) === undefined;
}

function canEnter(member: MemberView): boolean {
  return !member.tags.nosync && whyNotPromoted(member) === null;
}
