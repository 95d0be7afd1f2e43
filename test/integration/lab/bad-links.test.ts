// Packet delay and packet loss between two hosts of the lab.
import assert from "node:assert/strict";
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { connect } from "node:net";
import { after, before, test } from "node:test";
import { isolation } from "../../lab/cuts.js";
import { inLab } from "../../lab/in-lab.js";
import { Network, outside } from "../../lab/network.js";

const port = 7000;
/** Sends everything back. */
const echo = `require("node:net").createServer((socket) => socket.on("error", () => {}).pipe(socket))
  .listen(${port}, () => console.log("ready"))`;

inLab("bad links", () => {
  let network: Network;
  let server: ChildProcess;
  before(async () => {
    network = await Network.create(["a", "b"]);
    const [program = "", ...args] = [...(network.host("a").enter?.(null) ?? []), process.execPath, "-e", echo];
    server = spawn(program, args, { stdio: ["ignore", "pipe", "inherit"] });
    assert(server.stdout !== null);
    await once(server.stdout, "data");
  });
  after(() => {
    server.kill("SIGKILL");
    network.close();
  });

  /** Until all of it is back. */
  function send(data: Buffer): Promise<Buffer> {
    return new Promise((resolve, reject) => {
      const socket = connect({ host: network.host("a").address, port });
      const parts: Buffer[] = [];
      socket.on("data", (part: Buffer) => parts.push(part));
      socket.on("error", reject);
      socket.on("end", () => resolve(Buffer.concat(parts)));
      socket.end(data);
    });
  }

  const ways = isolation("a", [outside]);
  const text = Buffer.from("hello");

  test("a slow link delays packets in both directions", async () => {
    const heal = await network.worsen(ways, { loss: 0, delayMs: 150 });
    const sentMs = performance.now();
    assert.deepEqual(await send(text), text);
    // Two round trips: one to connect, one for the data.
    assert.ok(performance.now() - sentMs >= 600, `${performance.now() - sentMs} ms`);
    await heal();
    assert.deepEqual(await send(text), text);
  });

  test("data arrives intact over a lossy link", async () => {
    const heal = await network.worsen(ways, { loss: 0.05, delayMs: 1 });
    const large = Buffer.from(Array.from({ length: 1 << 20 }, (_, index) => (index * 7) % 251));
    assert.ok((await send(large)).equals(large));
    await heal();
  });

  test("a link that drops everything passes nothing until it is repaired, and the worse of two faults applies", async () => {
    const healSlow = await network.worsen(ways, { loss: 0, delayMs: 1 });
    const heal = await network.worsen(ways, { loss: 1, delayMs: 0 });
    const socket = connect({ host: network.host("a").address, port, timeout: 300 });
    assert.equal(
      await Promise.race(["connect", "timeout"].map((name) => once(socket, name).then(() => name))),
      "timeout",
    );
    await heal();
    // The system itself asks again.
    if (!socket.readyState.startsWith("open")) await once(socket, "connect");
    socket.destroy();
    await healSlow();
  });
});
