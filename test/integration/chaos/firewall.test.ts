// Blocked ports in the lab's network, on which the firewall faults of the chaos run depend.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { type AddressInfo, createServer, type Server } from "node:net";
import { after, before, test } from "node:test";
import { waitFor } from "../../harness/wait.js";
import { inLab } from "../../lab/in-lab.js";
import { Network, outside } from "../../lab/network.js";

inLab("blocked ports", () => {
  let network: Network;
  const arrived = new Set<string>();
  const cleanups: Array<() => void> = [];
  before(async () => {
    network = await Network.create(["a", "b"]);
  });
  after(() => {
    for (const cleanup of cleanups) cleanup();
    network.close();
  });

  async function listen(): Promise<number> {
    const server: Server = createServer((socket) => {
      socket.on("error", () => {});
      socket.on("data", (data) => {
        for (const line of String(data).split("\n")) arrived.add(line);
      });
    });
    await once(server.listen(0, "0.0.0.0"), "listening");
    cleanups.push(() => server.close());
    return (server.address() as AddressInfo).port;
  }

  /** Connects from a host to this process. @returns a function that sends a line */
  function dial(host: string, port: number): (line: string) => void {
    const script = `exec cat >/dev/tcp/${network.host(outside).address}/${port}`;
    const [program = "", ...args] = [...(network.host(host).enter?.(null) ?? []), "bash", "-c", script];
    const child = spawn(program, args, { stdio: ["pipe", "ignore", "inherit"] });
    cleanups.push(() => child.kill("SIGKILL"));
    return (line) => child.stdin.write(`${line}\n`);
  }

  const arrival = (...lines: string[]) => waitFor(`the lines ${lines}`, () => lines.every((line) => arrived.has(line)));

  test("a block holds up one host's connections to one port until every overlapping block is lifted", async () => {
    const [port, otherPort] = [await listen(), await listen()];
    const established = dial("a", port);
    established("before");
    await arrival("before");
    const first = await network.block([["a", outside, port]]);
    const second = await network.block([["a", outside, port]]);
    await first();
    established("established");
    dial("a", port)("new");
    dial("a", otherPort)("other port");
    dial("b", port)("other host");
    await arrival("other port", "other host");
    assert(!arrived.has("established") && !arrived.has("new"));
    await second();
    await arrival("established", "new");
  });

  test("a stateful block holds up only new connections", async () => {
    const port = await listen();
    const established = dial("a", port);
    established("earlier");
    await arrival("earlier");
    const lift = await network.block([["a", outside, port]], true);
    dial("a", port)("later");
    dial("b", port)("unblocked");
    established("spared");
    await arrival("unblocked", "spared");
    assert(!arrived.has("later"));
    await lift();
    await arrival("later");
  });
});
