/**
 * Predicts from one node's view whether an automatic failover would succeed if the primary's host failed now. The election
 * itself says who would be chosen. This adds what it cannot know: whether it could be held, and whether its choice could serve.
 */

import { canSync } from "../durability/rules.js";
import { isStrict } from "../failover/quorum/second-copy.js";
import { asRules, mayStandIn } from "../failover/quorum/sync-set.js";
import type { ControlState } from "../state/control-state.js";
import type { Member } from "../state/member.js";
import { inOtherSites } from "../state/policy.js";
import { majorityOf, memberById, whyNotElectable } from "../state/queries.js";
import { describeUnpromotable } from "../values/findings.js";
import { failsToFollow, findsPortClosed } from "../values/node-facts.js";
import type { MemberView, NodeView } from "../view/node-view.js";
import { electionHint, hasVote, leadingMember, streamsWithoutConnections, whyNoQuorum } from "../view/progress.js";
import { describeRemoval } from "./exclusion.js";
import { Rehearsal, type ViewWithFacts } from "./rehearsal.js";

export type Outlook =
  | {
      readonly ready: true;
      readonly candidates: readonly string[];
      /** A sentence for each standby that the election would refuse. */
      readonly refusals: readonly string[];
      /** The candidates whose promotion would take long. Absent if there are none. */
      readonly slow?: ReadonlyArray<{ readonly name: string; readonly why: string }>;
    }
  | { readonly ready: false; readonly problem: string; readonly fix: string };

const addNodeHint =
  'To add a node, install pg_replica, and run "pg_replica token create" on any node and "pg_replica setup --join TOKEN" on the new machine. For containers and manual setups, see docs/operating/nodes.md#adding-a-node.';

export function failoverOutlook(view: ViewWithFacts): Outlook {
  if (view.self.state === "removed") return notReady(describeRemoval(view.self.name), "Ask another node.");
  if (!view.quorum)
    return notReady(
      `${view.self.name} ${whyNoQuorum(view)}`,
      electionHint(view) ??
        'Start the missing nodes, or ask another node. If most nodes are lost for good, see "pg_replica force-quorum --help".',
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
  const voters = view.members.filter(hasVote).length;
  const needed = majorityOf(voters);
  // A member that does not hear this node cannot be asked to run its checks.
  const isThere = (member: MemberView) => isAgentAlive(member, view) && !member.unheard?.includes(view.self.id);
  const left = view.members.filter((member) => member.role !== "primary" && member !== leader && isThere(member));
  const working = left.filter(({ facts }) => !facts?.cannotVote);
  const hasMajority = (group: readonly MemberView[]) => group.filter(hasVote).length >= needed;
  if (!hasMajority(working)) {
    if (view.members.length === 1)
      return notReady("the cluster has only one node", `Add two nodes, or a node and a witness. ${addNodeHint}`);
    const problem = `without the ${title} ${working.filter(hasVote).length} of ${voters} voters would be left, and ${needed} are needed`;
    if (hasMajority(left)) return notReady(problem, "Repair the nodes' storage.");
    if (view.members.length === 2 && view.members.every(isThere))
      return notReady(problem, `Add a node or a witness. ${addNodeHint}`);
    return notReady(problem, "Start the missing nodes, or add a node or a witness.");
  }
  const groups = linkedGroups(working).filter(hasMajority);
  if (groups.length === 0) {
    const cut = working.flatMap((a) =>
      working.flatMap((b) => (a.id < b.id && !areLinked(a, b) ? `${a.name} and ${b.name}` : [])),
    );
    const problem = `without the ${title} no majority could communicate: there is no connection between the agents of ${cut.join(", ")}`;
    return notReady(problem, "Open pg_replica.raft_port between all nodes.");
  }
  // The position of a standby without connections is unknown until the election, so it is judged only if there is no other.
  const open = working.filter(({ role }) => role === "standby");
  const standbys = open.length > 0 ? open : working.filter(streamsWithoutConnections);
  const rehearsal = new Rehearsal(view);
  const verdicts = standbys.map((member): CandidateVerdict => {
    const own = groups.filter((group) => group.includes(member)).map((group) => judge(member, group, view, rehearsal));
    const cutOff = { obstacle: `${member.name} cannot reach a majority of the other agents` };
    return own.find(({ obstacle }) => obstacle === null) ?? own[0] ?? cutOff;
  });
  const candidates = standbys.filter((_, index) => verdicts[index]?.obstacle === null).map(({ name }) => name);
  const refusals = verdicts.flatMap(({ obstacle, isRefused }) => (isRefused && obstacle) || []);
  const slow = standbys
    .filter(({ name, facts }) => candidates.includes(name) && facts?.isSlow)
    .map(({ name, findings }) => ({
      name,
      why: findings?.find(({ check }) => check === "speed")?.problem ?? "it is slow",
    }));
  if (candidates.length > 0)
    return outdatedView(view) ?? { ready: true, candidates, refusals, ...(slow.length > 0 && { slow }) };
  if (standbys.length === 0) return notReady("no standby is running", "Start or add a standby.");
  const obstacles = new Set(verdicts.map(({ obstacle }) => obstacle));
  return notReady([...obstacles].join("; "), "Make at least one standby eligible for promotion.");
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
  if (!members.find(({ id }) => id === self.id)?.facts?.cannotVote) return null;
  const problem = `${self.name} cannot write to its storage, so its view of the cluster may be outdated`;
  return notReady(problem, "Ask another node.");
}

export function describeOutlook(outlook: Outlook): string {
  if (!outlook.ready) return `Failover would not work now: ${outlook.problem}.`;
  const { candidates, slow = [] } = outlook;
  const delays = slow.map(({ name, why }) => `${name} can take over, but ${why}`).join("; ");
  if (wouldTakeLong(outlook)) return `Failover would take long now: ${delays}.`;
  const quick = candidates.filter((candidate) => !slow.some(({ name }) => name === candidate));
  return `Failover would work now: ${quick.join(" or ")} can take over.`;
}

/** True if a failover would succeed, but every candidate is slow. */
export function wouldTakeLong(outlook: Outlook): boolean {
  return outlook.ready && outlook.slow?.length === outlook.candidates.length;
}

/** An agent votes even if its server is unreachable. */
export function isAgentAlive({ state, lastSeenMs }: MemberView, { leaseMs }: NodeView): boolean {
  return state !== "unreachable" || (lastSeenMs !== null && lastSeenMs <= leaseMs);
}

/** True if no other node can connect to this member's server. */
export function isServerClosed(member: MemberView, { members }: NodeView): boolean {
  const others = members.filter((other) => other !== member && ["primary", "standby"].includes(other.role));
  return others.length > 0 && others.every(({ facts }) => findsPortClosed(facts, member.id));
}

function notReady(problem: string, fix: string): Outlook {
  return { ready: false, problem, fix };
}

interface CandidateVerdict {
  /** Why the standby would not become a writable primary, or null if it could. */
  readonly obstacle: string | null;
  /** True if the election would wait rather than choose it. */
  readonly isRefused?: true;
}

/** Judges a standby with the help of `group` alone. */
function judge(
  member: MemberView,
  group: readonly MemberView[],
  view: NodeView,
  rehearsal: Rehearsal,
): CandidateVerdict {
  const { name } = member;
  const flawOf = (peer: MemberView) => whyUnfit(peer, group, view, rehearsal.state);
  const flaw = flawOf(member);
  // Any electable node can become the standby leader, and no election can be rehearsed without a position.
  if (flaw !== null || view.standbyCluster !== undefined || member.role !== "standby") return { obstacle: flaw };
  const unfit = group.filter((other) => other.role === "standby" && flawOf(other) !== null);
  const election = rehearsal.elect(member, group, unfit);
  if (!election.ready) return { obstacle: `${name} would not be promoted: ${election.why}`, isRefused: true };
  const chosen = election.best.member;
  if (chosen.id === member.id) return { obstacle: null };
  const failing = unfit.find(({ id }) => id === chosen.id);
  const rival = failing ? `may have commits that ${name} lacks, but ${flawOf(failing)}` : `is preferred to ${name}`;
  return { obstacle: `${chosen.name} ${rival}` };
}

/** Returns why this standby would not serve as the primary even with the most WAL, or null. */
function whyUnfit(
  member: MemberView,
  group: readonly MemberView[],
  view: NodeView,
  state: ControlState,
): string | null {
  const { id, name } = member;
  const ineligible = whyNotElectable(memberById(state, id));
  if (ineligible !== null) return `${name} ${ineligible}`;
  if (member.facts?.cannotBePromoted && !isOnlyInDoubt(member))
    return `${name} ${describeUnpromotable(member.findings)}`;
  if (isServerClosed(member, view)) return `no other node can connect to the server of ${name}`;
  return view.syncSet === undefined || view.standbyCluster ? null : whyUnconfirmed(member, group, view, state);
}

/** The election chooses a node with doubtful databases last, but nothing is known that would keep it from serving. */
function isOnlyInDoubt({ findings = [] }: MemberView): boolean {
  const blockers = findings.filter(({ blocks }) => blocks.includes("promotion"));
  return blockers.length > 0 && blockers.every(({ check, level }) => check === "compare" && level === "warning");
}

/** Returns why no commit would be acknowledged with this node as the primary, or null. */
function whyUnconfirmed(
  primary: MemberView,
  group: readonly MemberView[],
  view: NodeView,
  state: ControlState,
): string | null {
  const { syncSet, policies, members } = view;
  const { id, name } = primary;
  const policy = asRules(policies?.quorum);
  const binding = isStrict(view) ? { ...policy, strict: true } : policy;
  const inSet = (other: MemberView) => other !== primary && syncSet?.members.includes(other.id) === true;
  // A rule takes in any standby that it needs.
  const isTaken = (other: Member | undefined) =>
    mayStandIn(binding, other) || (binding !== undefined && canSync(other));
  const mayConfirm = (other: MemberView) => inSet(other) || (other !== primary && isTaken(memberById(state, other.id)));
  const standbys = group.filter((other) => mayConfirm(other) && canFollow(other, id));
  if (policy?.second_site === "required" && !standbys.some((other) => inOtherSites(other, primary))) {
    return `quorum.second_site requires a standby of ${name} in another site`;
  }
  if (binding?.strict === true && standbys.length === 0) return `quorum.strict requires a standby of ${name}`;
  // The set is reduced to the standbys that stream, if a majority remains without the others.
  const awaited = members.filter((other) => mayConfirm(other) && other.role !== "primary" && isAgentAlive(other, view));
  const helping = group.filter((other) => hasVote(other) && (!awaited.includes(other) || standbys.includes(other)));
  const isReduced = policy !== undefined || helping.length >= majorityOf(members.filter(hasVote).length);
  const needed = Math.min(isReduced ? 1 : (syncSet?.acks ?? 0), awaited.length);
  return standbys.length < needed ? `too few standbys could replicate from ${name} to confirm its commits` : null;
}

function canFollow(member: MemberView, primary: MemberView["id"]): boolean {
  const isStandby = member.role === "standby" || streamsWithoutConnections(member);
  return isStandby && !member.facts?.isHung && !failsToFollow(member.facts, primary);
}

type Linked = Pick<MemberView, "id" | "unheard">;

function areLinked(a: Linked, b: Linked): boolean {
  return !a.unheard?.includes(b.id) && !b.unheard?.includes(a.id);
}

/**
 * Finds the groups of members whose agents can all talk to one another.
 * Every such group is contained in one of the result. Without a broken link, the result is the one group of all.
 */
export function linkedGroups<T extends Linked>(members: readonly T[]): Array<readonly T[]> {
  const split = members.find((member) => members.some((other) => !areLinked(member, other)));
  if (split === undefined) return [members];
  const others = members.filter((member) => member !== split);
  const withSplit = linkedGroups(others.filter((member) => areLinked(member, split))).map((group) => [split, ...group]);
  return [...withSplit, ...linkedGroups(others)];
}
