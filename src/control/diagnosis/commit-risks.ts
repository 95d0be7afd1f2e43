/** What a planned change would do to commits. Every command that asks for consent states this first. */

import type { Difference } from "../config/diff.js";
import { modeParameter } from "../config/parameters.js";
import { isStrict } from "../failover/quorum/second-copy.js";
import { mayStandIn, strongestSet } from "../failover/quorum/sync-set.js";
import type { QuorumPolicy } from "../state/policy.js";
import { effectiveTags, majorityOf } from "../state/queries.js";
import { parseRoleTags, type Tags } from "../state/tags.js";
import type { MemberView, NodeView } from "../view/node-view.js";
import { hasVote, healthyPrimary, streamsWithoutConnections, whyNotPromoted } from "../view/progress.js";

/** The nodes that a command takes away, by name, and what else it changes. */
export interface PlannedChange {
  /** Their servers and agents stop for a time. */
  readonly stopped?: readonly string[];
  /** They are rewound or cloned, and keep voting meanwhile. */
  readonly rebuilt?: readonly string[];
  readonly removed?: readonly string[];
  /** The node that replaces the primary, or null for any standby. The former primary counts as stopped. */
  readonly successor?: string | null;
  /** Only the mode, quorum rules, tags and sites matter. */
  readonly config?: readonly Difference[];
}

type Outlook = { readonly kind: "copied" | "single" } | { readonly kind: "stopped"; readonly why: string };

const noMajority: Outlook = { kind: "stopped", why: "no majority of the voters would be running" };

/**
 * Returns a warning if commits would stop or have a single copy, or null if they would not or already do.
 *
 * For example, take db1, db2 and a witness in quorum mode. While db2 restarts, commits have a single copy. If the witness is
 * down too, or with `quorum.strict`, they stop.
 */
export function commitWarning(view: NodeView, change: PlannedChange): string | null {
  if (view.standbyCluster !== undefined) return null;
  const after = worstOutlook(withConfig(view, change.config ?? []), change);
  const isSame = after.kind === worstOutlook(view, {}).kind;
  // A removal makes a single copy permanent.
  if (after.kind === "copied" || (isSame && !(after.kind === "single" && removesData(view, change)))) return null;
  const away = [...stoppedBy(view, change), ...(change.rebuilt ?? [])];
  const until = away.length === 0 ? "" : `until ${away.join(" and ")} ${away.length === 1 ? "is" : "are"} back, `;
  if (after.kind === "stopped") return `${until}commits will stop, because ${after.why}`;
  return `${until}new commits will have a single copy, and are lost if the primary's disk is lost`;
}

function removesData({ members }: NodeView, { removed = [] }: PlannedChange): boolean {
  return members.some(({ name, role }) => role !== "witness" && removed.includes(name));
}

function stoppedBy({ primary }: NodeView, { stopped = [], removed = [], rebuilt = [], successor }: PlannedChange) {
  const isReplaced =
    successor !== undefined && primary !== null && ![successor, ...removed, ...rebuilt].includes(primary);
  return isReplaced ? [primary, ...stopped] : stopped;
}

/** An election may choose any of several standbys, so the worst of them counts. */
function worstOutlook(view: NodeView, change: PlannedChange): Outlook {
  const { successor } = change;
  const mayLead = (member: MemberView) =>
    successor === null ? member.role === "standby" && whyNotPromoted(member) === null : member.name === successor;
  const primaries = successor === undefined ? [healthyPrimary(view) ?? []].flat() : view.members.filter(mayLead);
  const outlooks = primaries.map((primary) => outlookWith(primary, view, change));
  const worst = ["stopped", "single", "copied"].flatMap((kind) => outlooks.filter((seen) => seen.kind === kind))[0];
  return worst ?? { kind: "stopped", why: "the cluster has no primary" };
}

/** Follows the choices of `failover/quorum/set-change.ts`. */
function outlookWith(primary: MemberView, view: NodeView, change: PlannedChange): Outlook {
  const { removed = [], rebuilt = [] } = change;
  const stopped = stoppedBy(view, change);
  if (stopped.includes(primary.name)) return { kind: "stopped", why: "no other node takes over" };
  const members = view.members.filter(({ name }) => !removed.includes(name));
  const { voters, running, spare } = votesOf({ ...view, members }, stopped);
  if (spare < 0) return noMajority;

  const standbys = members.filter((member) => member !== primary && member.role !== "witness");
  // Nothing streams from a primary that has failed.
  const willStream = (member: MemberView) =>
    ![...stopped, ...rebuilt].includes(member.name) &&
    (member.state === "streaming" ||
      streamsWithoutConnections(member) ||
      (member.role === "standby" && healthyPrimary(view) === undefined));
  if (!isQuorumMode(view)) return { kind: standbys.some(willStream) ? "copied" : "single" };

  const policy = { ...view.policies?.quorum, strict: isStrict({ ...view, members }) };
  const voterIds = voters.map(({ id }) => id);
  const setOf = (available: readonly MemberView[]) => strongestSet(policy, primary, available, voterIds);
  const able = standbys.filter((member) => whyNotPromoted(member) === null && !member.tags.nosync);
  // A rule that no eligible standby can satisfy overrides the tags.
  const standIns = standbys.filter((member) => setOf(able) === null || mayStandIn(policy, { ...member, kind: "data" }));
  const set = setOf(able.filter(willStream)) ?? setOf(standIns.filter(willStream));
  if (set === null && standbys.length > 0) {
    const rule = policy.second_site === "required" ? "quorum.second_site" : "quorum.strict";
    return { kind: "stopped", why: `no running standby would satisfy ${rule}` };
  }
  if (set !== null && set.acks > 0) return { kind: "copied" };
  // The vote of a node without data keeps the lease, but does not let the primary stop waiting for it.
  const working = running.filter(({ name, state }) => !rebuilt.includes(name) && state !== "rejoining");
  if (able.length === 0 || working.length >= majorityOf(voters.length)) return { kind: "single" };
  return { kind: "stopped", why: "no standby could confirm them" };
}

function isQuorumMode({ synchronous, awaitsQuorumMode }: NodeView): boolean {
  return synchronous === "quorum" || awaitsQuorumMode === true;
}

/** `spare` is the number of further voters that may fail. In asynchronous mode, a node in maintenance gives up its vote when it stops. */
function votesOf(view: NodeView, stopped: readonly string[]) {
  const isUp = ({ name, state }: MemberView) => !stopped.includes(name) && !["unreachable", "stopped"].includes(state);
  const voters = view.members.filter(
    (member) => hasVote(member) && (isQuorumMode(view) || isUp(member) || member.maintenance === undefined),
  );
  const running = voters.filter(isUp);
  return { voters, running, spare: running.length - majorityOf(voters.length) };
}

function withMode(view: NodeView, mode: string | undefined): NodeView {
  if (mode !== "async" && mode !== "quorum") return view;
  const { awaitsQuorumMode: _, ...rest } = view;
  return { ...rest, synchronous: mode };
}

function withConfig(before: NodeView, differences: readonly Difference[]): NodeView {
  if (differences.length === 0) return before;
  const changed = new Map(differences.map(({ path, after }) => [path, after]));
  const view = withMode(before, changed.get(`postgresql.parameters.${modeParameter}`)?.toLowerCase());
  const { second_site, strict } = view.policies?.quorum ?? {};
  const site = changed.has("quorum.second_site") ? changed.get("quorum.second_site") : second_site;
  const strictText = (changed.has("quorum.strict") ? changed.get("quorum.strict") : strict?.toString()) ?? undefined;
  const quorum: QuorumPolicy = {
    ...(strictText !== undefined && { strict: strictText === "true" }),
    ...((site === "required" || site === "preferred") && { second_site: site }),
  };
  const members = view.members.map((member) => {
    // A parameter that is unset returns to its value in the node's own files, which is unknown here.
    const [list, site] = ["tags", "site"].map((name) =>
      changed.get(`nodes.${member.name}.parameters.pg_replica.${name}`),
    );
    const tags = typeof list === "string" ? withTagList(member.tags, list) : member.tags;
    return { ...member, tags: { ...tags, ...(site && { site }) } };
  });
  return { ...view, members, policies: { quorum } };
}

function withTagList({ replicatefrom: _, ...tags }: Tags, list: string): Tags {
  const listed = parseRoleTags(list);
  return effectiveTags({ ...tags, ...listed, nofailover: listed.nofailover || tags.delayed === true });
}

/** Describes the risks of putting node `name` in maintenance and stopping it. */
export function maintenanceRisks(before: NodeView, name: string): string[] {
  const members = before.members.map((member) =>
    member.name === name ? { ...member, maintenance: { sinceMs: 0 } } : member,
  );
  const view = { ...before, members };
  const primary = view.primary ?? "the primary";
  const risks = stoppingRisks(view, name, primary);
  if (!members.some((member) => member.state === "streaming" && whyNotPromoted(member) === null))
    risks.push(`No node can take over from ${primary}.`);
  if (isQuorumMode(view) && worstOutlook(view, {}).kind === "single") {
    risks.push(
      `No synchronous standby remains, so commits will be acknowledged by ${primary} alone and are lost with it.`,
    );
  }
  return risks;
}

function stoppingRisks(view: NodeView, name: string, primary: string): string[] {
  const isVoter = view.members.some((member) => member.name === name && hasVote(member));
  const { voters, spare } = votesOf(view, [name]);
  if (isVoter && spare < 0) {
    const cause = isQuorumMode(view) ? ", because a node keeps its vote in quorum mode" : "";
    return [`Stopping ${name} leaves no majority and stops writes${cause}.`];
  }
  const outlook = worstOutlook(view, { stopped: [name] });
  if (outlook.kind === "stopped" && healthyPrimary(view) !== undefined)
    return [`Writes will stop, because ${outlook.why}.`];
  if (!isVoter || spare > 0) return [];
  if (voters.length === 1) {
    return [
      `When ${name} stops, ${primary} becomes the only voter. If ${primary} is then lost, so are its new commits, and recovery requires force-quorum.`,
    ];
  }
  const vote = `${name} gives up its vote when it stops, and regains it only while the other voters have a majority.`;
  return [`While ${name} is down, the loss of one more node stops writes.`, ...(isQuorumMode(view) ? [] : [vote])];
}
