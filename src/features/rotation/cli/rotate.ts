/** `rotate`: plans a rotation of the credentials, and follows it to its end or to the wait for the operator. */

import { type AgentClient, readInformedView, readView } from "../../../cli/client/agent-client.js";
import { propose } from "../../../cli/client/propose.js";
import { CliError, exitCodes } from "../../../cli/errors.js";
import { rethrowForCli } from "../../../cli/operations/errors.js";
import { follow } from "../../../cli/operations/follow.js";
import { progressPrinter, requireSuccess } from "../../../cli/operations/progress.js";
import { startOperation, userName } from "../../../cli/operations/run.js";
import { type ChangeOptions, isAgreed, type Terminal } from "../../../cli/output/terminal.js";
import type { Operation } from "../../../control/state/operations/record.js";
import { isStandbySlot } from "../../../control/state/standby.js";
import type { RotationStatus } from "../agent/commands.js";
import { chooseNodes, planRotation, type RotationRequest } from "../agent/plan.js";
import { describeCredentials } from "../state/names.js";
import type { RotationPlan } from "../state/operation.js";
import { activeRotation, awaitsConfirmation, wasCanceledAtConfirmation } from "../state/rotation.js";
import { describeClients, describePlan, describeWait, standbyClusterAdvice, whatRemains } from "./advice.js";

export interface RotateOptions extends RotationRequest, ChangeOptions {
  readonly force: boolean;
  readonly dismiss: boolean;
}

export function checkUsage({ credentials, dismiss, isConfirmed, skip, force }: RotateOptions): void {
  if (credentials.length > 0 && dismiss) throw new CliError("bad-usage", "--dismiss does not take a credential");
  if (credentials.length > 0 || dismiss || (isConfirmed && skip.length === 0 && !force)) return;
  throw new CliError("bad-usage", "no credential was named", "Name secret, password, ca or all.");
}

export async function runRotate(agent: AgentClient, options: RotateOptions, terminal: Terminal): Promise<void> {
  if (options.dismiss) {
    if (!(await isAgreed(terminal, "dismiss the warnings about the credentials", options))) return;
    await agent.call("dismissRotation", { user: userName() });
    terminal.print("the warnings about the credentials were dismissed");
  } else if (options.credentials.length === 0) await resume(agent, options, terminal);
  else await start(agent, options, terminal);
}

async function start(agent: AgentClient, options: RotateOptions, terminal: Terminal): Promise<void> {
  const { plan, statuses } = await makePlan(agent, options).catch(rethrowForCli);
  await adviseStandbyCluster(agent, plan, terminal);
  if (!options.force) requireNoLockout(plan, statuses);
  terminal.print(describePlan(plan));
  if (!(await isAgreed(terminal, `replace ${describeCredentials(plan.credentials)}`, options))) return;
  const id = await startOperation(agent, plan, terminal);
  await accompany(agent, id, plan, options, terminal, progressPrinter(terminal));
}

/** Plans a rotation that is part of another command. @throws CliError */
export async function planUnattended(agent: AgentClient, request: RotationRequest): Promise<RotationPlan> {
  const { plan, statuses } = await makePlan(agent, request).catch(rethrowForCli);
  requireNoLockout(plan, statuses);
  return plan;
}

export async function runUnattended(agent: AgentClient, plan: RotationPlan, terminal: Terminal): Promise<void> {
  const id = await startOperation(agent, plan, terminal);
  await accompany(agent, id, plan, { yes: true, isConfirmed: false }, terminal, progressPrinter(terminal));
}

function requireNoLockout({ roles }: RotationPlan, statuses: ReadonlyMap<string, RotationStatus>): void {
  const lockedOut = [...statuses.values()].flatMap(({ clients }) => clients).filter(({ role }) => roles.includes(role));
  if (lockedOut.length === 0) return;
  throw new CliError(
    "cannot-rotate",
    `other programs are logged in with the passwords: ${describeClients(lockedOut)}`,
    lockedOut.every(({ application }) => isStandbySlot(application))
      ? "That is a standby cluster. Add --force, and then give it the new credentials."
      : "Give them roles of their own. Or add --force, and then give them the new passwords.",
  );
}

async function makePlan(agent: AgentClient, request: RotationRequest) {
  // The node itself comes first, so that a cluster that cannot be rotated at all is told so.
  const view = await readInformedView(agent);
  await statusOf(agent, view.self.name);
  const names = chooseNodes(view, request).map(({ name }) => name);
  const statuses = new Map<string, RotationStatus>();
  for (const name of names) statuses.set(name, await statusOf(agent, name));
  return { plan: planRotation(view, request, statuses), statuses };
}

function statusOf(agent: AgentClient, node: string): Promise<RotationStatus> {
  return agent.call("rotationStatus", { node });
}

async function resume(agent: AgentClient, options: RotateOptions, terminal: Terminal): Promise<void> {
  const view = await readInformedView(agent);
  if (wasCanceledAtConfirmation(view) && view.credentials?.unfinished.includes("ca"))
    return resumeCanceled(agent, options, terminal);
  const active = activeRotation(view);
  if (active === undefined || !awaitsConfirmation(view))
    throw new CliError("no-operation", "no rotation is waiting for a confirmation", 'See "pg_replica operation show".');
  if (!(await isAgreed(terminal, "switch to the new CA, which all clients trust", options))) return;
  await confirmCa(agent, active.id, active.plan, terminal);
  await accompany(agent, active.id, active.plan, options, terminal, progressPrinter(terminal, active.index));
}

/** The confirmation is for the CA that clients were given. If the new rotation cannot reuse that CA, it has to wait again. */
async function resumeCanceled(agent: AgentClient, options: RotateOptions, terminal: Terminal): Promise<void> {
  const request = { ...options, credentials: ["ca"] as const, isConfirmed: false };
  const { plan, statuses } = await makePlan(agent, request).catch(rethrowForCli);
  if (!(await isAgreed(terminal, "switch to the new CA, which all clients trust", options))) return;
  const id = await startOperation(agent, plan, terminal);
  const print = progressPrinter(terminal);
  const operation = await follow(agent, id, plan.timeoutMs, terminal, print, isWaiting);
  if (!isWaiting(operation)) return requireSuccess(operation);
  const given = statuses.get(plan.source)?.nextCa;
  if (given === undefined || given !== (await statusOf(agent, plan.source)).nextCa) {
    terminal.print(`\n${describeWait(await primaryStatus(agent))}\n`);
    throw new CliError(
      "not-ready",
      "the rotation has created another CA, because a removed machine may have the key of the one that clients were given",
      'Give ca.crt to the clients again, and then run "pg_replica rotate --confirm".',
      exitCodes.failed,
    );
  }
  await confirmCa(agent, id, plan, terminal);
  await accompany(agent, id, plan, options, terminal, print);
}

const isWaiting = (operation: Operation) => awaitsConfirmation({ operations: [operation] });

async function confirmCa(agent: AgentClient, id: number, plan: RotationPlan, terminal: Terminal): Promise<void> {
  const isDone = async () => !awaitsConfirmation(await readView(agent));
  await propose(agent, "confirmRotation", { id, user: userName() }, { deadlineMs: plan.timeoutMs, terminal, isDone });
}

async function accompany(
  agent: AgentClient,
  id: number,
  plan: RotationPlan,
  { yes, isConfirmed }: Pick<RotateOptions, "yes" | "isConfirmed">,
  terminal: Terminal,
  print: (operation: Operation) => void,
): Promise<void> {
  let operation = await follow(agent, id, plan.timeoutMs, terminal, print, isConfirmed ? undefined : isWaiting);
  if (isWaiting(operation)) {
    terminal.print(`\n${describeWait(await primaryStatus(agent))}\n`);
    const answer = terminal.interactive && !yes ? await terminal.ask("Do all clients trust the new CA? [y/N] ") : "";
    if (!/^y(es)?$/i.test(answer.trim())) {
      terminal.print('The rotation is waiting. To finish it, run "pg_replica rotate --confirm".');
      return;
    }
    await confirmCa(agent, id, plan, terminal);
    operation = await follow(agent, id, plan.timeoutMs, terminal, print);
  }
  requireSuccess(operation);
  terminal.print(`\n${whatRemains(plan, await primaryStatus(agent))}`);
  await adviseStandbyCluster(agent, plan, terminal).catch(() => undefined);
}

async function adviseStandbyCluster(agent: AgentClient, plan: RotationPlan, terminal: Terminal): Promise<void> {
  const advice = standbyClusterAdvice(plan, await readView(agent));
  if (advice !== null) terminal.print(advice);
}

/** Only for advice, which is given without it during a failover. */
async function primaryStatus(agent: AgentClient): Promise<RotationStatus | null> {
  return readView(agent)
    .then(({ primary, self }) => statusOf(agent, primary ?? self.name))
    .catch(() => null);
}
