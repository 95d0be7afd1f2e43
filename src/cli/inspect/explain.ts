/** `pg_replica explain`: describes the cluster's state and why it did or did not fail over. */

import { readmissionHint } from "../../control/diagnosis/exclusion.js";
import { failoverOutlook } from "../../control/diagnosis/outlook.js";
import { waitForPlan, wayOutOfCommitWait, wayOutOfOutage } from "../../control/diagnosis/way-out.js";
import type { HistoryEntry } from "../../control/state/control-state.js";
import { describeFinding, isProblem } from "../../control/values/findings.js";
import type { MemberView, NodeView } from "../../control/view/node-view.js";
import {
  describeUpstream,
  healthyPrimary,
  standbyLeaderOf,
  streamsWithoutConnections,
  whyNoQuorum,
  withoutConnectionsText,
} from "../../control/view/progress.js";
import { pendingChanges } from "../../control/view/versions.js";
import { type AgentClient, findAgent, readInformedView, type TargetOptions } from "../client/agent-client.js";
import { slotsLeftBehind } from "../manage/failover.js";
import { describeClosedNodes, findClosedNodes, findFailedNodes } from "../node/hba-check.js";
import { formatted, parseFormat, printable } from "../output/formats.js";
import type { Terminal } from "../output/terminal.js";
import { recheck } from "./doctor.js";

export interface Finding {
  readonly about: string;
  readonly text: string;
}

export async function runExplain(
  flags: TargetOptions & { readonly format?: string },
  terminal: Terminal,
): Promise<void> {
  const format = parseFormat(flags.format ?? "pretty");
  const agent = await findAgent(flags);
  const findings = agent.remote ? explain(await readInformedView(agent)) : await explainLocally(agent);
  const rows = findings.map((finding) => ({ ...finding }));
  const pretty = () => findings.map(({ about, text }) => `${terminal.colors.bold(`${about}:`)} ${lines(text)}`);
  terminal.print(formatted(format, findings, [["about", "text"], rows], () => pretty().join("\n")));
}

/** On a node's own host its logins are tested again, and a cached login failure must not contradict that test. */
async function explainLocally(agent: AgentClient): Promise<Finding[]> {
  const view = await readInformedView(agent);
  const refusals = await admission(view);
  const refresh = async (member: MemberView): Promise<MemberView> =>
    member.findings?.some(({ check }) => check === "login") ? recheck(agent, member) : member;
  const members = await Promise.all(view.members.map(refresh));
  return [...explain({ ...view, members }), ...refusals];
}

/** Multi-line text starts on a new line and is indented. */
function lines(text: string): string {
  const each = text.split("\n").map(printable);
  return each.length === 1 ? (each[0] ?? "") : ["", ...each].join("\n  ");
}

export function explain(view: NodeView): Finding[] {
  if (view.self.state === "removed") return [{ about: "Now", text: removed(view.self.name) }];
  const isPlanned = view.planned !== undefined && view.quorum && !view.isStopped;
  const wayOut = isPlanned ? waitForPlan : (wayOutOfOutage(view) ?? wayOutOfCommitWait(view));
  return [
    { about: "Now", text: now(view) },
    { about: "Failover", text: why(view) },
    ...(view.waitingFor === null ? [] : [{ about: "Waiting", text: view.waitingFor }]),
    ...(wayOut === null ? [] : [{ about: "What to do", text: wayOut }]),
    ...lastFailover(view),
    ...view.losses.map(({ atMs, text, advice }) => ({
      about: `Lost commits, reported at ${new Date(atMs).toISOString()}`,
      text: `${text}. ${advice}`,
    })),
    { about: "If the primary fails now", text: ifItFails(view) },
    ...view.members.flatMap((member) => memberTrouble(member, view)),
    ...view.members.flatMap(memberProblems),
    ...(view.self.diverged ? [{ about: view.self.name, text: divergedText }] : []),
    ...slotsOfPrimary(view),
    ...view.members.flatMap((member) => idleSlots(member)),
  ];
}

/** Tests from this host whether the other servers accept this node's logins. */
async function admission({ self, members }: NodeView): Promise<Finding[]> {
  if (members.find(({ name }) => name === self.name)?.role === "witness") return [];
  const others = members.filter(({ name, role }) => name !== self.name && role !== "stopped");
  const [closed, failed] = await Promise.all([findClosedNodes(others), findFailedNodes(others)]);
  const whileFirst = (name: string) => `${self.name}, which cannot replicate while ${name} is the primary`;
  return [
    ...closed.map((node) => ({
      about: node.name,
      text: `It rejects connections from ${whileFirst(node.name)}. These lines are missing\n${describeClosedNodes([node])}`,
    })),
    ...failed.map(({ name, isWrongPassword, why }) => ({
      about: name,
      text: isWrongPassword
        ? `It rejects the password of ${whileFirst(name)}. On ${self.name}, correct the file named by "passfile" in pg_replica.advertise_dsn.`
        : `Its agent responds, but its server is unreachable from ${whileFirst(name)} (${why}). Check its pg_replica.advertise_dsn, and that its port is open to ${self.name}.`,
    })),
  ];
}

function removed(name: string): string {
  return `${name} was removed from this cluster and no longer replicates; ask another node for the cluster's state. Stop its server. ${readmissionHint}`;
}

function now(view: NodeView): string {
  const { self } = view;
  if (!view.quorum) {
    return `${self.name} ${whyNoQuorum(view)}. Without a leader that a majority follows, no node can be promoted and a primary rejects writes.`;
  }
  const primary = healthyPrimary(view);
  if (primary !== undefined) return `${primary.name} is the primary.`;
  if (view.standbyCluster !== undefined) {
    return `This is a standby cluster of ${describeUpstream(view)}, so no node accepts writes. Its standby leader is ${standbyLeaderOf(view)?.name ?? "not running"}.`;
  }
  return "No node is known to accept writes.";
}

function why(view: NodeView): string {
  if (view.planned !== undefined && view.quorum) return `None is needed: ${view.planned}.`;
  const primary = healthyPrimary(view);
  switch (view.phase) {
    case "empty":
      return "The cluster has not had a primary yet: it is waiting for its first node.";
    case "recruit":
      return `A failover is under way: the nodes are finding out which has the most recent data. ${lastText(view, "begin")}`;
    case "promoted":
      return `${view.primary ?? "A node"} was chosen and is waiting until the old primary can no longer accept writes. ${lastText(view, "promote")}`;
    case "granted":
      return `${view.primary ?? "A node"} is being promoted, and will then accept writes.`;
    case "steady":
      if (!view.quorum) {
        return `This node cannot start one, because it ${whyNoQuorum(view)}. The other members may already have a new primary: ask one of them.`;
      }
      if (view.standbyCluster !== undefined)
        return 'None will start in a standby cluster. "pg_replica promote-cluster" gives it a primary.';
      if (primary !== undefined) return "None is under way: the primary is in contact with a majority.";
      if (view.paused) {
        return `None will start because automatic failover is paused; the cluster is waiting for ${view.primary ?? "the last primary"}. Run "pg_replica resume", or fail over now with "pg_replica failover --candidate NODE".`;
      }
      if (view.waitingFor !== null) return `None has begun: ${view.waitingFor}`;
      return `None has begun yet: ${view.primary ?? "the last primary"} has up to ${view.leaseMs} ms to respond.`;
  }
}

function lastText(view: NodeView, kind: string): string {
  return view.history.findLast((entry) => entry.kind === kind)?.text ?? "";
}

/** The entries of the last promotion, with their times. */
function lastFailover(view: NodeView): Finding[] {
  const begin = view.history.findLast((entry) => entry.kind === "begin");
  if (begin === undefined) return [];
  const first = firstStep(view.history.filter(({ index }) => index < begin.index)) ?? begin;
  const opened = view.history.find((entry) => entry.index > begin.index && entry.kind === "opened");
  const lastIndex = opened?.index ?? Number.POSITIVE_INFINITY;
  const entries = view.history.filter(
    ({ index, kind }) => index >= first.index && index <= lastIndex && steps.has(kind),
  );
  const text = entries.map((entry) => `${`+${entry.atMs - first.atMs}`.padStart(6)} ms  ${entry.text}`).join("\n");
  return [{ about: `The last change of primary, at ${new Date(first.atMs).toISOString()}`, text }];
}

const steps: ReadonlySet<string> = new Set([
  "handover",
  "release",
  "begin",
  "promote",
  "grant",
  "opened",
  "amendRecruit",
]);

/** Finds the entry that led to a `begin`, looking no further back than the previous change of primary or attempt at one. */
function firstStep(earlier: readonly HistoryEntry[]): HistoryEntry | undefined {
  const boundary = earlier.findLastIndex(({ kind }) => ["opened", "begin", "cancelHandover"].includes(kind));
  const since = earlier.slice(boundary + 1);
  return since.findLast(({ kind }) => kind === "handover") ?? since.findLast(({ kind }) => kind === "release");
}

function ifItFails(view: NodeView): string {
  if (!view.quorum) return `Unknown, because this node ${whyNoQuorum(view)}.`;
  if (view.paused)
    return 'No node takes over, because automatic failover is paused. Run "pg_replica resume" to enable it.';
  if (view.standbyCluster !== undefined)
    return "The standby leader follows the upstream's next primary. This cluster is never promoted automatically.";
  if (healthyPrimary(view) === undefined) return "The cluster has no primary.";
  const outlook = failoverOutlook(view);
  if (!outlook.ready) return `No node takes over: ${outlook.problem}. ${outlook.fix}`;
  const successor =
    outlook.candidates.join(" or ") + (outlook.candidates.length > 1 ? ", whichever has the most WAL," : "");
  if (view.synchronous === "quorum") return `${successor} takes over, and no acknowledged commit is lost.`;
  const refusals = outlook.refusals.map((text) => ` ${text}.`).join("");
  return `${successor} takes over; commits that no standby has received are lost (asynchronous mode).${refusals}`;
}

function slotsOfPrimary(view: NodeView): Finding[] {
  const left = slotsLeftBehind(view, null);
  if (view.primary === null || left === "") return [];
  const text = `These replication slots are not on every standby and must be recreated after a change of primary: ${left}.`;
  return [{ about: view.primary, text }];
}

/** A former primary keeps its slots after their consumers have moved to the new one. */
function idleSlots({ name, role, foreignSlots = [] }: MemberView): Finding[] {
  const idle = role === "standby" ? foreignSlots.filter(({ isIdle }) => isIdle) : [];
  if (idle.length === 0) return [];
  const drops = idle.map((slot) => `SELECT pg_drop_replication_slot('${slot.name}');`);
  const text = "Unused replication slots retain WAL on its disk. If they are no longer needed, run this on that node:";
  return [{ about: name, text: [text, ...drops].join("\n") }];
}

const divergedText =
  "It may hold rows that the cluster has lost, so /replica answers 503 until it follows the current primary.";

function memberProblems({ name, findings = [], mismatches = [] }: MemberView): Finding[] {
  const texts = [
    ...findings.filter(isProblem).map((finding) => `It ${describeFinding(finding)}. ${finding.fix}`),
    ...mismatches.map((finding) => `${finding.problem}. ${finding.fix}`),
  ];
  return texts.map((text) => ({ about: name, text }));
}

function memberTrouble(member: MemberView, view: NodeView): Finding[] {
  const isIdle = member.role === "standby" && member.state === "in recovery" && member.maintenance === undefined;
  // Not streaming is normal while there is no primary.
  if (isIdle && healthyPrimary(view) === undefined) return [];
  const trouble = troubleOf(member, view.leaseMs);
  return trouble === null ? [] : [{ about: member.name, text: trouble }];
}

function troubleOf(member: MemberView, leaseMs: number): string | null {
  if (member.planned !== undefined) return `It ${member.planned}.`;
  if (member.maintenance !== undefined) {
    const since = new Date(member.maintenance.sinceMs).toISOString();
    return `It has been in maintenance since ${since} (${member.state}). It will not be promoted, and no commit waits for it.`;
  }
  if (streamsWithoutConnections(member)) return `It ${withoutConnectionsText}.`;
  if (member.state === "unreachable" && member.lastSeenMs !== null && member.lastSeenMs <= leaseMs) {
    return "Its agent is running, but its server does not respond. See the server's log.";
  }
  if (member.state === "unreachable") {
    const heard = member.lastSeenMs === null ? "never" : `${Math.round(member.lastSeenMs / 1000)} s ago`;
    const why = member.connectionFailure;
    const more =
      why === undefined
        ? "Check that its host is up, its server is running and its raft_port is open."
        : `The last attempt to connect to its agent failed: ${why}`;
    return `It is unreachable (last seen: ${heard}). ${more}`;
  }
  if (member.state === "rejoining") {
    return "Its server is being rewound or re-cloned from the primary. The node votes, but cannot take over until it streams.";
  }
  if (member.role === "standby" && member.state === "in recovery" && member.tags.nofailover) {
    return "It is running but not streaming. A delayed standby first replays its local WAL; otherwise, see its server's log.";
  }
  if (member.role === "standby" && member.state !== "streaming") {
    return `It is running but not streaming (${member.state}). See its server's log, and run "pg_replica explain" on ${member.name} to check pg_hba.conf and the password.`;
  }
  if (member.raftRole === "learner") return "It is catching up and does not vote yet.";
  if (member.pendingRestart) {
    return `${member.role === "witness" ? "It" : "Its server"} needs a restart to apply ${pendingChanges(member)}.`;
  }
  return null;
}
