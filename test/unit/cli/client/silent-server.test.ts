// A client that knows all hosts, one of which takes connections and never answers: a host that stands still.
import assert from "node:assert/strict";
import { createServer, type Server, type Socket } from "node:net";
import { after, test } from "node:test";
import { ClusterWriter, withClient } from "../../../../src/cli/demo/cluster-writer.js";
import { waitFor } from "../../../harness/wait.js";

const sockets = new Set<Socket>();
const servers: Server[] = [];

after(() => {
  for (const socket of sockets) socket.destroy();
  for (const server of servers) server.close();
});

async function listen(name: string, onConnection: (socket: Socket) => void) {
  const server = createServer({ allowHalfOpen: true }, (socket) => {
    sockets.add(socket);
    socket.on("error", () => {});
    socket.on("data", () => {});
    onConnection(socket);
  });
  servers.push(server);
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  const address = server.address();
  assert(address !== null && typeof address === "object");
  return { name, config: { host: "127.0.0.1", port: address.port, user: "u", database: "d", password: "p" } };
}

test("a silent server is tried once and then probed in the background until it responds", {
  timeout: 30_000,
}, async () => {
  const asked: Socket[] = [];
  let refusals = 0;
  const silent = await listen("silent", (socket) => asked.push(socket));
  const refusing = await listen("refusing", (socket) => {
    socket.destroy();
    refusals++;
  });
  const servers = [silent, refusing];
  const writer = new ClusterWriter({ table: "t", servers, attemptTimeoutMs: 50, leavesSilent: true });
  writer.start();
  try {
    await waitFor("20 refusals", () => refusals >= 20);
    assert.equal(asked.length, 2, "one log-in that was given up, one question aside");
    asked[1]?.write("N");
    await waitFor("two more connections to the silent server", () => asked.length >= 4);
  } finally {
    await writer.stop();
  }
});

test("a temporary connection ends although the server never closes its side", { timeout: 30_000 }, async () => {
  const authenticatedAndReady = "R\0\0\0\x08\0\0\0\0Z\0\0\0\x05I";
  const { config } = await listen("lost", (socket) => socket.once("data", () => socket.write(authenticatedAndReady)));
  assert.equal(await withClient({ ...config, connectionTimeoutMillis: 2000 }, async () => "used"), "used");
});
