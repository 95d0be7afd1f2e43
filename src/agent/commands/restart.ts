/** Commands that restart one member's server, now or later. They are forwarded to that member's agent. */

import * as v from "valibot";
import { restartCanceled } from "../../control/api/progress.js";
import { describeError } from "../../control/errors.js";
import { unmetCondition } from "../../control/server/restart-conditions.js";
import { wouldFailOver } from "../../control/server/restart-permit.js";
import type { Member, RestartRequest } from "../../control/types.js";
import type { PendingRestart } from "../../postgres/types.js";
import { restartRequestSchema } from "../../transport/restart-schemas.js";
import { CommandError } from "../errors.js";
import { type Args, type CommandContext, namedMember, primaryId } from "./context.js";
import { requireServer, requireSteady } from "./node.js";
import { requireRestartable } from "./preflight.js";
import { dueTime } from "./schedule.js";
import { drainOptions } from "./switchover.js";

/** How long the leader waits for a primary that restarts in place, unless the request says otherwise. */
const defaultTimeoutMs = 300_000;

export async function restartNode(context: CommandContext, args: Args): Promise<unknown> {
  const member = namedMember(context, args.node);
  if (member.id !== context.selfId) return context.askMember(member, "restart", args);
  const request = parseRequest(args);
  await requireConditions(context, member, request);
  await checkRestart(context, member, request);
  const stop = async () => {
    checkRole(context, member, request);
    const isPlanned = await context.inPlace.plan(request.timeoutMs ?? defaultTimeoutMs);
    if (!isPlanned && needsPermit(context, member)) {
      throw notInPlace(member, context.inPlace.whyNot() ?? "its state directory is not writable");
    }
    context.restartServer();
  };
  const draining =
    primaryId(context.state()) === member.id && context.drainForRestart?.(drainOptions(args).drain, stop);
  if (draining) {
    // A drain can outlast the caller's connection, so a cancellation is reported through history.
    void draining.catch((error: unknown) => {
      const at = new Date(context.clock.wallMs()).toISOString();
      return context.submit({
        type: "notice",
        text: `${restartCanceled(member.name)} at ${at}: ${describeError(error)}.`,
      });
    });
    return `node "${member.name}" will restart when its running transactions have finished`;
  }
  await stop();
  return `node "${member.name}" is shutting down and will be restarted by its service manager`;
}

/** Validates a restart, or a schedule if `at` is given, without changing anything. */
export async function previewRestart(context: CommandContext, args: Args): Promise<unknown> {
  const member = namedMember(context, args.node);
  if (member.id !== context.selfId) return context.askMember(member, "previewRestart", args);
  if (args.at !== undefined) {
    dueTime(args.at, context.clock.wallMs());
    context.restartSchedule.requireEmpty();
  }
  await checkRestart(context, member, parseRequest(args));
  return null;
}

export async function scheduleRestart(context: CommandContext, args: Args): Promise<unknown> {
  const member = namedMember(context, args.node);
  if (member.id !== context.selfId) return context.askMember(member, "scheduleRestart", args);
  const request = parseRequest(args);
  const dueMs = dueTime(args.at, context.clock.wallMs());
  await checkRestart(context, member, request);
  await context.restartSchedule.add({ ...request, dueMs });
  return `restart of node "${member.name}" scheduled for ${new Date(dueMs).toISOString()}`;
}

export async function unscheduleRestart(context: CommandContext, args: Args): Promise<unknown> {
  const member = namedMember(context, args.node);
  if (member.id !== context.selfId) return context.askMember(member, "unscheduleRestart", args);
  await context.restartSchedule.cancel();
  return `scheduled restart of node "${member.name}" canceled`;
}

export async function pendingRestart(context: CommandContext, args: Args): Promise<unknown> {
  const member = namedMember(context, args.node);
  if (member.id !== context.selfId) return context.askMember(member, "pendingRestart", args);
  return readPending(context, member);
}

async function readPending({ restartProbes }: CommandContext, { name }: Member): Promise<PendingRestart> {
  const failure = (cause: string) =>
    new CommandError("no-server", `could not read the settings of node "${name}": ${cause}`, "See that node's log.");
  if (restartProbes === undefined) throw failure("it has no running server");
  return restartProbes.pending().catch((error: unknown) => Promise.reject(failure(describeError(error))));
}

function parseRequest(args: Args): RestartRequest {
  const parsed = v.safeParse(restartRequestSchema, args);
  if (parsed.success) return parsed.output;
  throw new CommandError(
    "bad-request",
    `invalid value for restart option "${v.getDotPath(parsed.issues[0])}"`,
    "",
    "22023",
  );
}

async function requireConditions(context: CommandContext, member: Member, request: RestartRequest): Promise<void> {
  if (request.pendingOnly !== true && request.role === undefined && request.olderThan === undefined) return;
  const isPending = request.pendingOnly === true && (await readPending(context, member)).settings.length > 0;
  const unmet = unmetCondition(request, { ...context.view().self, pendingRestart: isPending });
  if (unmet !== null)
    throw new CommandError("conditions-not-met", `restart conditions are not satisfied: ${unmet}`, "");
}

async function checkRestart(context: CommandContext, member: Member, request: RestartRequest): Promise<void> {
  requireServer(context, member);
  checkRole(context, member, request);
  await requireRestartable(context, member);
  if (primaryId(context.state()) === member.id) await requireUsableLimits(context, member);
  // A failover may have begun while the checks ran.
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
  // A server that cannot answer may need the restart most.
  const pending = await readPending(context, member).catch(() => null);
  for (const { name, configured, running } of pending?.limits ?? []) {
    const minimum = minimums[name] ?? 0;
    if (configured >= Math.min(minimum, running)) continue;
    const message = `cannot lower ${name} to ${configured} on node "${member.name}": this cluster needs ${minimum}`;
    throw new CommandError("not-ready", message, `Set ${name} to at least ${minimum}.`);
  }
}
