/** `restore --to`: shows what a restore of the whole cluster would discard, and starts it. */

import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { type AgentClient, readInformedView } from "../../../cli/client/agent-client.js";
import { warnOfCommits } from "../../../cli/client/preflight.js";
import { retry } from "../../../cli/client/retry.js";
import { CliError, exitCodes } from "../../../cli/errors.js";
import { runOperation } from "../../../cli/operations/run.js";
import { printable } from "../../../cli/output/formats.js";
import { type ChangeOptions, isAgreed, type Terminal } from "../../../cli/output/terminal.js";
import { isAgentAlive } from "../../../control/diagnosis/outlook.js";
import { describeError } from "../../../control/errors.js";
import { exclusionOf } from "../../../control/operations/conflict.js";
import { compareLsn } from "../../../control/values/lsn.js";
import { byOrder } from "../../../control/values/order.js";
import type { MemberView, NodeView } from "../../../control/view/node-view.js";
import { electionHint, healthyPrimary, whyNoQuorum, whyNotPromoted } from "../../../control/view/progress.js";
import { archiveNow } from "../../backups/cli/archive-present.js";
import type { RestorePlan } from "../../backups/state/plan.js";
import {
  describeTarget,
  parseWish,
  type RestoreTarget,
  type Wish,
  type WishFlags,
} from "../../backups/state/target.js";
import { type ClusterRestorePlan, planClusterRestore } from "../state/operation.js";

export interface RestoreOptions extends ChangeOptions, WishFlags {
  readonly node?: string | undefined;
  readonly overwrite?: string | undefined;
  readonly timeoutMs: number;
}

/** A node is briefly without an agent when it rejoins, and whenever it tries to start a damaged server. */
const majorityWaitMs = 15_000;
const absences: readonly string[] = ["not-running", "no-agent", "no-answer", "unreachable", "starting"];

export async function runClusterRestore(
  findAgent: () => Promise<AgentClient>,
  options: RestoreOptions,
  terminal: Terminal,
): Promise<void> {
  const wish = parseWish(options);
  const { target } = wish;
  const { agent, view } = await reachMajority(findAgent);
  requireRestorable(view);
  const { name: node } = chooseNode(view, options.overwrite ?? options.node);
  if (options.overwrite === view.primary)
    throw new CliError("is-primary", `cannot overwrite node "${node}": it has the primary's data`, "Name a standby.");
  const room = options.overwrite === undefined ? {} : { overwrites: true };
  const find: Find = (asked) => findSource(agent, { node, ...room, ...asked });
  const primary = healthyPrimary(view)?.name ?? null;
  const unsent = primary === null ? "the cluster has no primary" : await archiveNow(agent, primary);
  const source = await find(wish);
  if (source.systemIdentifier !== view.systemIdentifier) {
    const message = `cannot restore to ${describeTarget(target)}: the database was on PostgreSQL ${source.major} then`;
    throw new CliError(
      "unreachable-target",
      message,
      "Use --into, or build a new cluster with pg_replica setup --restore.",
    );
  }
  const unarchived = unsent ?? (await whyNotInRepository(find, view, source));
  const keepsAllCommits =
    target.kind === "latest" && unarchived === null && source.timeline === healthyPrimary(view)?.timeline;
  const plan = planClusterRestore({ node, primary, source, keepsAllCommits, ...room, timeoutMs: options.timeoutMs });
  const steps = plan.steps.map(({ text }, at) => `  ${at + 1}. ${text}`);
  for (const line of [...steps, ...consequences(view, plan, target, unarchived)]) terminal.print(printable(line));
  const rebuilt = view.members.flatMap(({ name, role }) => (name === node || role === "witness" ? [] : name));
  warnOfCommits(view, terminal, { successor: node, rebuilt });
  if (!(await isAgreed(terminal, `restore the whole cluster to ${describeTarget(target)}`, options))) return;
  await runOperation(agent, plan, terminal);
}

async function reachMajority(findAgent: () => Promise<AgentClient>): Promise<{ agent: AgentClient; view: NodeView }> {
  for (const untilMs = performance.now() + majorityWaitMs; ; await sleep(200)) {
    const agent = await withRetries(findAgent);
    const view = await withRetries(() => readInformedView(agent));
    if (view.quorum || performance.now() > untilMs) return { agent, view };
  }
}

/** Repeats a request while an agent is away. */
async function withRetries<T>(request: () => Promise<T>): Promise<T> {
  const isAbsence = (error: unknown): error is CliError => error instanceof CliError && absences.includes(error.code);
  return retry(request, { pauseMs: 200, deadlineMs: majorityWaitMs, isTemporary: isAbsence }).catch(
    (error: unknown) => {
      if (!isAbsence(error)) throw error;
      const hint = `${error.hint ?? ""} If the nodes cannot be started, rebuild the cluster with pg_replica setup --restore.`;
      throw new CliError(error.code, error.message, hint.trim(), error.exitCode);
    },
  );
}

/** @throws CliError */
export function requireRestorable(view: NodeView): void {
  if (view.standbyCluster !== undefined) {
    throw new CliError(
      "standby-cluster",
      "a standby cluster cannot be restored",
      "Restore its upstream, or promote it first.",
    );
  }
  if (!view.quorum) {
    const message = `a restore needs a majority of the members, and node "${view.self.name}" ${whyNoQuorum(view)}`;
    const hint =
      electionHint(view) ??
      "Start the missing nodes. If they are lost, see pg_replica force-quorum and pg_replica setup --restore.";
    throw new CliError("no-leader", message, hint, exitCodes.failed);
  }
  const conflict = exclusionOf(view);
  if (conflict === null) return;
  const hint = "Wait for it with pg_replica operation show --wait, or cancel it.";
  throw new CliError(conflict.code, conflict.message, hint, exitCodes.failed);
}

/** Prefers the last primary, so that clients find the database where it was. */
function chooseNode(view: NodeView, wanted: string | undefined): MemberView {
  const whyNot = (member: MemberView) => (isAgentAlive(member, view) ? whyNotPromoted(member) : "it is unreachable");
  if (wanted !== undefined) {
    const named = view.members.findLast(({ name }) => name === wanted);
    const why = named === undefined ? "it is not a member" : whyNot(named);
    if (named !== undefined && why === null) return named;
    throw new CliError("not-electable", `cannot restore on node "${wanted}": ${why}`, "Name another node.");
  }
  const standingOf = ({ name, state }: MemberView) =>
    state === "rejoining" ? state : name === view.primary ? "primary" : "standby";
  const byStanding = byOrder("primary", "standby", "rejoining");
  const [best] = view.members
    .filter((member) => whyNot(member) === null)
    .sort((a, b) => byStanding(standingOf(a), standingOf(b)) || b.tags.failoverPriority - a.tags.failoverPriority);
  if (best !== undefined) return best;
  throw new CliError("no-candidate", "no reachable node may become the primary", "See pg_replica list.");
}

/**
 * An archiver also reports success if its command has been replaced, for example with "true".
 * @param view from before `archiveNow`
 */
async function whyNotInRepository(find: Find, view: NodeView, source: RestorePlan) {
  const { name, lsn, timeline } = healthyPrimary(view) ?? {};
  if (!lsn || !timeline) return "the primary's position is unknown";
  try {
    const reaches = (plan: RestorePlan) => plan.timeline === timeline && compareLsn(plan.archivedToLsn, lsn) >= 0;
    // An earlier backup's WAL may have a gap that does not matter for the newest commits.
    const newest = reaches(source)
      ? source
      : await find({ target: { kind: "latest" }, timeline, allowOtherArchitecture: true });
    if (reaches(newest)) return null;
    return `the repository lacks WAL after ${newest.archivedToLsn} that ${name} has archived; check its archive_command`;
  } catch (error) {
    return describeError(error);
  }
}

type Find = (wish: Wish) => Promise<RestorePlan>;

async function findSource(agent: AgentClient, asked: Wish & { readonly node: string }): Promise<RestorePlan> {
  const request = { id: randomUUID(), ...asked };
  for (;;) {
    const found = await withRetries(() => agent.call("planRestore", request));
    if (found === null) continue;
    if ("plan" in found) return found.plan;
    const { code, message, hint } = found.failure;
    throw new CliError(
      code,
      message,
      hint,
      ["backup-failed", "internal"].includes(code) ? exitCodes.failed : exitCodes.refused,
    );
  }
}

/** @param unarchived why the newest WAL may be missing from the archive */
function consequences(
  view: NodeView,
  { node, source: { archivedToLsn, timeline }, keepsAllCommits, overwrites }: ClusterRestorePlan,
  target: RestoreTarget,
  unarchived: string | null,
): string[] {
  const primary = healthyPrimary(view);
  const now = primary?.lsn ? ` The primary is at ${primary.lsn} on timeline ${primary.timeline}.` : "";
  const others = view.members.filter(({ name, role }) => name !== node && role !== "witness");
  const absent = others.filter((member) => !isAgentAlive(member, view));
  const namesOf = (members: readonly MemberView[]) => members.map(({ name }) => name).join(", ");
  const fallback = primary ? `it is cloned again from ${primary.name}` : "any commits that only it has are lost";
  const overwritten = `The data of ${node} will be overwritten while the cluster is stopped. If the restore fails, ${fallback}.`;
  const isLeft = target.kind === "latest" && view.members.some((member) => (member.timeline ?? 0) > timeline);
  const revived = `The restore follows timeline ${timeline} to its end. The cluster has left it, so commits that were discarded then may return.`;
  return [
    ...(isLeft ? [revived] : []),
    ...(overwrites ? [overwritten] : []),
    keepsAllCommits
      ? "No commit will be discarded."
      : `Every commit after ${describeTarget(target)} will be discarded.${now}`,
    unarchived === null
      ? "Discarded commits stay in the archive, so a restore to a later target brings them back."
      : `Commits after ${archivedToLsn} may be missing from the archive (${unarchived}), and would be lost for good.`,
    "Unlogged tables will be empty, and replication slots will be lost.",
    ...(keepsAllCommits ? [] : ["Any subscriptions will be disabled, because they would skip the discarded rows."]),
    ...(others.length === 0 ? [] : [`These nodes will be rewound or cloned again: ${namesOf(others)}.`]),
    ...(absent.length === 0 ? [] : [`These are unreachable, and will catch up when they return: ${namesOf(absent)}.`]),
  ];
}
