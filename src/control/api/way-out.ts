/** What an operator can do when the cluster cannot accept writes by itself. The remedies that lose nothing come first. */

import type { MemberView, NodeView } from "../view/node-view.js";
import { healthyPrimary, leadingMember, whyNotPromoted } from "../view/progress.js";
import { lockoutHint } from "./exclusion.js";
import { isAgentAlive } from "./outlook.js";

/** Returns null if the cluster has a primary, is paused, or is not meant to have a primary. */
export function wayOutOfOutage(view: NodeView): string | null {
  if (!view.quorum) return lockoutHint(view) ?? withoutMajority(view);
  if (view.isStopped)
    return 'Wait for the operation that has stopped the cluster, or run "pg_replica operation cancel".';
  if (view.paused || view.standbyCluster !== undefined || healthyPrimary(view) !== undefined) return null;
  const chosen = view.members.find(({ role }) => role === "promoting");
  const standbys = view.members.filter(({ role }) => role === "standby");
  const down = view.members.filter(({ role, state }) => role === "stopped" && state !== "rejoining");
  const ineligible = standbys.filter((member) => whyNotPromoted(member) !== null);
  const remedies = [
    ...(chosen ? [`see the server log on ${chosen.name}, and check that the standbys can connect to it`] : []),
    ...(down.length > 0 ? [`bring back ${namesOf(down, ", ")}`] : []),
    ...ineligible.map(makeEligible),
  ];
  const binding = bindingRules(view);
  if (binding.length > 0) remedies.push(`run ${unset(binding)}, which keeps every commit but protects new ones less`);
  const lossless = remedies.join("; or ") || "see the nodes' server logs";
  return `If this does not end by itself, ${lossless}. ${lastResort(view, standbys, chosen !== undefined)}`;
}

/** Returns null unless the primary is open, and its commits wait for standbys. */
export function wayOutOfCommitWait(view: NodeView): string | null {
  const { waitingFor, policies } = view;
  if (!waitingFor?.startsWith("commits wait")) return null;
  const quorum = policies?.quorum ?? {};
  const binding = bindingRules(view);
  // Asynchronous mode is refused while any quorum rule is set.
  const first = Object.keys(quorum).length > 0 ? `${unset(Object.keys(quorum))} and ` : "";
  const relax = binding.length > 0 ? unset(binding) : `${first}"pg_replica config set pg_replica.synchronous=async"`;
  return `Start those standbys, or let them finish rejoining. To commit with fewer copies instead, run ${relax}.`;
}

/** The rules under which a primary neither opens nor commits without a suitable standby. */
function bindingRules({ policies }: NodeView): string[] {
  const { second_site, strict } = policies?.quorum ?? {};
  return [...(second_site === "required" ? ["second_site"] : []), ...(strict ? ["strict"] : [])];
}

function unset(rules: readonly string[]): string {
  return `"pg_replica config unset ${rules.map((rule) => `quorum.${rule}`).join(" ")}"`;
}

/** For a member whose agent runs without a working server. */
export function wayOutOfStoppedServer({ name, state, held }: MemberView, view: NodeView): string {
  const log = "See the server log on this node";
  if (held !== undefined) return `${log}.`;
  if (state !== "stopped" && state !== "unreachable") return `${log}.`;
  const check = `${log}, and run "pg_replica config check" there.`;
  // Without a node to copy, these files may be the only ones with the last commits.
  return leadingMember(view) === undefined
    ? check
    : `${check} If its files are damaged, run "pg_replica reinit ${name}".`;
}

function withoutMajority(view: NodeView): string {
  const missing = view.members.filter((member) => votes(member) && !isAgentAlive(member, view));
  return (
    `Start the missing nodes${missing.length > 0 ? ` (${namesOf(missing, ", ")})` : ""}, or ask another node. ` +
    "A node that has lost its disk does not count until a majority has admitted it again. If the majority is lost for good, " +
    'keep those nodes off and run "pg_replica force-quorum" on the most advanced survivor, which can lose commits.'
  );
}

function makeEligible({ name, tags, maintenance }: MemberView): string {
  if (tags.delayed) return `set recovery_min_apply_delay to 0 on ${name} and reload, which replays its delayed WAL`;
  return maintenance === undefined
    ? `make ${name} eligible in its pg_replica.tags`
    : `run "pg_replica maintenance off ${name}"`;
}

/** @param isChosen true if a node is being promoted, which an election that names no candidate could choose again */
function lastResort({ syncSet }: NodeView, standbys: readonly MemberView[], isChosen: boolean): string {
  const counts = (member: MemberView) => votes(member) || syncSet?.members.includes(member.id) === true;
  const candidates = standbys.filter((member) => whyNotPromoted(member) === null && counts(member));
  if (candidates.length === 0) return "No running standby can be promoted, even with a loss of data.";
  const consent = "To go on at the risk of losing commits, run";
  if (!isChosen) return `${consent} "pg_replica failover --allow-data-loss".`;
  return `${consent} "pg_replica failover --candidate NODE --allow-data-loss" for ${namesOf(candidates, " or ")}.`;
}

function votes({ raftRole }: MemberView): boolean {
  return raftRole === "voter" || raftRole === "leader";
}

function namesOf(members: readonly MemberView[], separator: string): string {
  return members.map(({ name }) => name).join(separator);
}
