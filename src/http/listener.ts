/** Routes each request. Nothing here may use the classes of fetch(), which take 3 MB and need WebAssembly. */
import type { IncomingMessage, RequestListener, ServerResponse } from "node:http";
import { describeError } from "../control/errors.js";
import type { TakeTurn } from "../transport/turns.js";
import { EventStream, maxReaders } from "./event-stream.js";
import { eventHeaders } from "./page.js";
import { type AppOptions, answerRead, deniedRead, pathOf, readAccess, visibleTo } from "./reads.js";
import { inOrder } from "./request-order.js";
import { always, type HttpRequest, json, type Reply } from "./responses.js";
import { answerWrite, isWrite } from "./writes.js";

/** How long a client may go on sending after the reply. Closing at once could discard the reply before it is read. */
const lingerMs = 500;
/** Counts those whose clients have gone, which pile up while a disk hangs. */
export const maxRequests = 2048;

export function createListener(app: AppOptions): RequestListener {
  const { view, protectReads, part } = app;
  const takesChanges = () => app.writes?.isConfigured() ?? false;
  const events = new EventStream(view, takesChanges);
  const anonymousEvents = new EventStream(
    () => visibleTo({ isAuthenticated: false, versions: !takesChanges() }, view()),
    takesChanges,
  );
  let requests = 0;

  async function answer(
    options: AppOptions,
    incoming: IncomingMessage,
    outgoing: ServerResponse,
    url: URL,
  ): Promise<void> {
    const { writes } = options;
    const { method = "", headersDistinct, socket } = incoming;
    const headers = { get: (name: string) => headersDistinct[name]?.join(", ") ?? null };
    const sendProcessing = () => {
      outgoing.writeProcessing();
      return socket.writable;
    };
    const request: HttpRequest = {
      method,
      headers,
      body: incoming,
      isEncrypted: "encrypted" in socket,
      sendProcessing,
    };
    const path = pathOf(url);
    const certified = "authorized" in socket && socket.authorized === true;
    if (isWrite(method, path))
      return send(outgoing, await answerWrite(request, path, certified, writes ? { ...writes, view } : null));
    if (method !== "GET" || path !== "/events")
      return send(outgoing, await answerRead(options, request, url, certified));

    const { denial, isAuthenticated } = await readAccess(options, request, certified);
    if (denial !== null) return send(outgoing, deniedRead(denial, headers.get("accept")));
    if (events.readers + anonymousEvents.readers >= maxReaders) {
      const message = `too many event stream clients on this node (limit ${maxReaders})`;
      return send(outgoing, json(503, { error: "too-many", message }));
    }
    const sharing = eventHeaders(view(), headers.get("origin"));
    outgoing.writeHead(200, { "Content-Type": "text/event-stream; charset=utf-8", ...always, ...sharing });
    const isAllowed = async () =>
      isAuthenticated ? (await readAccess(app, request, certified)).isAuthenticated : !protectReads?.();
    const stream = isAuthenticated ? events : anonymousEvents;
    stream.add(outgoing, isAllowed, url.searchParams.has("changes"), url.searchParams.get("after"));
  }

  return inOrder((incoming, outgoing, takeTurn) => {
    if (requests >= maxRequests) {
      const message = `too many HTTP requests are in progress on this node (limit ${maxRequests})`;
      return send(outgoing, json(503, { error: "too-many", message }));
    }
    const url = urlOf(incoming);
    if (url === null)
      return send(outgoing, json(400, { error: "bad-request", message: "invalid Host header or path" }));
    requests += 1;
    const respond = () => answer(resumingInTurn(app, takeTurn), incoming, outgoing, url).finally(() => requests--);
    (part?.enter(respond) ?? respond()).catch((error: unknown) => {
      // An error with a code, such as a broken connection, is no bug.
      if (part !== undefined && !(error instanceof Error && "code" in error)) part.fail(error);
      else app.onRequestError(`HTTP ${incoming.method} ${url.pathname.slice(0, 100)}: ${describeError(error)}`);
      if (outgoing.headersSent) outgoing.destroy();
      else send(outgoing, json(500, { error: "internal", message: "the request failed; see the server log" }));
    });
  });
}

/** A request that has waited for a file goes on in a new turn. Otherwise all that have waited would go on at once. */
function resumingInTurn(options: AppOptions, takeTurn: TakeTurn): AppOptions {
  const { page, writes } = options;
  const configToken = writes?.configToken;
  return {
    ...options,
    page: page && ((name) => page(name).finally(takeTurn)),
    writes: writes && {
      ...writes,
      token: () => writes.token().finally(takeTurn),
      ...(configToken && { configToken: () => configToken().finally(takeTurn) }),
    },
  };
}

function urlOf({ url: target = "", headers }: IncomingMessage): URL | null {
  // HAProxy's checks send no Host header, even with HTTP/1.1.
  const host = headers.host || "localhost";
  try {
    if (/^https?:\/\//.test(target)) return new URL(target);
    return target.startsWith("/") && !/[\s/\\?#@]/.test(host) ? new URL(`http://${host}${target}`) : null;
  } catch {
    return null;
  }
}

function send(outgoing: ServerResponse, { status, headers, body }: Reply): void {
  const { req: incoming } = outgoing;
  // In a reply to HEAD, the length would have to be that of the omitted body.
  const length = incoming.method === "HEAD" ? {} : { "Content-Length": Buffer.byteLength(body ?? "") };
  outgoing.writeHead(status, { ...headers, ...length }).end(body ?? undefined, () => {
    if (!incoming.complete) setTimeout(() => incoming.complete || incoming.destroy(), lingerMs).unref();
  });
}
