/**
 * The requests that change the cluster, with Patroni's paths, bodies and codes. Successful answers are a line of text, as
 * its tools print it; refusals are JSON. Every one needs the token (auth.ts).
 */
import { setTimeout as sleep } from "node:timers/promises";
import * as v from "valibot";
import { cancellation, hasNewPrimary } from "../control/progress.js";
import type { NodeView } from "../control/types.js";
import { authorize, type Caller, type Denial, type TokenSource } from "./auth.js";
import { configBody } from "./bodies.js";
import { readBody } from "./body.js";
import { BodyError } from "./errors.js";
import { reinitialize, reload, restart } from "./node-writes.js";
import { answerPooler } from "./pooler.js";
import { json, text } from "./responses.js";

export interface WriteOptions {
  readonly view: () => NodeView;
  readonly token: TokenSource;
  /** Rejects with an error that has `code`, `message` and `hint` when the cluster refuses. */
  readonly command: (name: string, args: Readonly<Record<string, unknown>>) => Promise<unknown>;
  /** How long a request waits for the new primary. */
  readonly resultTimeoutMs?: number;
}

const defaultResultTimeoutMs = 60_000;
const pollMs = 50;

type Handler = (request: Request, options: WriteOptions) => Promise<Response>;

const name = v.pipe(v.string(), v.minLength(1), v.maxLength(63));
const optionalName = v.nullish(name);
const switchoverSchema = v.strictObject({
  leader: optionalName,
  candidate: optionalName,
  drain_timeout: v.exactOptional(v.number()),
  force: v.exactOptional(v.boolean()),
  scheduled_at: v.nullish(v.string()),
});
const failoverSchema = v.strictObject({
  ...switchoverSchema.entries,
  allow_data_loss: v.optional(v.boolean(), false),
});
const emptySchema = v.strictObject({});
const configSchema = v.strictObject({ pause: v.nullable(v.boolean()) });

/** "METHOD path". */
const handlers: Readonly<Record<string, Handler>> = {
  "POST /switchover": switchover,
  "DELETE /switchover": commanding("unschedule"),
  "POST /pooler": answerPooler,
  "POST /failover": failover,
  "POST /restart": restart,
  "POST /reload": reload,
  "POST /reinitialize": reinitialize,
  "POST /pause": commanding("pause"),
  "POST /resume": commanding("resume"),
  // The page asks whether its token fits before it offers anything.
  "POST /ui/token": async (request) => {
    await readBody(request, emptySchema);
    return text(200, "the token fits");
  },
  // What patronictl pause and resume send.
  "PATCH /config": async (request, options) => {
    const { pause } = await readBody(request, configSchema);
    await options.command(pause === true ? "pause" : "resume", {});
    return json(200, configBody({ ...options.view(), paused: pause === true }));
  },
};

/** Methods by path, for answers to the wrong one. */
export const writeMethods: ReadonlyMap<string, string> = Object.keys(handlers).reduce((methods, key) => {
  const [method = "", path = ""] = key.split(" ");
  const others = methods.get(path);
  return methods.set(path, others === undefined ? method : `${others}, ${method}`);
}, new Map<string, string>());

export function isWrite(method: string, path: string): boolean {
  return Object.hasOwn(handlers, `${method} ${path}`);
}

export async function answerWrite(
  request: Request,
  path: string,
  hasCertificate: boolean,
  options: WriteOptions | null,
): Promise<Response> {
  const handler = handlers[`${request.method} ${path}`];
  if (handler === undefined) throw new Error(`no handler for ${request.method} ${path}`);
  const denial =
    foreignOrigin(request) ??
    // Poolers have keys of their own, which the command checks.
    (handler === answerPooler
      ? null
      : await authorize(callerOf(request, hasCertificate), options?.token ?? (() => Promise.resolve(null))));
  if (denial !== null || options === null) return denied(denial);
  try {
    return await handler(request, options);
  } catch (error) {
    if (error instanceof BodyError) return json(error.status, { error: error.code, message: error.message });
    if (isRefusal(error)) return refused(error, path);
    throw error;
  }
}

export function callerOf(request: Request, hasCertificate: boolean): Caller {
  return { header: request.headers.get("authorization"), hasCertificate };
}

export function denied(denial: Denial | null): Response {
  const { status, ...body } = denial ?? {
    status: 403,
    error: "read-only",
    message: "this endpoint only answers reads",
    hint: "",
  };
  // Not Basic: a browser would ask for it in a window of its own and send it along unasked ever after.
  return json(status, body, status === 401 ? { "WWW-Authenticate": 'Bearer realm="pg_replica"' } : {});
}

/** A page of another site has no business here, whatever it carries. */
function foreignOrigin(request: Request): Denial | null {
  const origin = request.headers.get("origin");
  if (origin === null || origin.replace(/^https?:\/\//, "") === request.headers.get("host")) return null;
  return {
    status: 403,
    error: "foreign-origin",
    message: "a request that changes the cluster is not taken from a page of another site",
    hint: "Use this node's own page, or a program.",
  };
}

async function switchover(request: Request, options: WriteOptions): Promise<Response> {
  const { scheduled_at: at, ...wish } = await readBody(request, switchoverSchema);
  const { leader } = wish;
  if (leader === undefined || leader === null) {
    return badBody('a switchover names the primary that hands over: {"leader": "a"}');
  }
  if (leader === wish.candidate) return badBody(`${leader} is named as the old and as the new primary`);
  return at === undefined || at === null
    ? handOver("switchover", wish, options)
    : schedule({ ...wish, leader }, at, options);
}

async function schedule(wish: Wish, at: string, options: WriteOptions): Promise<Response> {
  await options.command("schedule", { target: wish.candidate, from: wish.leader, at, ...drainArguments(wish) });
  return text(202, "Switchover scheduled");
}

/** A command that takes nothing. */
function commanding(command: string): Handler {
  return async (request, options) => {
    await readBody(request, emptySchema);
    return text(200, String(await options.command(command, {})));
  };
}

async function failover(request: Request, options: WriteOptions): Promise<Response> {
  const body = await readBody(request, failoverSchema);
  if (body.candidate === undefined || body.candidate === null) {
    return badBody('a failover names the node that takes over: {"candidate": "b"}');
  }
  const { scheduled_at: at, ...wish } = body;
  if (at !== undefined && at !== null) return badBody("a failover can not be scheduled for later");
  if (wish.leader === wish.candidate) return badBody(`${wish.candidate} is named as the old and as the new primary`);
  return handOver("failover", wish, options);
}

interface Wish {
  readonly leader?: string | null | undefined;
  readonly candidate?: string | null | undefined;
  readonly allow_data_loss?: boolean;
  readonly drain_timeout?: number;
  readonly force?: boolean;
}

function drainArguments({ drain_timeout, force }: Wish): object {
  return { ...(drain_timeout === undefined ? {} : { drain_timeout }), ...(force && { force }) };
}

async function handOver(kind: "switchover" | "failover", wish: Wish, options: WriteOptions): Promise<Response> {
  const before = options.view();
  const started = await options.command("failover", {
    target: wish.candidate,
    from: wish.leader,
    planned: kind === "switchover",
    allow_data_loss: wish.allow_data_loss === true,
    ...drainArguments(wish),
  });
  // The agent that answers here ends with its server.
  if (before.self.name === before.primary) return text(202, `${String(started)}; ask another node how it went`);
  return result(kind, wish.candidate ?? null, before, options);
}

async function result(
  kind: "switchover" | "failover",
  candidate: string | null,
  before: NodeView,
  { view, resultTimeoutMs }: WriteOptions,
): Promise<Response> {
  const timeoutMs = resultTimeoutMs ?? defaultResultTimeoutMs;
  for (let untilMs = performance.now() + timeoutMs; ; await sleep(pollMs)) {
    const now = view();
    if (now.switchover !== undefined) untilMs = performance.now() + timeoutMs;
    const cancelled = cancellation(before, now);
    if (cancelled !== undefined) return text(503, `the ${kind} was given up: ${cancelled.text}`);
    if (hasNewPrimary(before, now)) {
      const verb = kind === "switchover" ? "switched" : "failed";
      const instead = candidate !== null && candidate !== now.primary ? ` instead of "${candidate}"` : "";
      return text(200, `Successfully ${verb} over to "${now.primary}"${instead}`);
    }
    if (performance.now() >= untilMs) {
      return text(
        503,
        `the ${kind} is not over yet: phase ${now.phase}, primary ${now.primary ?? "none"}; see /history`,
      );
    }
  }
}

function badBody(message: string): Response {
  return json(400, { error: "bad-body", message });
}

interface Refusal {
  readonly code: string;
  readonly message: string;
  readonly hint: string;
}

function isRefusal(error: unknown): error is Refusal {
  return error instanceof Error && error.name === "CommandError" && "code" in error && "hint" in error;
}

/** Patroni's 412: what was asked for does not fit the cluster as it is. */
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
  "lost",
]);

/** Patroni answers 503 whatever keeps a node from being restarted or copied again. */
const ofNode: ReadonlySet<string> = new Set(["/restart", "/reload", "/reinitialize"]);

export function statusOf(code: string, path: string): number {
  if (ofNode.has(path) || unavailable.has(code)) return 503;
  if (path === "/pooler" && code === "not-authenticated") return 401;
  if (code === "bad-timeout") return 400;
  if (code === "not-scheduled") return 404;
  if (code === "past" || code === "bad-time") return 422;
  if (code === "no-zone") return 400;
  return precondition.has(code) ? 412 : 409;
}

function refused({ code, message, hint }: Refusal, path: string): Response {
  const status = statusOf(code, path);
  return json(status, { error: code, message, hint });
}
