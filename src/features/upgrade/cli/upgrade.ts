/** `upgrade`: checks the cluster, and starts a major upgrade. */

import { type AgentClient, readInformedView, readView } from "../../../cli/client/agent-client.js";
import { warnOfCommits } from "../../../cli/client/preflight.js";
import { CliError } from "../../../cli/errors.js";
import { runOperation } from "../../../cli/operations/run.js";
import { printable } from "../../../cli/output/formats.js";
import { type ChangeOptions, isAgreed, type Terminal } from "../../../cli/output/terminal.js";
import { exclusionOf } from "../../../control/operations/conflict.js";
import { isActive, isPastReturn } from "../../../control/operations/progress.js";
import type { DrainOptions } from "../../../control/state/planned.js";
import type { NodeView } from "../../../control/view/node-view.js";
import { upgradePlan } from "../agent/plan.js";
import { type CheckOptions, checkCluster, type UpgradeReport } from "./check.js";

export interface UpgradeOptions extends CheckOptions, ChangeOptions {
  readonly check: boolean;
  readonly json: boolean;
  readonly dropSlots: boolean;
  readonly dropCommitTimestamps: boolean;
  readonly allowStaleIndexes: boolean;
  readonly allowReclone: boolean;
  readonly maxPauseMs: number | undefined;
  readonly timeoutMs: number;
  readonly drain: DrainOptions | undefined;
}

/** PgBouncer disconnects a client that has waited 60 s for its login. This leaves time to start the servers. */
const safePauseMs = 45_000;
/** A busy machine is slower than the rehearsal, and a rollback wastes the whole pause. */
const pauseMargin = 3;

const inSeconds = (ms: number) => `${Math.ceil(ms / 1000)} s`;

export async function runUpgrade(agent: AgentClient, options: UpgradeOptions, terminal: Terminal): Promise<void> {
  const view = await readInformedView(agent);
  const conflict = exclusionOf(view);
  if (conflict !== null) throw new CliError(conflict.code, conflict.message, "See pg_replica operation show.");
  terminal.note(`checking the nodes${options.rehearsal ? ", and rehearsing on a copy of the schema" : ""}`);
  const report = await checkCluster(agent, view, options);
  const { from, to, primary, standbys, estimatedPauseMs } = report;
  if (options.json) terminal.print(JSON.stringify(report, null, 2));
  else printReport(report, terminal);
  requireReady(report, options);
  const pauseLimitMs = options.maxPauseMs ?? Math.max(safePauseMs, pauseMargin * (estimatedPauseMs ?? 0));
  warnOfClients(view, pauseLimitMs, terminal);
  if (options.check) return terminal.note(`the cluster can be upgraded from PostgreSQL ${from} to ${to}`);
  const plan = upgradePlan({
    from,
    to,
    primary,
    standbys,
    pauseLimitMs,
    timeoutMs: options.timeoutMs,
    droppedSlots: [...new Set(report.lostSlots.map(({ name }) => name))],
    ...(!options.allowReclone && { needsAllStandbys: true }),
    ...(options.bindir !== undefined && { bindir: options.bindir }),
    ...(options.drain && { drain: options.drain }),
  });
  const what = `upgrade from PostgreSQL ${from} to ${to}, or return to ${from} after a pause of ${inSeconds(pauseLimitMs)}`;
  warnOfCommits(view, terminal, { rebuilt: report.recloned.map(({ node }) => node) });
  if (!(await isAgreed(terminal, what, options, plan.steps.map(({ text }) => `\n  ${text}`).join("")))) return;
  await runOperation(agent, plan, terminal).catch(async (error: unknown) => {
    const newest = (await readView(agent).catch(() => view)).operations?.at(-1);
    const isOurs = newest !== undefined && newest.id !== view.operations?.at(-1)?.id;
    if (isOurs && !isActive(newest) && !isPastReturn(newest))
      terminal.note(`the upgrade was rolled back; the cluster stays on PostgreSQL ${from}`);
    throw error;
  });
  terminal.print(`the cluster runs PostgreSQL ${to}`);
}

function printReport(report: UpgradeReport, terminal: Terminal): void {
  const { binaries, recloned, lostSlots, estimatedPauseMs } = report;
  const facts = [
    ...binaries.map(({ node, version, bindir }) => `${node}: PostgreSQL ${version} in ${bindir}`),
    ...recloned.map(({ node, reason }) => `${node}: would be cloned again, because ${reason}`),
    ...lostSlots.map(({ name, reason }) => `replication slot "${name}" would be lost: ${reason}`),
    ...(report.losesCommitTimestamps ? ["the commit timestamps of past transactions would be lost"] : []),
    "the counters in the pg_stat views would start again at zero",
    ...(estimatedPauseMs === null ? [] : [`estimated pause: ${inSeconds(estimatedPauseMs)}`]),
  ];
  for (const line of facts) terminal.print(printable(line));
  for (const level of ["warning", "problem"] as const) {
    for (const { node, problem, fix } of report[`${level}s`]) {
      terminal.print(printable(`${level}: ${node}: ${problem}`));
      if (fix !== "") terminal.print(printable(`  ${fix}`));
    }
  }
}

/** @throws CliError */
function requireReady(report: UpgradeReport, options: UpgradeOptions): void {
  const { to, problems, recloned, lostSlots, staleIndexes } = report;
  const quoted = (names: readonly string[]) => names.map((name) => `"${name}"`).join(", ");
  if (problems.length > 0) {
    const count = `${problems.length} ${problems.length === 1 ? "problem" : "problems"}`;
    throw new CliError("not-ready", `found ${count} for an upgrade to PostgreSQL ${to}`, "Nothing was changed.");
  }
  if (recloned.length > 0 && !options.allowReclone) {
    const message = `not every node can be upgraded in place: ${quoted(recloned.map(({ node }) => node))}`;
    throw new CliError("not-ready", message, "Let every standby catch up, or add --allow-reclone.");
  }
  if (lostSlots.length > 0 && !options.dropSlots) {
    const message = `the upgrade would drop replication slots: ${quoted(lostSlots.map(({ name }) => name))}`;
    throw new CliError("not-confirmed", message, "Add --drop-slots if their consumers can start afresh.");
  }
  if (report.losesCommitTimestamps && !options.dropCommitTimestamps) {
    const hint = "Add --drop-commit-timestamps if nothing needs pg_xact_commit_timestamp() for existing rows.";
    throw new CliError("not-confirmed", "the upgrade would drop the recorded commit timestamps", hint);
  }
  if (staleIndexes > 0 && !options.allowStaleIndexes) {
    const message = `${staleIndexes} ${staleIndexes === 1 ? "index" : "indexes"} may give wrong results on PostgreSQL ${to}`;
    const hint =
      "Drop them, and create them again after the upgrade. Or add --allow-stale-indexes, and REINDEX them before applications rely on them.";
    throw new CliError("not-confirmed", message, hint);
  }
}

function warnOfClients({ poolers = [] }: NodeView, pauseLimitMs: number, terminal: Terminal): void {
  if (poolers.length === 0) {
    terminal.note("warning: no proxy is connected, so all clients will be disconnected during the pause");
  } else if (pauseLimitMs > safePauseMs) {
    terminal.note(
      `warning: the pause may last ${inSeconds(pauseLimitMs)}, and PgBouncer gives up on a new client after 60 s; set client_login_timeout in each proxy's local.ini`,
    );
  }
}
