/** Arranges the findings for a person: one entry for each cause, and verdicts that begin with the worst truth. */

import { majorityOf } from "../state/queries.js";
import { bySeverity, type Finding } from "../values/findings.js";
import { byOrder } from "../values/order.js";
import { describeSingleCopy, singleCopy } from "../view/copies.js";
import type { NodeView } from "../view/node-view.js";
import { hasVote, healthyPrimary } from "../view/progress.js";
import type { Diagnosis } from "./diagnosis.js";
import { describeWritesInMinority } from "./minority.js";
import { describeOutlook, isAgentAlive, type Outlook, wouldTakeLong } from "./outlook.js";

export interface Problem {
  /** The worst level of the cause and its parts. */
  readonly level: Finding["level"];
  readonly cause: Diagnosis;
  /** The findings that are `part_of` the cause. */
  readonly parts: readonly Diagnosis[];
  /** The cause's fix, and then those that remain if it cannot be applied or does not help. */
  readonly fixes: readonly string[];
  /** One line for each distinct problem among the parts. */
  readonly effects: readonly string[];
}

export interface DoctorVerdict {
  readonly level: "error" | "warning" | "ok";
  readonly text: string;
}

/** Returns the most severe first, and within a level in the order of repair. */
export function groupByCause(findings: readonly Diagnosis[]): Problem[] {
  const causes = findings.filter(({ part_of }) => part_of === undefined);
  const causeOf = ({ part_of: of }: Diagnosis) =>
    of && causes.find(({ node, check, subject }) => node === of.node && check === of.check && subject === of.subject);
  return causes
    .map((cause) => {
      const parts = findings.filter((finding) => causeOf(finding) === cause);
      const [worst = cause] = [cause, ...parts].sort(bySeverity);
      const fixes = [cause, ...parts.filter((part) => hasFurtherRemedy(part, cause))].map(({ fix }) => fix);
      return { level: worst.level, cause, parts, fixes: [...new Set(fixes)], effects: describeEffects(parts) };
    })
    .sort((a, b) => bySeverity(a, b) || byRepairOrder(areaOf(a), areaOf(b)));
}

/** Keep a part's fix if it works while the cause remains. */
function hasFurtherRemedy(part: Diagnosis, cause: Diagnosis): boolean {
  return (
    (isOutage(part) && !isPlanned(part)) ||
    (part.check === "node" && part.level === "error" && part.node === cause.node)
  );
}

function isOutage({ node, blocks }: Diagnosis): boolean {
  return node === null && blocks.includes("writes");
}

/** The nodes come first, because the ways out of an outage can lose commits. Proxies and backups need a primary. */
const byRepairOrder = byOrder("node", "outage", "service");

function areaOf({ cause: { check } }: Problem) {
  if (check === "pooler" || check === "backup") return "service";
  return check === "failover" || check === "waiting" ? "outage" : "node";
}

/** A check that could not run says nothing that the cause does not. */
function describeEffects(parts: readonly Diagnosis[]): string[] {
  const known = parts.filter(({ level }) => level !== "unknown");
  return [...new Set(known.map(({ problem }) => problem))].map((problem) => {
    const alike = known.filter((part) => part.problem === problem);
    const nodes = [...new Set(alike.flatMap(({ node }) => node ?? []))];
    if (nodes.length > 0) return `${nodes.length === 1 ? "node" : "nodes"} ${nodes.join(", ")}: ${problem}`;
    const isOutlook = alike.some((part) => part.check === "failover" && !isOutage(part));
    return isOutlook ? `a failover would not work: ${problem}` : problem;
  });
}

/** Returns the worst first. An error always has a verdict, so that good news never leads a report that fails. */
export function verdictsOf(view: NodeView, outlook: Outlook, problems: readonly Problem[]): DoctorVerdict[] {
  const findings = problems.flatMap(({ cause, parts }) => [cause, ...parts]);
  const outage = findings.find(isOutage);
  const closed = findings.find(({ blocks }) => blocks.includes("writes"));
  const blocksRestore = ({ blocks }: Diagnosis) => blocks.includes("restore");
  const [unrestorable] = findings.filter(blocksRestore).sort(bySeverity);
  const verdicts: DoctorVerdict[] = [];
  const add = (level: DoctorVerdict["level"], text: string) => verdicts.push({ level, text });

  if (outage) add(isPlanned(outage) ? "warning" : "error", describeOutage(outage, view));
  else if (closed) add("error", `Clients may be unable to write: ${describe(closed)}.`);
  if (unrestorable?.level === "error") add("error", `The backups cannot be relied on: ${unrestorable.problem}.`);
  if (!outlook.ready && outage?.check !== "failover")
    add(isPlanned(failoverIn(problems)) ? "warning" : "error", describeOutlook(outlook));
  const other = verdicts.every(({ level }) => level !== "error")
    ? problems.find(({ level }) => level === "error")
    : undefined;
  if (other) add("error", `The cluster needs repair: ${describe(other.cause)}.`);
  const single = singleCopy(view);
  if (single && !single.isChosen) add("warning", describeSingleCopy(single));
  if (unrestorable?.level === "warning") add("warning", `Nothing can be restored yet: ${unrestorable.problem}.`);
  if (outlook.ready) add(wouldTakeLong(outlook) ? "warning" : "ok", describeOutlook(outlook));
  return verdicts.sort(byLevel);
}

const byLevelName = byOrder("error", "warning", "ok");
const byLevel = (a: DoctorVerdict, b: DoctorVerdict) => byLevelName(a.level, b.level);

/** The `failover` finding is an error, unless planned work has caused it. */
function isPlanned(finding: Diagnosis | undefined): boolean {
  return finding?.check === "failover" && finding.level === "warning";
}

function failoverIn(problems: readonly Problem[]): Diagnosis | undefined {
  return problems.flatMap(({ cause, parts }) => [cause, ...parts]).find(({ check }) => check === "failover");
}

function describeOutage(outage: Diagnosis, view: NodeView): string {
  if (!view.quorum) return describeWritesInMinority(view);
  if (isPlanned(outage)) return `Writes are paused: ${outage.problem}.`;
  return `${mayBeCutOff(view) ? "Writes may have stopped" : "No node accepts writes"}: ${outage.problem}.`;
}

/**
 * Says that the primary accepts writes, and whether that is in danger. People read this line before the `verdicts`.
 * Returns null in a standby cluster, and if writes may have stopped, which the first verdict then says.
 */
export function writesVerdict(view: NodeView, outlook: Outlook, problems: readonly Problem[]): DoctorVerdict | null {
  const primary = healthyPrimary(view);
  const blocksWrites = ({ cause, parts }: Problem) => [cause, ...parts].some(({ blocks }) => blocks.includes("writes"));
  if (primary === undefined || view.isStopped || view.self.state === "removed" || problems.some(blocksWrites))
    return null;
  const accepts = `${primary.name} accepts writes`;
  if (!outlook.ready && !isPlanned(failoverIn(problems)))
    return { level: "error", text: `${accepts}, but ${describeDanger(view, problems)}.` };
  if (problems.some(({ level }) => level === "error"))
    return { level: "error", text: `${accepts}, but the cluster has a problem.` };
  const work = view.members.flatMap(({ name, planned }) => (planned === undefined ? [] : `${name} ${planned}`));
  return work.length > 0
    ? { level: "warning", text: `${accepts}, while ${work.join(" and ")}.` }
    : { level: "ok", text: `${accepts}.` };
}

/** For a cluster that could not fail over. A silent node is not called down if a broken link explains its silence. */
function describeDanger(view: NodeView, problems: readonly Problem[]): string {
  const voters = view.members.filter(hasVote);
  const isCause = (name: string) => problems.some(({ cause }) => cause.node === name && cause.check === "node");
  const down = voters.filter((voter) => !isAgentAlive(voter, view) && isCause(voter.name)).map(({ name }) => name);
  if (down.length === 0 || voters.length - down.length > majorityOf(voters.length))
    return "would not be replaced if it failed";
  return down.length === 1
    ? `a second failure would stop them: ${down[0]} is down`
    : `another failure would stop them: ${down.join(" and ")} are down`;
}

/** True if the cluster could have a working primary that this node does not hear. */
function mayBeCutOff(view: NodeView): boolean {
  const primary = view.members.findLast(({ name }) => name === view.primary);
  return view.phase === "steady" && primary !== undefined && !isAgentAlive(primary, view);
}

/** The primary only passes on the findings about poolers. */
function describe({ node, check, problem }: Diagnosis): string {
  return node === null || check === "pooler" ? problem : `on node ${node}, ${problem}`;
}
