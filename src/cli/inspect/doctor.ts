/** `pg_replica doctor`: has every node run its readiness checks now, and prints the cause and fix of each problem. */

import { examine, withFindings } from "../../agent/commands/examination.js";
import { type Diagnosis, diagnose } from "../../control/diagnosis/diagnosis.js";
import { completeFindings } from "../../control/diagnosis/older-releases.js";
import { describeOutlook, failoverOutlook } from "../../control/diagnosis/outlook.js";
import {
  type DoctorVerdict,
  groupByCause,
  type Problem,
  verdictsOf,
  writesVerdict,
} from "../../control/diagnosis/problems.js";
import { siteLosses } from "../../control/diagnosis/site-loss.js";
import { promotionOutlook } from "../../control/standby-cluster/outlook.js";
import { bySeverity, type Finding, unchecked } from "../../control/values/findings.js";
import { commitCopies, describeSingleCopy, singleCopy } from "../../control/view/copies.js";
import type { MemberView } from "../../control/view/node-view.js";
import { parseFindings } from "../../transport/schemas.js";
import {
  type AgentClient,
  explainByLastError,
  findAgent,
  readView,
  type TargetOptions,
} from "../client/agent-client.js";
import { CliError, exitCodes } from "../errors.js";
import { cliFeatures } from "../features.js";
import { formatted, parseFormat, printable } from "../output/formats.js";
import type { Terminal } from "../output/terminal.js";
import { sectionOf } from "./checks.js";

export interface DoctorFlags extends TargetOptions {
  readonly format?: string;
  /** Also fail on warnings and on checks that could not run. */
  readonly strict?: boolean;
  /** For `setup`, which says itself that the cluster has too few nodes for a failover. Its new standby is about to confirm commits. */
  readonly isBeingBuilt?: boolean;
}

const columns = ["node", "check", "level", "subject", "blocks", "problem", "fix"];

/**
 * No action clears a past loss, the pools may never be busy at the same time, and a subscription may be disabled on
 * purpose. These warnings must not stop a script that waits for a healthy cluster.
 */
const lasting: ReadonlySet<string> = new Set(["loss", "pools", "subscriptions"]);

/** @throws CliError after printing the report, if it contains errors */
export async function runDoctor(flags: DoctorFlags, terminal: Terminal): Promise<void> {
  const format = parseFormat(flags.format ?? "pretty");
  const agent = await findAgent(flags).catch(async (error: unknown) => {
    // That check gives up root, which `setup` still needs.
    const mayCheckHost = flags.socket === undefined && flags.isBeingBuilt === undefined;
    if (error instanceof CliError && error.code === "no-agent" && mayCheckHost)
      if (await checkWithoutNode(format, flags.strict === true, terminal)) return null;
    throw error;
  });
  if (agent === null) return;
  const view = await examine(
    () => readView(agent),
    (node) => freshFindings(agent, node),
  );
  // Between two exits, an agent sees only that it lacks a majority.
  const exit = view.quorum || agent.remote ? null : await explainByLastError(agent.where, flags.pgdata, "no-agent");
  if (exit !== null) throw exit;
  const { members } = view;
  const outlook = failoverOutlook(view);
  const findings = [...diagnose(view)].sort(bySeverity);
  const problems = groupByCause(findings).filter(
    ({ cause, parts }) => !(flags.isBeingBuilt && ["failover", "copies"].includes(cause.check) && parts.length === 0),
  );
  const sites = siteLosses(view);
  const promotion = view.standbyCluster && promotionOutlook(view, await commitAges(agent, members));
  const verdicts = withPromotion(verdictsOf(view, outlook, problems), promotion);
  const report = {
    failover_ready: outlook.ready,
    candidates: outlook.ready ? outlook.candidates : [],
    summary: describeOutlook(outlook),
    commit_copies: commitCopies(view),
    verdicts,
    findings,
    sites,
    ...cliFeatures.merge((feature) => feature.doctor?.(view)?.data),
    ...(promotion && { promotion }),
  };
  const writes = writesVerdict(view, outlook, problems);
  const single = singleCopy(view);
  const heading = [
    [...(writes === null ? [] : [writes]), ...verdicts]
      .map(({ level, text }) => paintFor(level, terminal)(printable(text)))
      .join("\n"),
    ...(single?.isChosen ? [printable(describeSingleCopy(single))] : []),
    ...sites.map(({ text }) => printable(text)),
  ];
  const passed = `All checks passed on ${printable(members.map(({ name }) => name).join(", "))}.`;
  const pretty = () =>
    [
      ...(flags.isBeingBuilt ? [] : heading),
      ...cliFeatures.parts.flatMap((feature) => feature.doctor?.(view)?.lines.map(printable).join("\n") ?? []),
      ...problems.map((problem) => prettyProblem(problem, terminal)),
      ...(problems.length === 0 ? [passed] : []),
    ].join("\n\n");
  terminal.print(formatted(format, report, tableOf(findings), pretty));

  failIfAny(problems.filter(({ level, cause }) => level === "error" || (flags.strict && !lasting.has(cause.check))));
  // A script that waits for a healthy cluster must not go on to the next node yet.
  const isUnfinished = !outlook.ready || members.some(({ planned, role }) => planned && role === "stopped");
  if (isUnfinished && !flags.isBeingBuilt)
    throw new CliError("not-ready", "planned work has not finished", "Try again later.", exitCodes.refused);
}

/** A standby cluster exists to be promoted, so a promotion that would fail comes before any good news. */
function withPromotion(
  verdicts: readonly DoctorVerdict[],
  promotion: { readonly ready: boolean; readonly summary: string } | undefined,
): readonly DoctorVerdict[] {
  if (promotion === undefined) return verdicts;
  const all = [...verdicts, { level: promotion.ready ? "ok" : "error", text: promotion.summary } as const];
  return all.sort((a, b) => Number(a.level === "ok") - Number(b.level === "ok"));
}

/** Returns false if no feature runs on this machine. @throws CliError after printing the report, if it contains errors */
async function checkWithoutNode(
  format: ReturnType<typeof parseFormat>,
  isStrict: boolean,
  terminal: Terminal,
): Promise<boolean> {
  const results = await Promise.all(cliFeatures.parts.map((feature) => feature.checkWithoutNode?.()));
  const checked = results.flatMap((result) => result ?? []);
  if (checked.length === 0) return false;
  const findings = checked.flatMap((report) => report.findings.map((finding) => ({ node: null, ...finding })));
  const verdicts = checked.map(({ subject, findings: own }) =>
    own.some(({ level }) => level === "error")
      ? `The ${subject} does not work.`
      : `The ${subject} accepts connections.`,
  );
  const summary = `${verdicts.join(" ")} To check the cluster, run this command on a node.`;
  const problems = groupByCause(findings);
  const pretty = () =>
    [printable(summary), ...problems.map((problem) => prettyProblem(problem, terminal))].join("\n\n");
  terminal.print(formatted(format, { summary, findings }, tableOf(findings), pretty));
  failIfAny(problems.filter(({ level }) => level === "error" || isStrict));
  return true;
}

function tableOf(findings: readonly Diagnosis[]): Parameters<typeof formatted>[2] {
  return [columns, findings.map(({ part_of: _, ...finding }) => ({ ...finding, blocks: finding.blocks.join(",") }))];
}

function failIfAny({ length: failed }: readonly Problem[]): void {
  if (failed > 0)
    throw new CliError("not-ready", `${failed} ${failed === 1 ? "problem" : "problems"} found`, "", exitCodes.refused);
}

async function commitAges(agent: AgentClient, members: readonly MemberView[]): Promise<Map<string, number>> {
  const standbys = members.filter(({ role }) => role === "standby");
  const ages = standbys.map(async ({ name: node }) => {
    const atMs = (await agent.call("nodeView", { node }).catch(() => null))?.self.replayedCommitAtMs;
    return atMs === undefined ? [] : [[node, Date.now() - atMs] as const];
  });
  return new Map((await Promise.all(ages)).flat());
}

/** Checks the named node, or the agent's own. A failure to ask is returned as a finding of level "unknown". */
export async function freshFindings(agent: AgentClient, node?: string): Promise<readonly Finding[]> {
  try {
    return completeFindings(parseFindings(await agent.call("check", { node })));
  } catch (error) {
    return [unchecked(error)];
  }
}

export async function recheck(agent: AgentClient, member: MemberView): Promise<MemberView> {
  return withFindings(member, await freshFindings(agent, member.name));
}

function paintFor(level: Problem["level"] | DoctorVerdict["level"], { colors }: Terminal): (text: string) => string {
  return { error: colors.red, warning: colors.yellow, unknown: colors.dim, ok: colors.green }[level];
}

function prettyProblem({ level, cause, fixes, effects }: Problem, terminal: Terminal): string {
  const { node, check, blocks, problem } = cause;
  const blocked = blocks.length === 0 || node === null ? "" : `, blocks ${blocks.join(", ")}`;
  const title = `${node === null ? "cluster" : `node ${node}`} (${check}${blocked})`;
  const field = (label: string, lines: readonly string[]) =>
    lines.map((line, index) => `  ${(index === 0 ? label : "").padEnd(7)}${printable(line)}`);
  return [
    `${paintFor(level, terminal)(level.toUpperCase())} ${printable(title)}`,
    ...field("Cause:", [problem]),
    ...field("Fix:", fixes),
    ...field("Also:", effects),
    ...field("See:", [sectionOf(check)]),
  ].join("\n");
}
