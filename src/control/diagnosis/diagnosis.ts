/** Combines the nodes' own findings with the problems that are visible only in the cluster's view. */

import { modeParameter } from "../config/parameters.js";
import { policyProblems } from "../config/policy-problems.js";
import { featureFindings } from "../features.js";
import { operationFindings } from "../operations/view.js";
import { bySeverity, type Finding, isProblem, type PlacedFinding, skipped, warning } from "../values/findings.js";
import { singleCopy } from "../view/copies.js";
import { lossFindings } from "../view/losses.js";
import type { MemberView, NodeView } from "../view/node-view.js";
import { healthyPrimary, leadingMember, streamsWithoutConnections, withoutConnectionsText } from "../view/progress.js";
import { findCauses } from "./causes.js";
import { describeRemoval, lockoutHint, readmissionHint } from "./exclusion.js";
import { failoverOutlook, isAgentAlive, isServerClosed } from "./outlook.js";
import { waitForPlan, wayOutOfAbsence, wayOutOfCommitWait, wayOutOfOutage, wayOutOfStoppedServer } from "./way-out.js";

/** The public form of a finding, as `doctor`, `pg_replica.readiness()` and the page show it. */
export interface Diagnosis extends Omit<PlacedFinding, "peer" | "publicProblem" | "facts"> {
  /** The finding with the same cause under which `doctor` and the page show this one. That is never part of a third. */
  readonly part_of?: Pick<PlacedFinding, "node" | "check" | "subject">;
}

const noResults = skipped("node", "the node has reported no results", "Wait a few seconds.");

/** Returns all findings, the most severe first. */
export function diagnose(view: NodeView): Diagnosis[] {
  const findings = gather(view).sort(bySeverity);
  const causes = findCauses(findings, view);
  const diagnoses = findings.map((finding) => {
    const { node, check, subject, blocks, problem, fix } = finding;
    const cause = causes.get(finding);
    const part = cause && { part_of: { node: cause.node, check: cause.check, subject: cause.subject } };
    // Only the view's own `planned` excuses a lack of writes. Work on one member does not.
    const isExcused = finding.level === "error" && !blocks.includes("writes") && isPlanned(cause, view);
    return { node, check, level: isExcused ? "warning" : finding.level, subject, blocks, problem, fix, ...part };
  });
  return diagnoses.sort(bySeverity);
}

/** True for the finding about a member that is down for planned work. */
function isPlanned(cause: PlacedFinding | undefined, { members }: NodeView): boolean {
  return cause?.check === "node" && members.some(({ name, planned }) => name === cause.node && planned !== undefined);
}

function gather(view: NodeView): PlacedFinding[] {
  const { name, state } = view.self;
  // A removed node knows only the cluster's past.
  if (state === "removed")
    return [{ ...warning("node", name, describeRemoval(name), readmissionHint), level: "error", node: name }];
  const ofCluster = [
    ...clusterFindings(view),
    ...copyFindings(view),
    ...lossFindings(view.losses),
    ...topologyFindings(view),
    ...operationFindings(view),
    ...featureFindings(view),
  ];
  const ofMembers = view.members.flatMap((member) =>
    memberFindings(member, view).map((finding) => ({
      ...(keepsClientsOut(finding, member, view) ? blockingWrites(finding) : finding),
      node: member.name,
    })),
  );
  return [...ofCluster.map((finding) => ({ ...finding, node: null })), ...ofMembers];
}

function blockingWrites(finding: Finding): Finding {
  return { ...finding, level: "error", blocks: [...finding.blocks, "writes"] };
}

/** True if the cluster has a primary, but this finding of `member` may keep clients from writing to it. */
function keepsClientsOut(finding: Finding, member: MemberView, view: NodeView): boolean {
  const { check, level, subject, blocks, peer } = finding;
  const primary = healthyPrimary(view);
  if (primary === undefined || !isProblem(finding)) return false;
  if (member !== primary) return blocks.includes("connection") && peer === primary.id && isServerClosed(primary, view);
  if (check === "shutdown" || (check === "settings" && subject === "default_transaction_read_only")) return true;
  // A pooler's finding with a peer is about a standby.
  return level === "error" && peer === undefined && ["address", "unresponsive", "storage", "pooler"].includes(check);
}

function clusterFindings(view: NodeView): Finding[] {
  const outlook = failoverOutlook(view);
  const remedy = wayOutOfCommitWait(view);
  const waiting = warning("waiting", "cluster", view.waitingFor ?? "", remedy ?? 'Run "pg_replica explain".');
  const blockedCommits = remedy === null ? [] : [blockingWrites(waiting)];
  if (outlook.ready) return remedy === null && view.waitingFor ? [waiting] : blockedCommits;
  if (view.planned !== undefined && view.quorum) {
    const fix = view.isStopped ? wayOutOfOutage(view) : null;
    const blocks = view.standbyCluster ? ["failover"] : ["failover", "writes"];
    return [{ ...warning("failover", "cluster", view.planned, fix ?? waitForPlan), blocks }];
  }
  const failover: Finding = {
    check: "failover",
    level: "error",
    subject: "cluster",
    blocks: ["failover"],
    problem: outlook.problem,
    fix: wayOutOfOutage(view) ?? outlook.fix,
  };
  const lacksPrimary = view.standbyCluster === undefined && (!view.quorum || healthyPrimary(view) === undefined);
  return [lacksPrimary ? blockingWrites(failover) : failover, ...blockedCommits];
}

function copyFindings(view: NodeView): Finding[] {
  const single = singleCopy(view);
  if (single === null || single.isChosen) return [];
  const fix = view.lacksChosenMode
    ? `Run "pg_replica config set ${modeParameter}=quorum". To stay asynchronous, so that a failover can lose commits, set it to async instead.`
    : "Start a standby, or end its maintenance. It confirms commits when it has caught up. Until then, losing the primary's disk loses commits.";
  return [warning("copies", "cluster", `commits have only one copy: ${single.why}`, fix)];
}

/** A policy is checked when it is set, but the members and their tags can change afterwards. */
function topologyFindings({ policies = {}, members, synchronous }: NodeView): Finding[] {
  const nodes = members.filter(({ role }) => role !== "witness");
  const orphans = nodes.filter(
    ({ tags }) => tags.replicatefrom && !nodes.some(({ name }) => name === tags.replicatefrom),
  );
  return [
    ...policyProblems(policies, nodes, synchronous === "quorum").map(({ path, cause, hint }) =>
      warning("topology", path.join("."), `${path.join(".")}: ${cause}`, hint),
    ),
    ...orphans.map(({ name, tags }) =>
      warning(
        "topology",
        name,
        `node "${name}" is tagged replicatefrom=${tags.replicatefrom}, which is not a data node`,
        "Correct pg_replica.tags on that node.",
      ),
    ),
  ];
}

/** A peer that knows that it has moved explains why it cannot be reached. */
function withPeerFix(finding: Finding, { members }: NodeView): Finding {
  const isPooler = finding.check === "pooler";
  if (finding.check !== "login" && finding.check !== "link" && !isPooler) return finding;
  const peer = members.findLast(({ id, name }) => (isPooler ? id === finding.peer : name === finding.subject));
  const move = peer?.findings?.find(({ check, level }) => check === "address" && (!isPooler || level === "error"));
  return move === undefined ? finding : { ...finding, fix: move.fix };
}

function ownFindings({ findings = [noResults], mismatches = [] }: MemberView, view: NodeView): Finding[] {
  return [...findings, ...mismatches].map((finding) => withPeerFix(finding, view));
}

function memberFindings(member: MemberView, view: NodeView): readonly Finding[] {
  const { name, state, maintenance } = member;
  const down = (problem: string, fix: string): Finding => ({
    ...warning("node", name, problem, fix),
    level: maintenance === undefined ? "error" : "warning",
  });
  if (member.planned !== undefined) {
    const progress = member.rejoinPercent === undefined ? "" : ` (${member.rejoinPercent} %)`;
    return [warning("node", name, `the node ${member.planned}${progress}`, waitForPlan), ...ownFindings(member, view)];
  }
  if (!isAgentAlive(member, view)) {
    const cause = member.connectionFailure === undefined ? "" : `: ${member.connectionFailure}`;
    const fix = lockoutHint({ ...view, members: [member] }) ?? wayOutOfAbsence(name, view);
    return [down(`the agent is unreachable${cause}`, fix)];
  }
  const findings = ownFindings(member, view);
  if (streamsWithoutConnections(member))
    return [warning("node", name, `the standby ${withoutConnectionsText}`, "Wait for that transaction."), ...findings];
  if (member.role === "stopped") {
    return [
      down(`the server is ${state === "running" ? "fenced" : state}`, wayOutOfStoppedServer(member, view)),
      ...findings,
    ];
  }
  // A standby leader reports its own problems with the upstream.
  const leader = leadingMember(view);
  if (member.role === "standby" && state !== "streaming" && leader !== undefined && leader !== member) {
    return [
      warning(
        "node",
        name,
        `the standby is not streaming from the ${view.standbyCluster ? "standby leader" : "primary"}`,
        "See the server log on this node.",
      ),
      ...findings,
    ];
  }
  return findings;
}
