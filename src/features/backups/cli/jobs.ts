/** `backup now`, `backup verify` and `backup cancel`. The cluster runs a job; these only start it and watch. */
import { setTimeout as sleep } from "node:timers/promises";
import { type AgentClient, readInformedView, readView } from "../../../cli/client/agent-client.js";
import { CliError, exitCodes } from "../../../cli/errors.js";
import { userName } from "../../../cli/operations/run.js";
import { agentOf, type TargetFlags } from "../../../cli/options/options.js";
import { formatBytes, printable } from "../../../cli/output/formats.js";
import type { Terminal } from "../../../cli/output/terminal.js";
import { isUnable, unableBecause } from "../../../control/values/unable.js";
import type { NodeView } from "../../../control/view/node-view.js";
import { describeJob, type JobKind } from "../state/record.js";
import type { BackupsView } from "../state/view-types.js";

export interface JobFlags extends TargetFlags {
  readonly wait: boolean;
  readonly node?: string;
  readonly directory?: string;
}

type View = NodeView & { readonly backups: BackupsView };

const pollMs = 200;
/** A restarted agent does not know of the repository until it has replayed its log. */
const catchUpMs = 10_000;
/** A job's node limits its own waits. This is for a cluster in which nobody runs it. */
const outageLimitMs = 300_000;

export async function runJob(kind: JobKind, flags: JobFlags, terminal: Terminal): Promise<void> {
  const agent = await agentOf(flags);
  const { self, members, primary } = await backupView(agent);
  const isWitness = members.some(({ id, role }) => id === self.id && role === "witness");
  const on = flags.node ?? (isWitness ? primary : self.name);
  const request = { kind, ...(kind === "verify" && { on }), ...(flags.directory && { directory: flags.directory }) };
  const id = await start(agent, request, flags.wait ? terminal : null);
  if (flags.wait) await report(agent, id, kind, terminal);
  else terminal.print(`started the ${describeJob(kind)}; "pg_replica backup list" shows it`);
}

/** The schedule may have begun or taken it already. @param before the cluster's last backup before the setup */
export async function takeFirstBackup(
  agent: AgentClient,
  before: string | undefined,
  terminal: Terminal | null,
): Promise<void> {
  const { running, lastBackup, jobs } = (await backupView(agent)).backups;
  if (lastBackup !== null && lastBackup.label !== before) return terminal?.print("backups are set up");
  if (running === null) await agent.call("startBackup", { id: jobs + 1, kind: "full" }).catch(ignoreBusy);
  if (terminal === null) return;
  const id = running?.kind === "verify" ? await start(agent, { kind: "full" }, terminal) : (running?.id ?? jobs + 1);
  await report(agent, id, "full", terminal);
}

export async function runCancel(flags: TargetFlags, terminal: Terminal): Promise<void> {
  const agent = await agentOf(flags);
  const { running } = (await backupView(agent)).backups;
  if (running === null) return terminal.print("no backup or verification is running");
  await agent.call("cancelBackup", { id: running.id, user: userName() });
  terminal.print(`canceled the ${describeJob(running.kind)}`);
}

/** With a terminal, waits for its turn. Returns the job's ID. */
async function start(
  agent: AgentClient,
  request: { readonly kind: JobKind },
  terminal: Terminal | null,
): Promise<number> {
  for (; ; await sleep(pollMs)) {
    const { running, jobs } = (await backupView(agent)).backups;
    if (running !== null && terminal !== null) {
      terminal.note(`waiting for the running ${describeJob(running.kind)}`);
      await follow(agent, running.id, terminal);
      continue;
    }
    const started = agent.call("startBackup", { ...request, id: jobs + 1 }).then(() => true);
    if (await (terminal === null ? started : started.catch(ignoreBusy))) return jobs + 1;
  }
}

function ignoreBusy(error: unknown): false {
  if (error instanceof CliError && error.code === "in-progress") return false;
  throw error;
}

async function report(agent: AgentClient, id: number, kind: JobKind, terminal: Terminal): Promise<void> {
  const { ended, lastBackup, lastVerification } = await follow(agent, id, terminal);
  const outcome = ended.find((job) => job.id === id);
  if (outcome?.failure !== null) {
    const message = `the ${describeJob(kind)} did not complete: ${outcome?.failure ?? "its outcome is no longer known"}`;
    throw new CliError("backup-failed", printable(message), "", exitCodes.failed);
  }
  if (kind === "verify" && lastVerification !== null) {
    const { label, node, text } = lastVerification;
    terminal.print(printable(`restored backup ${label} on ${node}, ${text}`));
  } else if (lastBackup !== null) {
    for (const warning of lastBackup.warnings ?? []) terminal.note(printable(`warning: ${warning}`));
    terminal.print(
      printable(`took ${describeJob(lastBackup.kind)} ${lastBackup.label} (${formatBytes(lastBackup.bytes)})`),
    );
  }
}

/** Resolves when the job has ended. The agent that is asked may restart meanwhile. */
async function follow(agent: AgentClient, id: number, terminal: Terminal): Promise<BackupsView> {
  let [shown, aliveAtMs, missingPolls] = ["", performance.now(), 0];
  for (; ; await sleep(pollMs)) {
    const view = await readView(agent).catch(unableBecause);
    if (!isUnable(view) && view.quorum) {
      missingPolls = view.backups === undefined ? missingPolls + 1 : 0;
      if (missingPolls * pollMs > catchUpMs) throw notSetUp();
      const { running = null, jobs = 0 } = view.backups ?? {};
      if (view.backups !== undefined && jobs >= id && running?.id !== id) return view.backups;
      const runner = view.members.find(({ name }) => name === running?.node);
      if (runner?.role === "primary" || runner?.role === "standby") aliveAtMs = performance.now();
      const tenths = Math.floor((running?.percent ?? 0) / 10);
      const line = running?.node ? `${describeJob(running.kind)} on ${running.node}: ${tenths * 10} %` : shown;
      if (line !== shown) terminal.note(printable(line));
      shown = line;
    }
    if (performance.now() - aliveAtMs < outageLimitMs) continue;
    const cause = isUnable(view) ? view.why : "no node is running the job";
    const hint = 'The job continues when the cluster does. See "pg_replica backup list".';
    throw new CliError("timeout", `gave up waiting after ${outageLimitMs / 1000} s: ${cause}`, hint, exitCodes.failed);
  }
}

export async function backupView(agent: AgentClient): Promise<View> {
  const view = await readInformedView(agent);
  if (view.backups === undefined) throw notSetUp();
  return { ...view, backups: view.backups };
}

function notSetUp(): CliError {
  return new CliError("no-repository", "backups are not set up", 'Run "pg_replica backup setup".');
}
