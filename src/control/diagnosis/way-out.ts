/** What an operator can do when the cluster cannot accept writes by itself. The remedies that lose nothing come first. */

import { chooseSingleCopy } from "../failover/quorum/second-copy.js";
import { asRules } from "../failover/quorum/sync-set.js";
import { inOtherSites } from "../state/policy.js";
import type { MemberView, NodeView } from "../view/node-view.js";
import { electionHint, hasVote, healthyPrimary, leadingMember, whyNotPromoted } from "../view/progress.js";
import { lockoutHint } from "./exclusion.js";
import { isAgentAlive } from "./outlook.js";

/** The states in which a cluster accepts no writes. `simulation/scenarios/advice.ts` follows the advice for each. */
export type Outage = keyof typeof waysOut;

const waysOut = {
  "no-majority": (view) => ownAddressHint(view) ?? lockoutHint(view) ?? electionHint(view) ?? withoutMajority(view),
  stopped: () => 'Wait for the operation that has stopped the cluster, or run "pg_replica operation cancel".',
  paused: whilePaused,
  "primary-awaited": withoutPrimary,
  "no-candidate": withoutPrimary,
  "not-opening": withoutPrimary,
  /** The standby leader's findings have the advice. */
  "standby-cluster": () => null,
  /** See `wayOutOfCommitWait`. */
  "commits-wait": () => null,
} satisfies Record<string, (view: NodeView) => string | null>;

export const waitForPlan = "Wait. This is planned work, and ends by itself.";

const outageInPhase: Readonly<Record<NodeView["phase"], Outage>> = {
  empty: "no-candidate",
  steady: "primary-awaited",
  recruit: "no-candidate",
  promoted: "not-opening",
  granted: "not-opening",
};

export function outageOf(view: NodeView): Outage | null {
  if (!view.quorum) return "no-majority";
  if (view.isStopped) return "stopped";
  if (view.standbyCluster !== undefined) return "standby-cluster";
  if (healthyPrimary(view) !== undefined) return wayOutOfCommitWait(view) === null ? null : "commits-wait";
  return view.paused ? "paused" : outageInPhase[view.phase];
}

/** Returns null if the cluster has a primary, or is not meant to have one. */
export function wayOutOfOutage(view: NodeView): string | null {
  const outage = outageOf(view);
  return outage && waysOut[outage](view);
}

/** The failover that follows a resume can lose the commits of a primary that is down. */
function whilePaused({ members, primary }: NodeView): string {
  const isDown = members.some(({ name, role }) => name === primary && role === "stopped");
  return `${isDown ? `To keep every commit, bring back ${primary}. To fail over instead, run` : "Run"} "pg_replica resume".`;
}

function withoutPrimary(view: NodeView): string {
  const chosen = view.members.find(({ role }) => role === "promoting");
  const standbys = view.members.filter(({ role }) => role === "standby");
  const down = view.members.filter(({ role, state }) => role === "stopped" && state !== "rejoining");
  const ineligible = standbys.filter((member) => whyNotPromoted(member) !== null);
  const binding = bindingRules(view);
  // No other node could open either, whatever loss is accepted.
  const isBound =
    chosen && binding.some((rule) => !standbys.some((standby) => rule === "strict" || inOtherSites(standby, chosen)));
  const remedies = [
    ...(chosen && !isBound
      ? [`see the server log on ${chosen.name}, and check that the standbys can connect to it`]
      : []),
    ...(down.length > 0 ? [`bring back ${namesOf(down, ", ")}`] : []),
    ...ineligible.map(makeEligible),
  ];
  if (binding.length > 0)
    remedies.push(`run ${switchOff(binding)}, which keeps every commit but protects new ones less`);
  const lossless = remedies.join("; or ") || "see the nodes' server logs";
  return `If this does not end by itself, ${lossless}.${isBound ? "" : ` ${lastResort(view, standbys, chosen !== undefined)}`}`;
}

/** Returns null unless the primary is open, and its commits wait for standbys. */
export function wayOutOfCommitWait(view: NodeView): string | null {
  const { commitsWait, policies } = view;
  if (!commitsWait) return null;
  const quorum = asRules(policies?.quorum) ?? {};
  const binding = bindingRules(view);
  // Asynchronous mode is refused while any quorum rule is set.
  const first = Object.keys(quorum).length > 0 ? `${unset(Object.keys(quorum))} and ` : "";
  const relax =
    binding.length > 0 ? switchOff(binding) : `${first}"pg_replica config set pg_replica.synchronous=async"`;
  return `Start those standbys, or let them finish rejoining. If they are running, check their disks and their connections to the primary. To commit with fewer copies instead, run ${relax}.`;
}

/**
 * The rules under which a primary neither opens nor commits without a suitable standby. Only the leader knows whether the
 * default for three data nodes is what keeps it waiting, and it then names the command.
 */
function bindingRules({ policies, waitingFor }: NodeView): string[] {
  const { second_site, strict = waitingFor?.includes(chooseSingleCopy) } = policies?.quorum ?? {};
  return [...(second_site === "required" ? ["second_site"] : []), ...(strict ? ["strict"] : [])];
}

/** A cluster of three data nodes is strict by default, so it is not enough to unset that rule. */
function switchOff(rules: readonly string[]): string {
  if (!rules.includes("strict")) return unset(rules);
  return `"pg_replica config set ${rules.map((rule) => `quorum.${rule}=off`).join(" ")}"`;
}

function unset(rules: readonly string[]): string {
  return `"pg_replica config unset ${rules.map((rule) => `quorum.${rule}`).join(" ")}"`;
}

/** For a member whose agent does not answer. Only its own machine can tell why. */
export function wayOutOfAbsence(name: string, { quorum }: NodeView): string {
  return [
    `Start the machine if it is off, and run "pg_replica doctor" on ${name} for the cause.`,
    "If that command is missing, install pg_replica there again.",
    "If the node runs, open its pg_replica.raft_port.",
    ...(quorum ? [`If it is lost for good, run "pg_replica remove ${name}".`] : []),
  ].join(" ");
}

/** For a member whose agent runs without a working server. */
export function wayOutOfStoppedServer({ name, state, held }: MemberView, view: NodeView): string {
  const log = "See the server log on this node";
  if (held !== undefined) return `${log}.`;
  if (state !== "stopped" && state !== "unreachable") return `${log}.`;
  // A server that replays its WAL after a crash also rejects connections, and an election may be waiting for it.
  const orWait = state === "unreachable" ? ". If the server is still recovering, wait for it. Otherwise" : ", and";
  const check = `${log}${orWait} run "pg_replica config check" there.`;
  // Without a node to clone, these files may be the only ones with the last commits.
  return leadingMember(view) === undefined
    ? check
    : `${check} If its files are damaged, run "pg_replica reinit ${name}".`;
}

/** A node that has lost its address cannot tell whether the others are down. */
function ownAddressHint({ members, self }: NodeView): string | undefined {
  const findings = members.find(({ id }) => id === self.id)?.findings;
  return findings?.find(({ check, level }) => check === "address" && level === "error")?.fix;
}

function withoutMajority(view: NodeView): string {
  const missing = view.members.filter((member) => hasVote(member) && !isAgentAlive(member, view));
  return (
    `Start the missing nodes${missing.length > 0 ? ` (${namesOf(missing, ", ")})` : ""}, or ask another node. ` +
    "A node that has lost its disk does not count until a majority has admitted it again. If the majority is lost for good, " +
    'keep those nodes off, stop the most advanced survivor (under systemd, with "systemctl stop pg_replica"), ' +
    'and run "pg_replica force-quorum" there, which can lose commits.'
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
  const counts = (member: MemberView) => hasVote(member) || syncSet?.members.includes(member.id) === true;
  const candidates = standbys.filter((member) => whyNotPromoted(member) === null && counts(member));
  if (candidates.length === 0) return "No running standby can be promoted, even with a loss of data.";
  const consent = "To go on at the risk of losing commits, run";
  const differing = candidates.filter(({ mismatches }) => mismatches?.some(({ facts }) => facts?.sortsDifferently));
  if (!isChosen && differing.length === candidates.length)
    return `To go on although indexes on text may then be wrong, run "pg_replica failover --candidate NODE" for ${namesOf(differing, " or ")}, and rebuild them.`;
  if (!isChosen) return `${consent} "pg_replica failover --allow-data-loss".`;
  return `${consent} "pg_replica failover --candidate NODE --allow-data-loss" for ${namesOf(candidates, " or ")}.`;
}

function namesOf(members: readonly MemberView[], separator: string): string {
  return members.map(({ name }) => name).join(separator);
}
