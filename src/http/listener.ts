/**
 * Answers ordinary reads, such as health checks and metrics, and passes every other request to `app.ts`. That is loaded
 * at first use, because it needs Node.js's implementation of fetch(), which takes 3 MB for the rest of the process's life.
 */
import type { IncomingMessage, RequestListener, ServerResponse } from "node:http";
import { type AppOptions, answerRead, hasCertificate, internalError, pathOf, readMethods } from "./reads.js";
import type { Reply, RequestHead } from "./responses.js";

export function createListener(options: AppOptions): RequestListener {
  let app: Promise<RequestListener> | undefined;
  return (incoming, outgoing) => {
    const { method = "", socket } = incoming;
    const url = ordinaryReadUrl(incoming);
    const answer = async () => {
      if (url !== null) return send(outgoing, await answerRead(options, headOf(incoming), url, hasCertificate(socket)));
      app ??= import("./app.js").then(({ createAppListener }) => createAppListener(options));
      return (await app)(incoming, outgoing);
    };
    answer().catch((error: unknown) => {
      const reply = internalError(options, method, url?.pathname ?? "", error);
      if (outgoing.headersSent) outgoing.destroy();
      else send(outgoing, reply);
    });
  };
}

/** Returns null if the request has a body, asks for a stream, or has a host or target that needs more checks. */
function ordinaryReadUrl({ method = "", url: target = "", headers }: IncomingMessage): URL | null {
  const host = headers.host || "localhost";
  const hasBody = "transfer-encoding" in headers || (headers["content-length"] ?? "0") !== "0";
  if (!readMethods.has(method) || hasBody || !/^[\w.:[\]-]+$/.test(host) || !/^\/[^\\]*$/.test(target)) return null;
  try {
    const url = new URL(`http://${host}${target}`);
    return pathOf(url) === "/events" ? null : url;
  } catch {
    return null;
  }
}

function headOf({ method = "", headersDistinct }: IncomingMessage): RequestHead {
  return { method, headers: { get: (name) => headersDistinct[name]?.join(", ") ?? null } };
}

function send(outgoing: ServerResponse, { status, headers, body }: Reply): void {
  // In a reply to HEAD, the length would have to be that of the omitted body.
  const length = outgoing.req.method === "HEAD" ? {} : { "Content-Length": Buffer.byteLength(body ?? "") };
  outgoing.writeHead(status, { ...headers, ...length }).end(body ?? undefined);
}
