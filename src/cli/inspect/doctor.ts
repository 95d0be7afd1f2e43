/** `pg_replica doctor`: has every node run its readiness checks now, and prints the cause and fix of each problem. */

import { examine, withFindings } from "../../agent/commands/examination.js";
import { type Diagnosis, diagnose } from "../../control/api/diagnosis.js";
import { describeOutlook, failoverOutlook } from "../../control/api/outlook.js";
import { siteLosses } from "../../control/api/site-loss.js";
import { promotionOutlook } from "../../control/standby/outlook.js";
import { type Finding, skipped } from "../../control/values/findings.js";
import type { MemberView } from "../../control/view/node-view.js";
import { parseFindings } from "../../transport/schemas.js";
import { type AgentClient, findAgent, readView, type TargetOptions } from "../client/agent-client.js";
import { isUnknownCommand } from "../client/preflight.js";
import { CliError, exitCodes } from "../errors.js";
import { cliFeatures } from "../features.js";
import { formatted, parseFormat, printable } from "../output/formats.js";
import type { Terminal } from "../output/terminal.js";
import { sectionOf } from "./checks.js";

export interface DoctorFlags extends TargetOptions {
  readonly format?: string;
  /** Also fail on warnings and on checks that could not run. */
  readonly strict?: boolean;
  /** For `setup`, which says itself that the cluster has too few nodes for a failover. */
  readonly isBeingBuilt?: boolean;
}

const columns = ["node", "check", "level", "subject", "blocks", "problem", "fix"];

/** @throws CliError after printing the report, if it contains errors */
export async function runDoctor(flags: DoctorFlags, terminal: Terminal): Promise<void> {
  const format = parseFormat(flags.format ?? "pretty");
  const agent = await findAgent(flags).catch(async (error: unknown) => {
    if (error instanceof CliError && error.code === "no-agent" && flags.socket === undefined)
      if (await checkWithoutNode(format, flags.strict === true, terminal)) return null;
    throw error;
  });
  if (agent === null) return;
  const view = await examine(
    () => readView(agent),
    (node) => freshFindings(agent, node),
  );
  const { members } = view;
  const outlook = failoverOutlook(view);
  const findings = diagnose(view).filter(({ check }) => !(flags.isBeingBuilt && check === "failover"));
  const summary = describeOutlook(outlook);
  const sites = siteLosses(view);
  const promotion = view.standbyCluster && promotionOutlook(view, await commitAges(agent, members));
  const report = {
    failover_ready: outlook.ready,
    candidates: outlook.ready ? outlook.candidates : [],
    summary,
    findings,
    sites,
    ...cliFeatures.merge((feature) => feature.doctor?.(view)?.data),
    ...(promotion && { promotion }),
  };
  const verdicts = [
    terminal.colors[outlook.ready ? "green" : "red"](printable(summary)),
    ...(promotion ? [terminal.colors[promotion.ready ? "green" : "red"](printable(promotion.summary))] : []),
    ...sites.map(({ text }) => printable(text)),
  ];
  const pretty = () =>
    [
      ...(flags.isBeingBuilt ? [] : verdicts),
      ...cliFeatures.parts.flatMap((feature) => feature.doctor?.(view)?.lines.map(printable).join("\n") ?? []),
      ...(findings.length === 0
        ? [`All checks passed on ${printable(members.map(({ name }) => name).join(", "))}.`]
        : []),
      ...findings.map((finding) => prettyFinding(finding, terminal)),
    ].join("\n\n");
  terminal.print(formatted(format, report, tableOf(findings), pretty));

  // No action clears a past loss, so it must not stop a script that waits for a healthy cluster.
  failIfAny(findings.filter(({ level, check }) => level === "error" || (flags.strict && check !== "loss")));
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
  const findings = checked.flatMap((one) => one.findings.map((finding) => ({ node: null, ...finding })));
  const verdict = findings.some(({ level }) => level === "error") ? "does not work" : "accepts connections";
  const summary = `The ${checked.map(({ subject }) => subject).join(", ")} ${verdict}. To check the cluster, run this command on a node.`;
  const pretty = () => [printable(summary), ...findings.map((one) => prettyFinding(one, terminal))].join("\n\n");
  terminal.print(formatted(format, { summary, findings }, tableOf(findings), pretty));
  failIfAny(findings.filter(({ level }) => level === "error" || isStrict));
  return true;
}

function tableOf(findings: readonly Diagnosis[]): Parameters<typeof formatted>[2] {
  return [columns, findings.map((finding) => ({ ...finding, blocks: finding.blocks.join(",") }))];
}

function failIfAny({ length: failed }: readonly Diagnosis[]): void {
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
    return parseFindings(await agent.call("check", { node }));
  } catch (error) {
    if (!isUnknownCommand(error)) return [skipped("node", error)];
    return [skipped("node", "the agent that was asked is older than 0.3.0", "Run this command on an upgraded node.")];
  }
}

export async function recheck(agent: AgentClient, member: MemberView): Promise<MemberView> {
  return withFindings(member, await freshFindings(agent, member.name));
}

function prettyFinding({ node, check, level, blocks, problem, fix }: Diagnosis, { colors }: Terminal): string {
  const paint = { error: colors.red, warning: colors.yellow, unknown: colors.dim }[level];
  const effect = blocks.length === 0 || node === null ? "" : `, blocks ${blocks.join(", ")}`;
  const title = `${node === null ? "cluster" : `node ${node}`} (${check}${effect})`;
  return [
    `${paint(level.toUpperCase())} ${printable(title)}`,
    `  Cause: ${printable(problem)}`,
    `  Fix:   ${printable(fix)}`,
    `  See:   ${sectionOf(check)}`,
  ].join("\n");
}
