import assert from "node:assert/strict";
import { once } from "node:events";
import { connect, type Socket } from "node:net";
import { type TestContext, test } from "node:test";
import { setImmediate as nextPass } from "node:timers/promises";
import { exchange } from "../../../simulation/fuzz/memory-socket.js";
import { freePort } from "../../../src/cli/demo/free-ports.js";
import { maxRequests } from "../../../src/http/listener.js";
import { maxPipelined } from "../../../src/http/request-order.js";
import { createHttpServer, type HttpServerOptions, makeServer } from "../../../src/http/server.js";
import { primaryView } from "./fake-view.js";

const get = (path: string, more = "") => `GET ${path} HTTP/1.1\r\n${more}\r\n`;
const last = "Connection: close\r\n";
const statuses = (text: string) => [...text.matchAll(/^HTTP\/1\.1 (\d+)/gm)].map(([, status]) => Number(status));
const basics = { host: "127.0.0.1", view: primaryView, onRequestError: assert.fail };
const withToken = (token: () => Promise<string>) => ({
  writes: { isConfigured: () => true, token, command: () => assert.fail("a command ran") },
});

async function listening(t: TestContext, options: Partial<HttpServerOptions> = {}): Promise<() => Socket> {
  const port = await freePort();
  const server = createHttpServer({ ...basics, port, ...options });
  await server.start();
  t.after(() => server.stop());
  return () => connect(port, "127.0.0.1").on("error", () => undefined);
}

function everything(socket: Socket): Promise<string> {
  let text = "";
  socket.on("data", (data) => (text += data));
  return new Promise((resolve) => socket.on("close", () => resolve(text)));
}

test("pipelined requests up to the limit are answered in order", async (t) => {
  const socket = (await listening(t))();
  socket.write(get("/primary").repeat(maxPipelined - 2) + get("/replica") + get("/nothing", last));
  assert.deepEqual(statuses(await everything(socket)), [...Array(maxPipelined - 2).fill(200), 503, 404]);
});

for (const header of ["", "Expect: nothing\r\n", "Expect: 100-continue\r\n"]) {
  test(`a client that pipelines without limit is cut off (${header.trim() || "plain"})`, async (t) => {
    const socket = (await listening(t))();
    socket.write(get("/metrics", header).repeat(10_000));
    assert(statuses(await everything(socket)).length <= 2);
  });
}

test("a client that does not read gets no further reply until it does", async (t) => {
  let reads = 0;
  const open = await listening(t, { page: async () => `${++reads}`.repeat(16 * 1024 * 1024) });
  const slow = open();
  slow.write(get("/ui/page.js") + get("/ui/page.js", last));
  await once(slow, "readable");
  const other = open();
  other.write(get("/primary").repeat(5) + get("/primary", last));
  assert.equal(statuses(await everything(other)).length, 6);
  assert.equal(reads, 1);
  await once(slow.resume(), "close");
  assert.equal(reads, 2);
});

test("requests that have waited for the token file together go on in separate passes of the event loop", async (t) => {
  const readers: Array<(token: string) => void> = [];
  let views = 0;
  const view = () => {
    views += 1;
    return primaryView();
  };
  const open = await listening(t, { view, ...withToken(() => new Promise((resolve) => readers.push(resolve))) });
  for (let count = 0; count < 20; count++) open().write(get("/metrics"));
  while (readers.length < 20) await nextPass();
  for (const resolve of readers) resolve("key");
  while (views < 20) {
    const before = views;
    await nextPass();
    assert(views <= before + 1);
  }
});

test("a client that closes its side after the request gets the reply", async (t) => {
  const socket = (await listening(t))().end(get("/primary"));
  assert.deepEqual(statuses(await everything(socket)), [200]);
});

test("a connection that is silent, or never finishes its request, is closed", async (t) => {
  const open = await listening(t, { requestTimeoutMs: 300 });
  const [silent, unfinished] = [open(), open()];
  unfinished.write("GET /primary HTTP/1.1\r\n");
  assert.deepEqual((await Promise.all([silent, unfinished].map(everything))).map(statuses), [[], [408]]);
});

test("requests that hang are limited even if their clients have gone", async () => {
  const server = makeServer({ ...basics, port: 0, ...withToken(() => new Promise(() => undefined)) });
  const ask = () => exchange(Buffer.from(get("/primary")), (socket) => void server.emit("connection", socket));
  await Promise.all(Array.from({ length: maxRequests }, ask));
  assert.match(String(await ask()), /^HTTP\/1\.1 503 .*"too-many"/s);
});
