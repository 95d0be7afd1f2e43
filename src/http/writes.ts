/**
 * The requests that change the cluster, with Patroni's paths, bodies and status codes. A success is a line of text, which
 * Patroni's tools print, and an error is JSON. Every request must be authenticated (auth.ts).
 */

import { setTimeout as sleep } from "node:timers/promises";
import * as v from "valibot";
import { describeUnfinishedSwitchover } from "../control/diagnosis/switchover-timeline.js";
import type { RestartRequest } from "../control/state/planned.js";
import { parseDurationMs } from "../control/values/quantity.js";
import type { NodeView } from "../control/view/node-view.js";
import { hasNewPrimary, isRoleChangeAdvancing, watchForCancellation } from "../control/view/progress.js";
import { authorize, type Caller, type Denial, type TokenSource } from "./auth.js";
import { flagField, readBody, textField } from "./body.js";
import { type Dispatch, onBehalfOf, type RunCommand } from "./commands.js";
import { hasConfigToken, writeConfig } from "./config.js";
import { withDeadline } from "./deadline.js";
import { BodyError } from "./errors.js";
import { httpFeatures } from "./features.js";
import { type NodeWrite, reinitialize, reload } from "./node-writes.js";
import { type HttpRequest, json, type Reply, type RequestHead, text } from "./responses.js";

export interface WriteOptions {
  readonly view: () => NodeView;
  readonly token: TokenSource;
  readonly configToken?: TokenSource;
  readonly command: Dispatch;
  /** How long a request waits for the new primary. */
  readonly resultTimeoutMs?: number;
}

const defaultResultTimeoutMs = 60_000;
const pollMs = 50;

type RouteOptions = Omit<WriteOptions, "command"> & { readonly command: RunCommand };
type Handler = (request: HttpRequest, options: RouteOptions) => Promise<Reply>;

const nameField = v.pipe(
  textField,
  v.check((name = "") => name.length <= 63, "at most 63 characters long"),
);
const switchoverSchema = v.strictObject({
  leader: nameField,
  candidate: nameField,
  /** Patroni's older name for `candidate`. */
  member: nameField,
  scheduled_at: textField,
  drain_timeout: v.nullish(v.number()),
  force: flagField,
  /** Only a JSON true can consent to data loss. */
  discard_unlogged: v.nullish(v.boolean(), false),
});
const failoverSchema = v.strictObject({
  ...switchoverSchema.entries,
  allow_data_loss: v.nullish(v.boolean(), false),
});
const emptySchema = v.strictObject({});

/** Keyed by "METHOD path". */
const handlers: Readonly<Record<string, Handler>> = {
  "POST /switchover": switchover,
  "DELETE /switchover": commanding("unschedule"),
  "POST /failover": failover,
  "POST /restart": restart,
  "DELETE /restart": cancelRestart,
  "POST /reload": reload,
  "POST /reinitialize": reinitialize,
  "POST /pause": commanding("pause"),
  "POST /resume": commanding("resume"),
  // The status page verifies its token before it enables any action.
  "POST /ui/token": async (request) => {
    await readBody(request, emptySchema);
    return text(200, "the token is valid");
  },
  "PATCH /config": writeConfig,
  "PUT /config": writeConfig,
};

const keyedRoutes = httpFeatures.derive(() => httpFeatures.parts.flatMap(({ routes = [] }) => routes));
const keyedRouteAt = (path: string) => keyedRoutes().find((route) => route.path === path);

const allHandlers = httpFeatures.derive((): typeof handlers => ({
  ...handlers,
  ...Object.fromEntries(keyedRoutes().map(({ method, path, answer }) => [`${method} ${path}`, answer])),
}));

/** The allowed methods of each path, for 405 responses. */
export const writeMethods = httpFeatures.derive(
  (): ReadonlyMap<string, string> =>
    Object.keys(allHandlers()).reduce((methods, key) => {
      const [method = "", path = ""] = key.split(" ");
      const others = methods.get(path);
      return methods.set(path, others === undefined ? method : `${others}, ${method}`);
    }, new Map<string, string>()),
);

export function isWrite(method: string, path: string): boolean {
  return Object.hasOwn(allHandlers(), `${method} ${path}`);
}

export async function answerWrite(
  request: HttpRequest,
  path: string,
  hasCertificate: boolean,
  options: WriteOptions | null,
): Promise<Reply> {
  const handler = allHandlers()[`${request.method} ${path}`];
  if (handler === undefined) throw new Error(`no handler for ${request.method} ${path}`);
  const isPrivileged = path === "/config" && (await hasConfigToken(request, options));
  const keyed = keyedRoutes().find(({ answer }) => answer === handler);
  const denial =
    foreignOrigin(request) ??
    (isPrivileged || keyed !== undefined
      ? null
      : await authorize(callerOf(request, hasCertificate), options?.token ?? (() => Promise.resolve(null))));
  if (denial !== null || options === null) return denied(denial);
  const caller = keyed?.caller ?? (isPrivileged ? "httpAdmin" : "httpOperator");
  try {
    return await handler(request, { ...options, command: onBehalfOf(caller, withDeadline(request, options.command)) });
  } catch (error) {
    if (error instanceof BodyError) return json(error.status, { error: error.code, message: error.message });
    if (isRefusal(error)) return refused(error, path);
    throw error;
  }
}

export function callerOf(request: RequestHead, hasCertificate: boolean): Caller {
  return { header: request.headers.get("authorization"), hasCertificate };
}

export function denied(denial: Denial | null): Reply {
  const { status, ...body } = denial ?? {
    status: 403,
    error: "read-only",
    message: "this endpoint is read-only",
    hint: "",
  };
  // A Basic challenge would make browsers prompt for the token and then send it with every request.
  return json(status, body, status === 401 ? { "WWW-Authenticate": 'Bearer realm="pg_replica"' } : {});
}

/** Rejects cross-origin requests, even with valid credentials. */
function foreignOrigin(request: HttpRequest): Denial | null {
  const origin = request.headers.get("origin");
  if (origin === null || origin.replace(/^https?:\/\//, "") === request.headers.get("host")) return null;
  return {
    status: 403,
    error: "foreign-origin",
    message: "cross-origin requests cannot change the cluster",
    hint: "Use this node's own status page, or a client other than a browser.",
  };
}

async function switchover(request: HttpRequest, options: RouteOptions): Promise<Reply> {
  const body = await readBody(request, switchoverSchema);
  const { leader, candidate } = nodesOf(body);
  if (leader === undefined) throw new BodyError(400, 'field "leader" is required; set it to the current primary');
  if (body.scheduled_at === undefined) return changePrimary("switchover", { ...body, leader, candidate }, options);
  await options.command("schedule", {
    target: candidate,
    from: leader,
    at: body.scheduled_at,
    ...switchoverArguments(body),
  });
  return text(202, "Switchover scheduled");
}

/** Returns the handler of a command without arguments. */
function commanding(command: string): Handler {
  return async (request, options) => {
    await readBody(request, emptySchema);
    return text(200, String(await options.command(command, {})));
  };
}

async function failover(request: HttpRequest, options: RouteOptions): Promise<Reply> {
  const body = await readBody(request, failoverSchema);
  const { leader, candidate } = nodesOf(body);
  if (candidate === undefined) throw new BodyError(400, 'field "candidate" is required; set it to the node to promote');
  if (body.scheduled_at !== undefined) throw new BodyError(400, "a failover cannot be scheduled; use /switchover");
  return changePrimary("failover", { ...body, leader, candidate }, options);
}

interface RoleChange {
  readonly leader: string | undefined;
  readonly candidate: string | undefined;
  readonly allow_data_loss?: boolean;
  readonly drain_timeout?: number | null | undefined;
  readonly force?: boolean;
  readonly discard_unlogged?: boolean;
}

function switchoverArguments({
  drain_timeout,
  force,
  discard_unlogged,
}: Omit<RoleChange, "leader" | "candidate">): object {
  return {
    ...(drain_timeout === undefined ? {} : { drain_timeout }),
    ...(force && { force }),
    ...(discard_unlogged && { warned: true }),
  };
}

function nodesOf({ leader, member, candidate = member }: v.InferOutput<typeof switchoverSchema>): RoleChange {
  if (member !== undefined && member !== candidate) {
    throw new BodyError(400, 'fields "candidate" and "member" name different nodes');
  }
  if (leader !== undefined && leader === candidate) {
    throw new BodyError(400, `node "${leader}" cannot be both the leader and the candidate`);
  }
  return { leader, candidate };
}

async function changePrimary(
  kind: "switchover" | "failover",
  change: RoleChange,
  options: RouteOptions,
): Promise<Reply> {
  const before = options.view();
  const started = await options.command("failover", {
    target: change.candidate,
    from: change.leader,
    planned: kind === "switchover",
    allow_data_loss: change.allow_data_loss === true,
    ...switchoverArguments(change),
  });
  if (before.standbyCluster !== undefined) return text(200, String(started));
  // This agent exits with its server, so it cannot wait for the result.
  if (before.self.name === before.primary) return text(202, `${String(started)}; ask another node for the result`);
  return result(kind, change.candidate ?? null, before, options);
}

async function result(
  kind: "switchover" | "failover",
  candidate: string | null,
  before: NodeView,
  { view, resultTimeoutMs }: RouteOptions,
): Promise<Reply> {
  const timeoutMs = resultTimeoutMs ?? defaultResultTimeoutMs;
  const cancellationIn = watchForCancellation(kind, before);
  for (let untilMs = performance.now() + timeoutMs; ; await sleep(pollMs)) {
    const now = view();
    if (isRoleChangeAdvancing(now)) untilMs = performance.now() + timeoutMs;
    const cancelled = cancellationIn(now, performance.now());
    if (cancelled !== undefined) return text(503, `the ${kind} was canceled: ${cancelled.text}`);
    if (hasNewPrimary(before, now, candidate)) {
      const verb = kind === "switchover" ? "switched" : "failed";
      const instead = candidate !== null && candidate !== now.primary ? ` instead of "${candidate}"` : "";
      return text(200, `Successfully ${verb} over to "${now.primary}"${instead}`);
    }
    if (performance.now() >= untilMs) {
      return text(503, `the ${kind} has not finished: ${describeUnfinishedSwitchover(now)}; see /history`);
    }
  }
}

interface Refusal {
  readonly code: string;
  readonly message: string;
  readonly hint: string;
}

function isRefusal(error: unknown): error is Refusal {
  return error instanceof Error && error.name === "CommandError" && "code" in error && "hint" in error;
}

/** Patroni answers 412 if the cluster's state does not allow the request. */
const precondition: ReadonlySet<string> = new Set([
  "unknown-node",
  "not-electable",
  "is-primary",
  "not-copyable",
  "other-primary",
  "no-primary",
  "no-candidate",
  "not-ready",
]);
const unavailable: ReadonlySet<string> = new Set([
  "starting",
  "no-leader",
  "not-leader",
  "transferring",
  "timeout",
  "too-many",
  "lost",
]);

/** Patroni answers 503 to any failure of these requests. */
const ofNode: ReadonlySet<string> = new Set(["/restart", "/reload", "/reinitialize"]);

export function statusOf(code: string, path: string): number {
  if (code === "already-scheduled") return 409;
  if (keyedRouteAt(path)?.unauthorized.includes(code)) return 401;
  if (code === "not-privileged") return 403;
  if (code === "bad-timeout") return 400;
  if (code === "not-scheduled") return 404;
  if (code === "past" || code === "bad-time") return 422;
  if (code === "no-zone" || code === "invalid-config") return 400;
  if (ofNode.has(path) || unavailable.has(code)) return 503;
  return precondition.has(code) ? 412 : 409;
}

function refused({ code, message, hint }: Refusal, path: string): Reply {
  const status = statusOf(code, path);
  return json(status, { error: code, message, hint });
}

const restartSchema = v.strictObject({
  restart_pending: flagField,
  role: v.nullish(v.picklist(["leader", "primary", "master", "replica", "standby"])),
  postgres_version: v.nullish(v.pipe(v.string(), v.regex(/^\d{1,4}(\.\d{1,4}){1,2}$/, 'a version such as "15.18"'))),
  schedule: v.nullish(v.string()),
  timeout: v.nullish(
    v.pipe(
      v.union([v.number(), v.string()]),
      v.transform((duration) => parseDurationMs(String(duration), "s") ?? 0),
      v.check((ms) => ms >= 1, 'a positive number of seconds or a duration such as "2min"'),
    ),
  ),
});

/** Restarts this node. Answers 202 instead of waiting, because this agent exits with its server. */
async function restart(request: HttpRequest, { view, command }: NodeWrite): Promise<Reply> {
  const { restart_pending, role, postgres_version, schedule, timeout } = await readBody(request, restartSchema);
  const args: RestartRequest & { node: string } = {
    node: view().self.name,
    inPlace: true,
    ...(restart_pending ? { pendingOnly: true } : {}),
    ...(role ? { role: role === "replica" || role === "standby" ? "replica" : "primary" } : {}),
    ...(postgres_version ? { olderThan: postgres_version } : {}),
    ...(timeout ? { timeoutMs: timeout } : {}),
  };
  if (typeof schedule === "string") {
    await command("scheduleRestart", { ...args, at: schedule });
    return text(202, "Restart scheduled");
  }
  try {
    // Scripts may rely on a bare request never interrupting writes.
    return text(202, String(await command("restart", { ...args, inPlace: args.role === "primary" })));
  } catch (error) {
    if (error instanceof Error && "code" in error && error.code === "conditions-not-met")
      return text(503, error.message);
    throw error;
  }
}

async function cancelRestart(_request: HttpRequest, { view, command }: NodeWrite): Promise<Reply> {
  await command("unscheduleRestart", { node: view().self.name });
  return text(200, "scheduled restart deleted");
}
