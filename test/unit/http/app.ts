/** Sends each request to a real server of its own, which ends with the connection. */
import { once } from "node:events";
import { createServer, type IncomingMessage, request } from "node:http";
import type { AddressInfo } from "node:net";
import { createListener } from "../../../src/http/listener.js";
import type { AppOptions } from "../../../src/http/reads.js";

interface Sent {
  readonly method?: string;
  readonly headers?: Record<string, string>;
  readonly body?: string | null;
}

export function createApp(options: AppOptions): { request(path: string, sent?: Sent): Promise<Response> } {
  const listener = createListener(options);
  return {
    async request(path, { method, headers, body } = {}) {
      const server = createServer(listener).listen(0, "127.0.0.1");
      server.on("connection", (socket) => socket.on("close", () => server.close()));
      await once(server, "listening");
      const { port } = server.address() as AddressInfo;
      const outgoing = request({ host: "127.0.0.1", port, path, method, headers, agent: false });
      outgoing.setHeader("Content-Length", Buffer.byteLength(body ?? "")).end(body ?? "");
      const [answer] = (await once(outgoing, "response")) as [IncomingMessage];
      const stream = new ReadableStream({
        start(controller) {
          answer.on("data", (chunk) => controller.enqueue(chunk)).on("end", () => controller.close());
        },
        cancel: () => void answer.removeAllListeners("data").removeAllListeners("end").destroy(),
      });
      return new Response(stream, {
        status: answer.statusCode ?? 0,
        headers: answer.headers as Record<string, string>,
      });
    },
  };
}
