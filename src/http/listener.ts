/** Routes each request. Nothing here may use the classes of fetch(), which take 3 MB and need WebAssembly. */
import type { IncomingMessage, RequestListener, ServerResponse } from "node:http";
import { describeError } from "../control/errors.js";
import { EventStream, maxReaders } from "./event-stream.js";
import { eventHeaders } from "./page.js";
import { type AppOptions, answerRead, deniedRead, pathOf, readAccess } from "./reads.js";
import { always, type HttpRequest, json, type Reply } from "./responses.js";
import { answerWrite, isWrite } from "./writes.js";

/** How long a client may go on sending after the reply. Closing at once could discard the reply before it is read. */
const lingerMs = 500;

export function createListener(options: AppOptions): RequestListener {
  const { view, writes, protectReads, part } = options;
  const events = new EventStream(view, () => writes?.isConfigured() ?? false);

  async function answer(incoming: IncomingMessage, outgoing: ServerResponse, url: URL): Promise<void> {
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

    const { denial } = await readAccess(options, request, certified);
    if (denial !== null) return send(outgoing, deniedRead(denial, headers.get("accept")));
    if (events.readers >= maxReaders) {
      const message = `too many event stream clients on this node (limit ${maxReaders})`;
      return send(outgoing, json(503, { error: "too-many", message }));
    }
    const sharing = eventHeaders(view(), headers.get("origin"));
    outgoing.writeHead(200, { "Content-Type": "text/event-stream; charset=utf-8", ...always, ...sharing });
    events.add(
      outgoing,
      async () => !protectReads?.() || (await readAccess(options, request, certified)).denial === null,
    );
  }

  return (incoming, outgoing) => {
    const url = urlOf(incoming);
    if (url === null)
      return send(outgoing, json(400, { error: "bad-request", message: "invalid Host header or path" }));
    const respond = () => answer(incoming, outgoing, url);
    (part?.enter(respond) ?? respond()).catch((error: unknown) => {
      // An error with a code, such as a broken connection, is no bug.
      if (part !== undefined && !(error instanceof Error && "code" in error)) part.fail(error);
      else options.onRequestError(`HTTP ${incoming.method} ${url.pathname.slice(0, 100)}: ${describeError(error)}`);
      if (outgoing.headersSent) outgoing.destroy();
      else send(outgoing, json(500, { error: "internal", message: "the request failed; see the server log" }));
    });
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
