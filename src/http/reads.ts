/** The routes that only read. They are answered from the node's view without touching PostgreSQL. */

import type { NodeView } from "../control/view/node-view.js";
import { anonymousView } from "./anonymous/view.js";
import { authorize, type Denial } from "./auth.js";
import { clusterBody, configBody, historyBody, nodeBody, withoutVersions } from "./bodies.js";
import { onBehalfOf } from "./commands.js";
import { getConfig, hasConfigToken } from "./config.js";
import { QueryError } from "./errors.js";
import { healthChecks, passes } from "./health.js";
import { metricsContentType, renderMetrics } from "./metrics.js";
import { operationBody } from "./operation-body.js";
import { pageFile, type ReadPageFile, wantsPage } from "./page.js";
import { parseHealthQuery } from "./query.js";
import { always, content, json, type Reply, type RequestHead } from "./responses.js";
import { callerOf, denied, type WriteOptions, writeMethods } from "./writes.js";

export interface AppOptions {
  readonly view: () => NodeView;
  /** For health checks, which must not depend on the code of any feature. Default: `view`. */
  readonly coreView?: (() => NodeView) | undefined;
  /** Runs each request, so that an error in what it leaves running cannot end the agent, and is told of the bugs. */
  readonly part?: { enter<T>(work: () => T): T; fail(error: unknown): void } | undefined;
  /** Absent in a build without the status page. */
  readonly page?: ReadPageFile | undefined;
  /** Whether reads need the token or a certificate too. */
  readonly protectReads?: (() => boolean) | undefined;
  /** Called when a request fails with status 500, which indicates a bug. */
  readonly onRequestError: (text: string) => void;
  /** If absent, the endpoint is read-only. */
  readonly writes?: (Omit<WriteOptions, "view"> & { readonly isConfigured: () => boolean }) | undefined;
}

const readMethods: ReadonlySet<string> = new Set(["GET", "HEAD", "OPTIONS"]);
const allow = "GET, HEAD, OPTIONS";

/** The body comes from `shown`, which is what the reader may see. Only the status of a health check depends on the `whole` view. */
type Page = (shown: NodeView, query: URLSearchParams, whole: NodeView) => Promise<Reply> | Reply;

export function pathOf({ pathname }: URL): string {
  // Clients such as vip-manager append "/leader" to an endpoint that ends with a slash.
  return `/${pathname.replace(/^\/+/, "").replace(/\/$/, "")}`;
}

/** Answers any request other than a change or /events. */
export async function answerRead(
  options: AppOptions,
  request: RequestHead,
  url: URL,
  certified: boolean,
): Promise<Reply> {
  const { method } = request;
  const path = pathOf(url);
  const accept = request.headers.get("accept");
  const access = await readAccess(options, request, certified);
  if (method === "GET" && path === "/config" && options.writes !== undefined) {
    const isPrivileged = await hasConfigToken(request, options.writes);
    const command = onBehalfOf(isPrivileged ? "httpAdmin" : "httpReader", options.writes.command);
    const reader = isPrivileged ? "privileged" : access.isAuthenticated ? "authenticated" : "anonymous";
    if (isPrivileged || access.denial === null) return getConfig({ view: options.view, command }, reader);
  }
  const isForPage = options.page !== undefined && wantsPage(method, path, accept);
  const isHealthCheck = Object.hasOwn(healthChecks, path) && !isForPage;
  const view = (isHealthCheck && options.coreView) || options.view;
  if (access.denial !== null) {
    if (!isHealthCheck) return deniedRead(access.denial, accept);
    return bare(await answer(view, access, method, path, url.searchParams));
  }
  if (options.page !== undefined && (isForPage || (method === "GET" && path.startsWith("/ui")))) {
    const file = await pageFile(path, options.view(), options.page);
    if (file !== null) return file;
  }
  const reply = await answer(view, access, method, path, url.searchParams);
  // HAProxy's httpchk sends OPTIONS and needs only the status. A reply to HEAD must not have a body.
  return method === "GET" || reply.status === 405 ? reply : { ...reply, body: null };
}

export interface ReadAccess {
  readonly denial: Denial | null;
  readonly isAuthenticated: boolean;
  /** True if software versions may be shown: to authenticated clients, or to all if no authentication is configured. */
  readonly versions: boolean;
}

/** Returns what such a reader may see of the view. */
export function visibleTo({ isAuthenticated, versions }: Omit<ReadAccess, "denial">, view: NodeView): NodeView {
  if (isAuthenticated) return view;
  return versions ? anonymousView(view) : withoutVersions(anonymousView(view));
}

export async function readAccess(
  { protectReads, writes }: AppOptions,
  request: RequestHead,
  certified: boolean,
): Promise<ReadAccess> {
  const isProtected = protectReads?.() === true;
  if (!isProtected && writes?.isConfigured() !== true) return { denial: null, isAuthenticated: false, versions: true };
  const denial = await authorize(callerOf(request, certified), writes?.token ?? (() => Promise.resolve(null)));
  return { denial: isProtected ? denial : null, isAuthenticated: denial === null, versions: denial === null };
}

/**
 * A Basic challenge makes a browser prompt for the token and send it with the page's reads. Cross-origin changes are
 * still rejected.
 */
export function deniedRead(denial: Denial, accept: string | null): Reply {
  const reply = denied(denial);
  if (denial.status !== 401 || !/\btext\/html\b/.test(accept ?? "")) return reply;
  return { ...reply, headers: { ...reply.headers, "WWW-Authenticate": 'Basic realm="pg_replica"' } };
}

/** Returns only the status, which is all that a load balancer needs. */
function bare({ status }: Reply): Reply {
  return { status, headers: always, body: null };
}

async function answer(
  view: () => NodeView,
  access: ReadAccess,
  method: string,
  path: string,
  query: URLSearchParams,
): Promise<Reply> {
  const page = pages.get(path);
  if (page === undefined && !writeMethods().has(path)) return notFound(path);
  if (page === undefined || !readMethods.has(method)) return methodNotAllowed(method, path, page !== undefined);
  try {
    const whole = view();
    return await page(visibleTo(access, whole), query, whole);
  } catch (error) {
    if (!(error instanceof QueryError)) throw error;
    return json(400, { error: error.code, parameter: error.parameter, message: error.message });
  }
}

const pages: ReadonlyMap<string, Page> = new Map<string, Page>([
  ...Object.entries(healthChecks).map(([path, check]): [string, Page] => [
    path,
    (view, parameters, whole) => json(passes(check, whole, parseHealthQuery(parameters)) ? 200 : 503, nodeBody(view)),
  ]),
  ["/patroni", (view) => json(200, nodeBody(view))],
  ["/cluster", (view) => json(200, clusterBody(view))],
  ["/history", (view) => json(200, historyBody(view))],
  ["/operations", (view) => json(200, (view.operations ?? []).map(operationBody))],
  ["/config", (view) => json(200, configBody(view))],
  ["/metrics", async (view) => content(metricsContentType, await renderMetrics(view))],
]);

/** Every path that the server handles. */
export const knownPaths: readonly string[] = [...pages.keys()];

function notFound(path: string): Reply {
  return json(404, {
    error: "not-found",
    message: `path ${path.slice(0, 100)} does not exist`,
    paths: knownPaths,
  });
}

function methodNotAllowed(method: string, path: string, readable: boolean): Reply {
  const allowed = [...(readable ? [allow] : []), ...(writeMethods().has(path) ? [writeMethods().get(path)] : [])].join(
    ", ",
  );
  return json(
    405,
    {
      error: "method-not-allowed",
      message: `${method.slice(0, 20)} ${path} is not supported`,
      hint: `use one of: ${allowed}`,
    },
    { Allow: allowed },
  );
}
