/** Every route of the HTTP endpoint, including those that read a body or send a stream. */

import type { RequestListener } from "node:http";
import { getRequestListener } from "@hono/node-server";
import { Hono } from "hono";
import { EventStream } from "./event-stream.js";
import { eventHeaders } from "./page.js";
import { type AppOptions, answerRead, deniedRead, hasCertificate, internalError, pathOf, readAccess } from "./reads.js";
import { json, toResponse } from "./responses.js";
import { answerWrite, isWrite, type WriteOptions } from "./writes.js";

/** Connection details that the server passes with each request. */
interface Bindings {
  /** Absent in tests that run without a server. */
  readonly incoming?: { readonly socket: object };
}

export function createApp(options: AppOptions): Hono<{ Bindings: Bindings }> {
  const app = new Hono<{ Bindings: Bindings }>();
  const events = new EventStream(options.view, () => options.writes?.isConfigured() ?? false);
  app.all("*", async ({ req: { raw: request }, env }) => {
    // An invalid Host header, such as "008", is a client error and is not logged.
    if (!URL.canParse(request.url))
      return toResponse(json(400, { error: "bad-request", message: "invalid Host header" }));
    const url = new URL(request.url);
    const path = pathOf(url);
    const certified = hasCertificate(env?.incoming?.socket);
    if (isWrite(request.method, path))
      return toResponse(await answerWrite(request, path, certified, writeOptions(options)));
    if (request.method !== "GET" || path !== "/events")
      return toResponse(await answerRead(options, request, url, certified));
    const { denial } = await readAccess(options, request, certified);
    if (denial !== null) return toResponse(deniedRead(denial, request.headers.get("accept")));
    const isAllowed = async () =>
      options.protectReads?.() !== true || (await readAccess(options, request, certified)).denial === null;
    return events.open(eventHeaders(options.view(), request.headers.get("origin")), isAllowed);
  });
  app.onError((error, { req }) => toResponse(internalError(options, req.method, req.path, error)));
  return app;
}

export function createAppListener(options: AppOptions): RequestListener {
  // HAProxy's checks send no Host header, even with HTTP/1.1, so supply a default instead of returning 400.
  return getRequestListener(createApp(options).fetch, { hostname: "localhost" });
}

function writeOptions({ view, writes }: AppOptions): WriteOptions | null {
  return writes === undefined ? null : { ...writes, view };
}
