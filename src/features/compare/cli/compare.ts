/** `pg_replica compare`: chooses the nodes, runs the comparison through their agents, and records its result on them. */

import { setTimeout as sleep } from "node:timers/promises";
import { type AgentClient, memberNamed, readInformedView } from "../../../cli/client/agent-client.js";
import { CliError, describeError, exitCodes } from "../../../cli/errors.js";
import { type Format, printable } from "../../../cli/output/formats.js";
import { ProgressBar } from "../../../cli/output/progress.js";
import type { Terminal } from "../../../cli/output/terminal.js";
import type { MemberView, NodeView } from "../../../control/view/node-view.js";
import { leadingMember } from "../../../control/view/progress.js";
import { method } from "../state/reads.js";
import type { Subject } from "../state/record.js";
import { isDisputedData } from "./advice.js";
import { type Finished, isCleared } from "./clearing.js";
import { Comparison, type Omission } from "./comparison.js";
import { counted, formatReport, headlinesOf, type Report, reportOf } from "./report.js";
import type { Selection } from "./selection.js";

export interface CompareOptions {
  readonly nodes: readonly string[];
  readonly selection: Selection;
  readonly bytesPerSecond: number;
  readonly patienceMs: number;
  readonly format: Format;
}

/** Without a terminal, a small database prints no progress, so that a cluster with hundreds of them stays readable. */
const leastProgressBytes = 100 * 1024 * 1024;
/** A sound node can work this long on a request, which does not count as waiting. */
const workMs = 5000;

/** @throws CliError after printing the report, unless everything that can be compared is equal */
export async function runCompare(agent: AgentClient, options: CompareOptions, terminal: Terminal): Promise<void> {
  const { selection, bytesPerSecond, patienceMs } = options;
  const view = await readInformedView(agent);
  const { primary, standbys, omissions } = chooseNodes(view, options.nodes);
  const unrecorded = new Map<string, string>();
  const record = (node: string, add: readonly Subject[], clear: readonly Subject[]) =>
    agent.call("recordDifferences", { node, add, clear }).catch((error: unknown) => {
      if (add.length + clear.length > 0) unrecorded.set(node, describeError(error));
      return [];
    });
  // Fail at once if this caller or this cluster cannot compare at all.
  await agent.call("recordDifferences", { node: primary, add: [], clear: [] });
  const bar = new ProgressBar(terminal);
  const comparison = new Comparison({
    primary,
    standbys,
    selection,
    bytesPerSecond,
    patienceMs,
    send: (node, request, order) =>
      within(patienceMs + workMs, agent.call("readForComparison", { node, method, request, order })),
    now: () => performance.now(),
    sleep,
    onProgress(database, doneBytes, totalBytes) {
      if (!terminal.interactive && totalBytes < leastProgressBytes) return;
      bar.update(`comparing ${printable(database)}`, { doneBytes, totalBytes });
    },
    onSuspect: async (node, subject) => void (await record(node, [subject], [])),
  });
  await comparison.run().finally(() => bar.end());
  const [unknown] = comparison.unknownDatabases;
  if (unknown !== undefined) {
    throw new CliError("bad-usage", `database "${printable(unknown)}" does not exist`, "Check --database.");
  }
  const { differences, selected, excluded, tableCount: tables } = comparison;
  const finished: Finished = {
    primary,
    standbys,
    selection,
    differences,
    selected,
    excluded,
    omissions: comparison.omissions,
  };
  for (const node of comparison.isInterrupted ? [] : [primary, ...comparison.standbys]) {
    const cleared = (await record(node, [], [])).filter((subject) => isCleared(finished, node, subject));
    if (cleared.length > 0) await record(node, [], cleared);
  }
  const unmatched = [...comparison.unknownTables].map(
    (table): Omission => ({ node: null, database: null, table, reason: "no such table was found", is_expected: false }),
  );
  const notCompared = [...omissions, ...comparison.omissions, ...unmatched];
  const bytes = Math.round(comparison.bytes);
  const report = reportOf({ primary, tables, bytes, differences, not_compared: notCompared }, standbys);
  const allStandbys = view.members.flatMap(({ name, role }) => (name === primary || role === "witness" ? [] : name));
  const { isLimited, unfinishedTables } = comparison;
  terminal.print(
    formatReport(report, { standbys: allStandbys, isLimited, unfinishedTables }, options.format, terminal),
  );
  for (const [node, why] of unrecorded) terminal.note(`warning: could not record the result on node "${node}": ${why}`);
  const isMisspelled = comparison.omissions.every(({ is_expected }) => is_expected);
  requireEqual(report, isMisspelled ? [...comparison.unknownTables] : []);
}

function within<T>(ms: number, answer: Promise<T>): Promise<T> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => reject(new Error("its agent did not answer in time")), ms);
    answer.then(resolve, reject).finally(() => clearTimeout(timer));
  });
}

/** @throws CliError */
export function chooseNodes(view: NodeView, named: readonly string[]) {
  const primary = leadingMember(view);
  if (primary === undefined) {
    throw new CliError(
      "no-primary",
      "the cluster has no primary to compare with",
      "Try again later.",
      exitCodes.failed,
    );
  }
  const members = named.length === 0 ? view.members : [...new Set(named)].map((name) => memberNamed(view, name));
  const standbys: string[] = [];
  const omissions: Omission[] = [];
  for (const member of members.filter(({ name }) => name !== primary.name)) {
    const omitted = whyOmitted(member, named.length > 0);
    if (omitted === null) standbys.push(member.name);
    else omissions.push({ node: member.name, database: null, table: null, ...omitted });
  }
  if (standbys.length > 0) return { primary: primary.name, standbys, omissions };
  const reasons = omissions.map(({ node, reason }) => `; node "${node}": ${reason}`).join("");
  const exitCode = omissions.every(({ is_expected }) => is_expected) ? exitCodes.refused : exitCodes.failed;
  const message = `there is no standby to compare with node "${primary.name}"${reasons}`;
  throw new CliError("no-standby", message, 'See "pg_replica list".', exitCode);
}

function whyOmitted(member: MemberView, isNamed: boolean): Pick<Omission, "reason" | "is_expected"> | null {
  if (member.role === "witness") return { reason: "a witness has no data", is_expected: true };
  if (member.tags.delayed && !isNamed) {
    return { reason: "a delayed standby is compared only if --node names it", is_expected: true };
  }
  // A server that is reported as stopped or starting may be back by now.
  const isAway = ["unreachable", "rejoining", "cloning", "removed"].includes(member.state);
  return isAway ? { reason: `it is ${member.state}`, is_expected: false } : null;
}

/** @throws CliError */
function requireEqual(report: Report, unknownTables: readonly string[]): void {
  const { result } = report;
  if (result === "different") {
    const caution = report.differences.some(isDisputedData)
      ? " Save the standbys' rows before you query these tables on the primary."
      : "";
    const hint = `Nothing was repaired.${caution} See docs/operating/compare.md.`;
    throw new CliError("different", `${counted(headlinesOf(report).length, "difference")} found`, hint);
  }
  if (unknownTables[0] !== undefined) {
    const hint = "Give NAME or SCHEMA.NAME, in the case in which it is stored.";
    throw new CliError("bad-usage", `table "${printable(unknownTables[0])}" does not exist`, hint);
  }
  if (result === "incomplete") {
    const hint =
      "No difference was found in the rest. Remove the listed causes or leave those parts out, and compare again. To wait longer for a standby or a lock, raise --timeout.";
    throw new CliError("incomplete", "some data could not be compared", hint, exitCodes.failed);
  }
}
