/** Commands that restart one member's server, now or later. They are forwarded to that member's agent. */

import * as v from "valibot";
import { describeError } from "../../control/errors.js";
import { awaitsRestart, staleStep } from "../../control/operations/conflict.js";
import { unmetCondition } from "../../control/server/restart-conditions.js";
import { wouldFailOver } from "../../control/server/restart-permit.js";
import { describeCanceledRestart } from "../../control/state/history-texts.js";
import type { Member } from "../../control/state/member.js";
import type { StepId } from "../../control/state/operations/record.js";
import type { RestartRequest } from "../../control/state/planned.js";
import { restartRequestSchema } from "../../control/state/planned.js";
import type { PendingRestart } from "../../postgres/observation.js";
import { CommandError } from "../errors.js";
import { needsRestart } from "../operations/rolling-restart/plan.js";
import { command } from "../requests/command.js";
import { type CommandContext, namedMember, primaryId, requireNoConflict } from "../requests/context.js";
import { checkedByHandler, nodeArg, noResult, onlyNode, outline, stepArg } from "../requests/schemas.js";
import { defaultRestartWaitMs } from "../server/restart-in-place.js";
import { ifMeasuredInTime } from "../server/unlogged.js";
import { requireServer, requireSteady } from "./node.js";
import { requireRestartable } from "./preflight.js";
import { dueTime } from "./schedule.js";
import { drainArgs, drainOptions } from "./switchover.js";

const restartArgs = v.object({ node: nodeArg, ...restartRequestSchema.entries, ...drainArgs, step: stepArg });
const scheduleArgs = v.object({ node: nodeArg, at: checkedByHandler<string>(), ...restartRequestSchema.entries });

function invalidArgument(path: string): CommandError {
  return new CommandError("bad-request", `invalid value for restart option "${path}"`, "", "22023");
}

export const restart = command({
  args: restartArgs,
  invalidArgument,
  result: v.string(),
  permission: "operate",
  grantable: true,
  runsOn: "namedNode",
  run: restartNode,
});

/** Validates a restart, or a schedule if `at` is given, without changing anything. */
export const previewRestart = command({
  args: scheduleArgs,
  invalidArgument,
  result: noResult,
  permission: "read",
  runsOn: "namedNode",
  async run(context, { node, at, ...request }) {
    if (at !== undefined) {
      dueTime(at, context.clock.wallMs());
      context.restartSchedule.requireEmpty();
    }
    if (at === undefined) requireNoConflict(context);
    await checkRestart(context, namedMember(context, node), request);
    return null;
  },
});

export const scheduleRestart = command({
  args: scheduleArgs,
  invalidArgument,
  result: v.string(),
  permission: "operate",
  runsOn: "namedNode",
  async run(context, { node, at, ...request }) {
    const member = namedMember(context, node);
    const dueMs = dueTime(at, context.clock.wallMs());
    await checkRestart(context, member, request);
    await context.restartSchedule.add({ ...request, dueMs });
    return `restart of node "${member.name}" scheduled for ${new Date(dueMs).toISOString()}`;
  },
});

export const unscheduleRestart = command({
  args: onlyNode,
  result: v.string(),
  permission: "operate",
  runsOn: "namedNode",
  async run(context, { node }) {
    const { name } = namedMember(context, node);
    await context.restartSchedule.cancel();
    return `scheduled restart of node "${name}" canceled`;
  },
});

export const pendingRestart = command({
  args: onlyNode,
  result: outline<PendingRestart>(
    v.object({ settings: v.array(v.string()), limits: v.array(v.object({ name: v.string() })) }),
  ),
  permission: "read",
  runsOn: "namedNode",
  run: (context, { node }) => readPending(context, namedMember(context, node)),
});

async function restartNode(context: CommandContext, request: v.InferOutput<typeof restartArgs>): Promise<string> {
  const member = namedMember(context, request.node);
  const requireTurn = () => requireTurnOf(context, request.step);
  requireTurn();
  await requireConditions(context, member, request);
  // Look for unlogged data now, because the catalogs are out of reach once the server stops, and clients wait after the drain.
  const surveyed = needsPermit(context, member)
    ? ifMeasuredInTime(context.clock, context.inPlace.surveyUnlogged())
    : null;
  await checkRestart(context, member, request);
  const survey = await surveyed;
  requireTurn();
  const stop = async () => {
    requireTurn();
    checkRole(context, member, request);
    const isPlanned = await context.inPlace.plan(request.timeoutMs ?? defaultRestartWaitMs, survey);
    if (!isPlanned && needsPermit(context, member)) {
      throw notInPlace(member, context.inPlace.whyNot() ?? "its state directory is not writable");
    }
    try {
      requireTurn();
    } catch (error) {
      // Cancel the plan only if the server is still running. Otherwise another request is using the same plan.
      if (context.view().self.state === "running") context.inPlace.cancel();
      throw error;
    }
    context.restartServer();
  };
  const draining =
    primaryId(context.state()) === member.id &&
    context.drainForRestart?.(drainOptions(request).drain, stop, requireTurn);
  if (draining) {
    // A drain can outlast the caller's connection, so a cancellation is reported through history.
    void draining.catch((error: unknown) => {
      const at = new Date(context.clock.wallMs()).toISOString();
      const text = describeCanceledRestart(member.name, at, describeError(error));
      return context.submit({ type: "notice", text, fact: { kind: "canceledRestart", node: member.name } });
    });
    return `node "${member.name}" will restart when its running transactions have finished`;
  }
  await stop();
  return `node "${member.name}" is shutting down and will be restarted by its service manager`;
}

function requireTurnOf(context: CommandContext, step: StepId | undefined): void {
  requireNoConflict(context, step);
  if (step === undefined || awaitsRestart(context.state(), context.view().self)) return;
  const { code, message } = staleStep(step);
  throw new CommandError(code, message);
}

async function readPending(
  { restartProbes, replacedPrograms }: CommandContext,
  { name }: Member,
): Promise<PendingRestart> {
  const failure = (cause: string) =>
    new CommandError("no-server", `could not read the settings of node "${name}": ${cause}`, "See that node's log.");
  if (restartProbes === undefined) throw failure("it has no running server");
  const pending = await restartProbes
    .pending()
    .catch((error: unknown) => Promise.reject(failure(describeError(error))));
  const programs = (await replacedPrograms?.()) ?? [];
  return programs.length === 0 ? pending : { ...pending, programs };
}

async function requireConditions(context: CommandContext, member: Member, request: RestartRequest): Promise<void> {
  if (request.pendingOnly !== true && request.role === undefined && request.olderThan === undefined) return;
  const isPending = request.pendingOnly === true && needsRestart(await readPending(context, member));
  const unmet = unmetCondition(request, { ...context.view().self, pendingRestart: isPending });
  if (unmet !== null)
    throw new CommandError("conditions-not-met", `restart conditions are not satisfied: ${unmet}`, "");
}

async function checkRestart(context: CommandContext, member: Member, request: RestartRequest): Promise<void> {
  requireServer(context, member);
  checkRole(context, member, request);
  await requireRestartable(context, member);
  if (primaryId(context.state()) === member.id) await requireUsableLimits(context, member);
  // Check the role again, because a failover may have begun during the other checks.
  checkRole(context, member, request);
}

function checkRole(context: CommandContext, member: Member, { inPlace }: RestartRequest): void {
  requireSteady(context.state());
  if (!needsPermit(context, member)) return;
  if (inPlace !== true) {
    throw new CommandError(
      "is-primary",
      `${member.name} is the primary, and restarting it would cause a failover`,
      "Use pg_replica restart --rolling, or add --in-place to keep it as the primary.",
    );
  }
  const why = context.inPlace.whyNot();
  if (why !== null) throw notInPlace(member, why);
}

function needsPermit({ state }: CommandContext, { id }: Member): boolean {
  return primaryId(state()) === id && wouldFailOver(state(), id);
}

function notInPlace({ name }: Member, cause: string): CommandError {
  return new CommandError(
    "not-ready",
    `cannot restart node "${name}" in place: ${cause}`,
    "Correct this, or switch over first.",
  );
}

async function requireUsableLimits(context: CommandContext, member: Member): Promise<void> {
  const standbys = context.state().members.filter(({ kind }) => kind === "data").length - 1;
  // A base backup takes two WAL senders. The workers are pg_replica's three and the logical replication launcher.
  const minimums: Readonly<Record<string, number>> = { max_wal_senders: standbys + 2, max_worker_processes: 4 };
  // Skip the check if the settings cannot be read, because a server that cannot answer may need the restart most.
  const pending = await readPending(context, member).catch(() => null);
  for (const { name, configured, running } of pending?.limits ?? []) {
    const minimum = minimums[name] ?? 0;
    if (configured >= Math.min(minimum, running)) continue;
    const message = `cannot lower ${name} to ${configured} on node "${member.name}": this cluster needs ${minimum}`;
    throw new CommandError("not-ready", message, `Set ${name} to at least ${minimum}.`);
  }
}
