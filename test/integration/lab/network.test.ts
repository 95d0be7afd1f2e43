// Partitions in the lab's network.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { createServer } from "node:net";
import { test } from "node:test";
import { waitFor } from "../../harness/wait.js";
import { deafness, muteness } from "../../lab/cuts.js";
import { inLab } from "../../lab/in-lab.js";
import { Network, outside } from "../../lab/network.js";

/** A script that sends one line and keeps the connection open. */
const send = (address: string, port: number) =>
  `exec 3<>/dev/tcp/${address}/${port} && echo line >&3 && read -t 600 <&3`;

inLab("the network of the lab", () => {
  test("a cut drops packets in one direction until every overlapping cut is healed", async () => {
    const network = await Network.create(["a", "b"]);
    assert.throws(() => network.host("z"), /there is no host z/);
    const arrived: string[] = [];
    const server = createServer((socket) => {
      socket.on("error", () => {});
      socket.on("data", () => arrived.push(socket.remoteAddress ?? ""));
    });
    await new Promise<void>((resolve) => server.listen(0, "0.0.0.0", resolve));
    const { port } = server.address() as { port: number };
    const clients = ["a", "b"].map((name) => ({ name, address: network.host(name).address }));
    const start = (name: string) => {
      const [program = "", ...args] = [
        ...(network.host(name).enter?.(null) ?? []),
        "bash",
        "-c",
        send("10.77.0.1", port),
      ];
      return spawn(program, args, { stdio: ["pipe", "ignore", "inherit"] });
    };
    const arrival = (address = "") => waitFor(`a line from ${address}`, () => arrived.includes(address));
    const [a, b] = clients.map(({ address }) => address);
    const first = await network.cut(muteness("a", [outside]));
    const second = await network.cut(muteness("a", [outside]));
    const answers = await network.cut(deafness("a", ["b"]));
    const processes = [start("a"), start("b")];
    await arrival(b);
    await first();
    await first();
    assert.deepEqual(arrived, [b], "the second cut is still in force");
    await second();
    await answers();
    await arrival(a);
    assert.deepEqual(arrived, [b, a]);
    for (const child of processes) child.kill("SIGKILL");
    server.close();
    network.close();
  });
});
