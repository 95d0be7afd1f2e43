// A client that knows all hosts, one of which takes connections and never answers: a host that stands still.
import assert from "node:assert/strict";
import { EventEmitter, on } from "node:events";
import { createServer, type Server, type Socket } from "node:net";
import { after, test } from "node:test";
import { ClusterWriter } from "../../../../src/cli/demo/cluster-writer.js";

const sockets = new Set<Socket>();
const servers: Server[] = [];

after(() => {
  for (const socket of sockets) socket.destroy();
  for (const server of servers) server.close();
});

async function listen(name: string, onConnection: (socket: Socket) => void) {
  const server = createServer((socket) => {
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
  const seen = new EventEmitter();
  const asked: Socket[] = [];
  let refusals = 0;
  const silent = await listen("silent", (socket) => seen.emit("asked", asked.push(socket)));
  const refusing = await listen("refusing", (socket) => {
    socket.destroy();
    seen.emit("refused", ++refusals);
  });
  /** The test's own timeout ends what never comes. */
  const until = async (event: string, count: number) => {
    for await (const [number] of on(seen, event)) if (number >= count) return;
  };
  const servers = [silent, refusing];
  const writer = new ClusterWriter({ table: "t", servers, attemptTimeoutMs: 50, leavesSilent: true });
  writer.start();
  try {
    await until("refused", 20);
    assert.equal(asked.length, 2, "one log-in that was given up, one question aside");
    const askedAgain = until("asked", 4);
    asked[1]?.write("N");
    await askedAgain;
  } finally {
    await writer.stop();
  }
});
