// Where the controller sends sessions and when it ends them, with a real HAProxy in front of plain TCP servers.
// @postgres installed

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { copyFileSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { connect, createServer, type Server, type Socket } from "node:net";
import { networkInterfaces } from "node:os";
import { text } from "node:stream/consumers";
import { type TestContext, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { connect as connectTls } from "node:tls";
import pg from "pg";
import { freePorts } from "../../../src/cli/demo/free-ports.js";
import { poolerPaths } from "../../../src/features/proxy/cli/directory/files.js";
import {
  haproxyArguments,
  haproxyPaths,
  listeners,
  type Routing,
  writeProxySettings,
} from "../../../src/features/proxy/cli/directory/haproxy-files.js";
import { clearPendingChanges, savePendingChanges } from "../../../src/features/proxy/cli/directory/pending-changes.js";
import { selfSignedKeyPair } from "../../../src/features/proxy/cli/directory/self-signed.js";
import { defaultProxySettings } from "../../../src/features/proxy/cli/directory/settings.js";
import { HaproxyConsole } from "../../../src/features/proxy/cli/haproxy/console.js";
import { Haproxy, type HaproxyGoal } from "../../../src/features/proxy/cli/haproxy/haproxy.js";
import { LostServers } from "../../../src/features/proxy/cli/nodes/lost-servers.js";
import { findProgram } from "../../../src/features/proxy/cli/processes/programs.js";
import { Refuser } from "../../../src/features/proxy/cli/refusal/refuser.js";
import { temporaryDirectory } from "../../harness/installation.js";
import { waitFor } from "../../harness/wait.js";

/** Each server answers with its name. HAProxy starts with the files of a new directory. */
async function startProxy(context: TestContext, admit: readonly string[] = [], bind = "127.0.0.1") {
  const [primaryPort = 0, readPort = 0, ...ports] = await freePorts(5);
  const servers = ["a", "b", "c"].map((name, at) => ({ name, ip: "127.0.0.1", port: ports[at] ?? 0 }));
  const listening = new Map<string, Server>();
  for (const { name, ip, port } of servers) {
    const server = createServer((socket) => socket.on("error", () => {}).on("data", () => socket.write(name)));
    listening.set(name, server);
    context.after(() => server.close());
    await once(server.listen(port, ip), "listening");
  }
  const settings = { ...defaultProxySettings, bind, primaryPort, readPort, admit };
  const directory = temporaryDirectory();
  writeProxySettings(directory, settings);
  const install = () => {
    copyFileSync(findProgram("haproxy"), `${directory}/new`);
    renameSync(`${directory}/new`, `${directory}/haproxy`);
  };
  install();
  let stop = async () => {};
  let log = "";
  const restart = async () => {
    await stop();
    const child = spawn(`${directory}/haproxy`, haproxyArguments(directory), { stdio: ["ignore", "ignore", "pipe"] });
    child.stderr.on("data", (data) => (log += data));
    const exited = once(child, "exit");
    stop = async () => {
      child.kill("SIGTERM");
      await exited;
    };
    // The sockets listen before the master handles signals. A SIGTERM at that time would leave its worker behind.
    const hasStarted = async () => {
      const { pid } = await new HaproxyConsole(directory).worker();
      const processes = await text(connect(haproxyPaths(directory).master).end("show proc\n"));
      return new RegExp(`^${child.pid} +master.*^${pid} +worker`, "ms").test(processes) || processes;
    };
    await waitFor("HAProxy to start", hasStarted);
  };
  context.after(async () => {
    await stop();
    rmSync(directory, { recursive: true });
  });
  await restart();

  let reloads = 0;
  /** The nodes that do not answer. */
  const gone = new Set<string>();
  const isGone = (ip: string, port: number) =>
    servers.some((server) => server.ip === ip && server.port === port && gone.has(server.name));
  const newController = () =>
    new Haproxy(directory, (text) => (reloads += Number(text.startsWith("reloaded"))), isGone);
  const haproxy = newController();
  const admitted = [{ network: "127.0.0.0/8", kind: "admitted" }] as const;
  /** Knows only the nodes that it names. */
  const goal = (primary: string, ...read: string[]): HaproxyGoal & { readonly routing: Routing } => ({
    held: [],
    refuses: false,
    routing: {
      servers: servers.filter(({ name }) => [primary, ...read].includes(name)),
      targets: { primary: [primary], read },
      verdicts: { primary: admitted, read: admitted },
    },
  });
  const convergeUntil = (what: string, next: () => HaproxyGoal, isDone: () => boolean) =>
    waitFor(what, () => haproxy.converge(next()).then(isDone), 20_000, 20);
  const reloadWith = (next: HaproxyGoal) => {
    const before = reloads;
    return convergeUntil(
      "a reload",
      () => next,
      () => reloads > before,
    );
  };
  return {
    ...settings,
    settings,
    directory,
    listening,
    haproxy,
    newController,
    gone,
    goal,
    install,
    restart,
    convergeUntil,
    reloadWith,
    reloads: () => reloads,
    waitForLog: (line: RegExp) => waitFor(`HAProxy to log ${line}`, () => line.test(log) || log),
  };
}

/** Returns its certificate. */
function startRefuser(context: TestContext, directory: string): string {
  const { cert, key } = selfSignedKeyPair();
  writeFileSync(poolerPaths(directory).cert, cert);
  writeFileSync(poolerPaths(directory).key, key);
  for (const server of new Refuser(directory, () => "the reason").listen(assert.fail))
    context.after(() => server.close());
  return cert;
}

/** `server` is the name of the first server that answers. */
async function open(
  port: number,
  packet: Buffer | string = "any startup packet",
): Promise<{ socket: Socket; server: Promise<string> }> {
  const socket = connect(port, "127.0.0.1").on("error", () => {});
  const server = new Promise<string>((resolve) => {
    socket.once("data", (data) => resolve(String(data))).once("close", () => resolve("none"));
  });
  await new Promise((resolve) => socket.write(packet, resolve));
  return { socket, server };
}

test("sessions leave a replaced primary even while the read address keeps changing", async (context) => {
  const { haproxy, goal, primaryPort, convergeUntil } = await startProxy(context);
  await haproxy.converge(goal("a", "b"));
  const { socket, server } = await open(primaryPort);
  assert.equal(await server, "a");
  let changes = 0;
  const next = () => goal("b", changes++ % 2 === 0 ? "a" : "b");
  await convergeUntil("the session on the former primary to end", next, () => socket.destroyed);
});

test("the pass that names a new primary also ends the sessions on the former one", async (context) => {
  const { haproxy, goal, primaryPort } = await startProxy(context);
  await haproxy.converge(goal("a", "c"));
  const { socket, server } = await open(primaryPort);
  assert.equal(await server, "a");
  await haproxy.converge(goal("b", "c"));
  await waitFor("the session on the former primary to end", () => socket.destroyed);
});

test("a change of the read address does not set the targets of the primary address again", async (context) => {
  const { haproxy, goal, primaryPort, readPort } = await startProxy(context);
  const { routing, ...rest } = goal("a", "b", "c");
  await haproxy.converge({ ...rest, routing });
  const { mock } = context.mock.method(HaproxyConsole.prototype, "setTargets");
  await haproxy.converge({ ...rest, routing: { ...routing, targets: { primary: ["a"], read: ["c"] } } });
  assert.deepEqual(
    mock.calls.map((call) => call.arguments[0]),
    ["read", "read-cancel"],
  );
  assert.deepEqual([await (await open(primaryPort)).server, await (await open(readPort)).server], ["a", "c"]);
});

test("the primary address gets its target back after a pass without routing has failed halfway", async (context) => {
  const { haproxy, goal, primaryPort } = await startProxy(context);
  await haproxy.converge(goal("a", "c"));
  context.mock.method(HaproxyConsole.prototype, "setRefusing", () => Promise.reject(new Error("late")), { times: 1 });
  await assert.rejects(haproxy.converge({ held: ["primary"], routing: null, refuses: false }), /late/);
  await haproxy.converge(goal("a", "c"));
  assert.equal(await (await open(primaryPort)).server, "a");
});

test("clients that are still connecting to the former primary reach the new one", async (context) => {
  const { haproxy, goal, primaryPort, listening, convergeUntil } = await startProxy(context);
  await haproxy.converge(goal("a", "c"));
  const established = await open(primaryPort);
  assert.equal(await established.server, "a");
  listening.get("a")?.close();
  const connecting = [await open(primaryPort), await open(primaryPort)];
  const hasEnded = () => established.socket.destroyed;
  await convergeUntil("the session on the former primary to end", () => goal("b", "c"), hasEnded);
  assert.deepEqual(await Promise.all(connecting.map(({ server }) => server)), ["b", "b"]);
});

test("waiting clients reach a new primary without waiting for their attempts to time out", async (context) => {
  const { haproxy, goal, directory, primaryPort, listening, restart } = await startProxy(context);
  const { config, worker } = haproxyPaths(directory);
  writeFileSync(config, readFileSync(config, "utf8").replace(/(connect|server|delay) \d+ms/g, "$1 1h"));
  await restart();
  await haproxy.converge(goal("a", "c"));
  listening.get("a")?.close();
  const refused = await open(primaryPort);
  await haproxy.converge({ ...goal("a", "c"), held: ["primary"] });
  const held = await open(primaryPort);
  const countWaiting = async () => (await text(connect(worker).end("show sess\n"))).match(/ fe=waiting /g)?.length;
  await waitFor("both clients to wait", async () => (await countWaiting()) === 2);
  await haproxy.converge(goal("b", "c"));
  assert.deepEqual([await refused.server, await held.server], ["b", "b"]);
});

test("a client that a former worker still tries to connect does not wait for the former primary's return", async (context) => {
  const { haproxy, goal, directory, primaryPort, listening, convergeUntil } = await startProxy(context);
  await haproxy.converge(goal("a", "c"));
  listening.get("a")?.close();
  const { socket } = await open(primaryPort);
  const console = new HaproxyConsole(directory);
  const { pid } = await console.worker();
  await console.reload();
  await waitFor("a new worker", async () => (await console.worker()).pid !== pid);
  await convergeUntil(
    "its session to end",
    () => goal("b", "c"),
    () => socket.destroyed,
  );
});

test("a starting HAProxy has no target, and its clients wait for a primary that it has never known", async (context) => {
  const { haproxy, goal, primaryPort, readPort, restart, reloads } = await startProxy(context);
  for (const primary of ["a", "b"]) {
    await restart();
    const sessions = [await open(primaryPort), await open(readPort)];
    await haproxy.converge(goal(primary, "c"));
    assert.deepEqual(await Promise.all(sessions.map(({ server }) => server)), [primary, "c"]);
  }
  assert.equal(reloads(), 0);
});

test("a client that arrives before the access rules gets no server until they admit it", async (context) => {
  const { haproxy, goal, primaryPort, readPort } = await startProxy(context);
  const first = await open(primaryPort);
  for (const primary of [null, [{ network: "0.0.0.0/0", kind: "unknown" }] as const]) {
    const { routing, ...rest } = goal("a", "c");
    await haproxy.converge({
      ...rest,
      held: ["read"],
      routing: { ...routing, verdicts: { ...routing.verdicts, primary } },
    });
    // This one arrives later, and tries again at the same rate.
    const later = await open(readPort);
    await haproxy.converge({ ...rest, routing: { ...routing, verdicts: { ...routing.verdicts, primary } } });
    assert.equal(await later.server, "c");
  }
  await haproxy.converge(goal("b", "c"));
  assert.equal(await first.server, "b");
});

test("a local proxy's own host waits for the access rules, although further networks are admitted", async (context) => {
  const { haproxy, goal, primaryPort } = await startProxy(context, ["10.88.0.0/16"]);
  const { server } = await open(primaryPort);
  await haproxy.converge(goal("a", "c"));
  assert.equal(await server, "a");
});

test("a client that waits for a primary when HAProxy's program is replaced reaches the next one", async (context) => {
  const proxy = await startProxy(context);
  const { haproxy, goal, primaryPort } = proxy;
  await haproxy.converge({ ...goal("a", "c"), held: ["primary"] });
  const held = await open(primaryPort);
  proxy.install();
  await haproxy.converge({ ...goal("a", "b"), held: ["primary"] });
  await proxy.reloadWith(goal("b", "c"));
  assert.equal(await held.server, "b");

  // The cluster has not noticed yet that this primary is lost.
  proxy.listening.get("b")?.close();
  const connecting = await open(primaryPort);
  proxy.install();
  await haproxy.converge(goal("b", "a"));
  await proxy.reloadWith(goal("c", "a"));
  assert.equal(await connecting.server, "c");
});

test("HAProxy is not reloaded until its waiting clients have reached their targets", async (context) => {
  const proxy = await startProxy(context);
  const { haproxy, goal, settings, directory, primaryPort, readPort, restart, reloadWith, reloads } = proxy;
  const { config, worker } = haproxyPaths(directory);
  const outdated = readFileSync(config, "utf8").replace(/description .*/, "description old");
  const { routing, ...rest } = goal("a", "c");
  const withoutRules = { ...rest, routing: { ...routing, verdicts: { primary: null, read: null } } };
  for (const [listener, port, target] of [
    ["primary", primaryPort, "a"],
    ["read", readPort, "c"],
  ] as const) {
    const before = reloads();
    rmSync(config);
    writeProxySettings(directory, settings);
    writeFileSync(config, outdated);
    await restart();
    const { server } = await open(port);
    const isWaiting = async () =>
      (await text(connect(worker).end("show sess\n"))).includes(`be=${listener} srv=WAITING`);
    await waitFor("the client to wait", isWaiting);
    await haproxy.converge(withoutRules);
    assert.equal(reloads(), before);
    await reloadWith(goal("a", "c"));
    assert.equal(await server, target);
  }
});

test("sessions from before a reload keep their servers, and leave a replaced primary and a stale standby", async (context) => {
  const proxy = await startProxy(context);
  const { haproxy, goal, primaryPort, readPort, convergeUntil } = proxy;
  await haproxy.converge(goal("a", "c"));
  await haproxy.converge(goal("a", "b", "c"));
  const [writer, reader] = [await open(primaryPort), await open(readPort)];
  const standby = await reader.server;
  proxy.install();
  await proxy.reloadWith(goal("a", "b", "c"));
  // A cancel request would arrive like this.
  assert.equal(await (await open(readPort)).server, standby);

  const next = standby === "b" ? "c" : "b";
  await convergeUntil(
    "the session on the former primary to end",
    () => goal(next, standby),
    () => writer.socket.destroyed,
  );
  reader.socket.write("hello");
  assert.equal(String(await once(reader.socket, "data")), standby);
  await convergeUntil(
    "the session on the standby to end",
    () => ({ ...goal(next, standby), stale: [standby] }),
    () => reader.socket.destroyed,
  );
});

test("a pass that began before proxy setup changed a port does not bring the former port back", async (context) => {
  const { haproxy, goal, settings, directory, restart } = await startProxy(context);
  const [primaryPort = 0] = await freePorts(1);
  const pass = haproxy.converge({ ...goal("a", "c"), held: ["primary"] });
  writeProxySettings(directory, { ...settings, primaryPort });
  await pass;
  await restart();
  const { server } = await open(primaryPort);
  await haproxy.converge(goal("a", "c"));
  assert.equal(await server, "a");
});

test("HAProxy is not reloaded for new listeners while proxy setup is about to restart it", async (context) => {
  const { haproxy, goal, settings, directory, reloads } = await startProxy(context);
  const [primaryPort = 0] = await freePorts(1);
  savePendingChanges(directory, { haproxy: "restart" });
  writeProxySettings(directory, { ...settings, primaryPort });
  await haproxy.converge(goal("a", "b"));
  assert.equal(reloads(), 0);
  clearPendingChanges(directory);
  await haproxy.converge(goal("a", "c"));
  assert.equal(reloads(), 1);
});

test("a client that gives up while it waits is not logged as admitted", async (context) => {
  const { haproxy, goal, directory, primaryPort, waitForLog, convergeUntil } = await startProxy(context);
  startRefuser(context, directory);
  const held = { ...goal("a", "c"), held: ["primary"] } as const;
  await haproxy.converge(held);
  const { socket } = await open(primaryPort);
  await waitFor("the client to wait", () => new HaproxyConsole(directory).hasWaitingSessions());
  socket.end();
  await convergeUntil(
    "its session to end",
    () => held,
    () => socket.destroyed,
  );
  await waitForLog(/on the primary address .* was dropped (while it waited for a primary|before a node accepted it)/);
});

test("clients that have given up reach no primary, although HAProxy ignores abortonclose", async (context) => {
  const proxy = await startProxy(context, [], "*");
  const { haproxy, goal, directory, primaryPort, readPort, listening, restart } = proxy;
  const { config, worker } = haproxyPaths(directory);
  writeFileSync(config, readFileSync(config, "utf8").replaceAll("option abortonclose", ""));
  await restart();
  startRefuser(context, directory);
  const { routing, ...rest } = goal("a", "c");
  const admitted = ["127.0.0.0/8", "::1/128"].map((network) => ({ network, kind: "admitted" as const }));
  const serving = { ...rest, routing: { ...routing, verdicts: { primary: admitted, read: admitted } } };
  const held = { ...serving, held: listeners };
  await haproxy.converge(held);
  const patient = await open(primaryPort);
  const hosts = Object.values(networkInterfaces()).flatMap((all = []) => all.filter(({ internal }) => internal));
  const leaving = hosts.flatMap(({ address }) => [primaryPort, readPort].map((port) => connect(port, address)));
  for (const socket of leaving) socket.on("error", () => {}).write("any startup packet");
  const countWaiting = async () => (await text(connect(worker).end("show sess\n"))).match(/ srv=WAITING/g)?.length;
  await waitFor("all clients to wait", async () => (await countWaiting()) === leaving.length + 1);
  for (const socket of leaving) socket.destroy();
  await waitFor("their sessions to end", () => haproxy.converge(held).then(async () => (await countWaiting()) === 1));
  await proxy.waitForLog(/on the read address .* was dropped while it waited for a primary/);
  let arrivals = 0;
  for (const server of listening.values()) server.on("connection", () => arrivals++);
  await haproxy.converge(serving);
  assert.deepEqual([await patient.server, await (await open(readPort)).server, arrivals], ["a", "c", 2]);
});

test("a constant stream of clients is served through pauses and reloads, and does not put the reloads off", async (context) => {
  const { haproxy, goal, directory, primaryPort, readPort, install, reloadWith } = await startProxy(context);
  await haproxy.converge(goal("a", "c"));
  const visit = async (port: number) => {
    const { socket, server } = await open(port);
    return server.finally(() => socket.destroy());
  };
  const [writers, readers]: [Array<Promise<string>>, Array<Promise<string>>] = [[], []];
  const stream = setInterval(() => {
    writers.push(visit(primaryPort));
    readers.push(visit(readPort));
  }, 5);
  try {
    for (let round = 0; round < 3; round++) {
      await haproxy.converge({ ...goal("a", "c"), held: listeners });
      await waitFor("clients to wait", () => new HaproxyConsole(directory).hasWaitingSessions());
      install();
      await reloadWith(goal("a", "c"));
    }
  } finally {
    clearInterval(stream);
  }
  assert.deepEqual(new Set(await Promise.all(writers)), new Set("a"));
  assert.deepEqual(new Set(await Promise.all(readers)), new Set("c"));
});

test("without the controller's confirmation, only the first sessions are delayed", async (context) => {
  const { haproxy, goal, directory, primaryPort, restart } = await startProxy(context);
  const { config, worker } = haproxyPaths(directory);
  writeFileSync(config, readFileSync(config, "utf8").replace(/delay \d+ms/g, "delay 1h"));
  await restart();
  await haproxy.converge(goal("a", "c"));
  const ask = (command: string) => text(connect(worker).end(`${command}\n`));
  await ask("experimental-mode on;set var proc.confirmed_until int(0)");
  const first = await open(primaryPort);
  await waitFor("the first session to be delayed", async () =>
    / fe=primary .* srv=<none>/.test(await ask("show sess")),
  );
  const isServed = async () => {
    const { socket, server } = await open(primaryPort);
    context.after(() => socket.destroy());
    return (await Promise.race([server, sleep(200)])) === "a";
  };
  await waitFor("a later session to be served", isServed);
  assert.equal(first.socket.bytesRead, 0);
});

test("refusals end the sessions on servers that do not answer, in every worker, and no others", async (context) => {
  const proxy = await startProxy(context);
  const { haproxy, goal, gone, primaryPort, readPort } = proxy;
  await haproxy.converge(goal("a", "c"));
  const early = await open(primaryPort);
  await early.server;
  proxy.install();
  await proxy.reloadWith(goal("a", "c"));
  const [late, reader] = [await open(primaryPort), await open(readPort)];
  assert.deepEqual([await late.server, await reader.server], ["a", "c"]);
  gone.add("a");
  const refusing = { ...goal("a", "c"), held: ["primary"], refuses: true } as const;
  const haveEnded = () => early.socket.destroyed && late.socket.destroyed;
  await proxy.convergeUntil("the sessions on the primary to end", () => refusing, haveEnded);
  reader.socket.write("hello");
  assert.equal(String(await once(reader.socket, "data")), "c");

  gone.add("c");
  const successor = proxy.newController();
  const converge = () => successor.converge({ held: [], routing: null, refuses: true });
  await waitFor("a controller that knows no node to end the last", () =>
    converge().then(() => reader.socket.destroyed),
  );
});

const cancelRequest = Buffer.from("0000001004d2162e0000000100000002", "hex");

test("a cancel request goes to the last target while sessions wait, and does not wait for a lost one", async (context) => {
  const { haproxy, goal, primaryPort, readPort, listening, waitForLog } = await startProxy(context);
  const cancel = async (port: number) => (await open(port, cancelRequest)).server;
  assert.equal(await cancel(primaryPort), "none");
  await haproxy.converge(goal("a", "b", "c"));
  assert.equal(await cancel(readPort), await (await open(readPort)).server);
  await haproxy.converge({ ...goal("a", "a"), held: ["primary", "read"] });
  const held = await open(primaryPort);
  assert.deepEqual([await cancel(primaryPort), await cancel(readPort)], ["a", "a"]);
  listening.get("a")?.close();
  assert.equal(await cancel(primaryPort), "none");
  await waitForLog(/node a, .* was dropped because its cancel request could not be delivered/);
  await haproxy.converge(goal("b", "c"));
  assert.deepEqual([await held.server, await cancel(primaryPort)], ["b", "b"]);
  await waitForLog(/client 127.0.0.1 on the primary address \(node b, from port \d+\) was admitted/);
});

test("without a primary, waiting and new clients get 57P03, with or without TLS, until there is a target", async (context) => {
  const { haproxy, goal, directory, primaryPort, readPort, waitForLog } = await startProxy(context);
  const cert = startRefuser(context, directory);
  const isRefused = (ssl: pg.ClientConfig["ssl"]) =>
    assert.rejects(new pg.Client({ host: "127.0.0.1", port: primaryPort, user: "app", ssl }).connect(), {
      severity: "FATAL",
      code: "57P03",
      message: "the reason",
    });
  const waiting = await open(primaryPort, Buffer.from("0000000804d21630", "hex"));
  await haproxy.converge({ held: [], routing: null, refuses: true });
  assert.equal(await waiting.server, "N", "GSSAPI encryption is declined");
  waiting.socket.write(Buffer.from("000000090003000000", "hex"));
  assert.match(String(await once(waiting.socket, "data")), /^E.*\0C57P03\0/s);

  await haproxy.converge({ ...goal("a", "c"), held: ["primary"], refuses: true });
  await isRefused(false);
  await isRefused({ ca: readFileSync(poolerPaths(directory).cert) });
  const direct = connectTls({ host: "127.0.0.1", port: primaryPort, ca: cert, ALPNProtocols: ["postgresql"] });
  direct.write(Buffer.from("000000090003000000", "hex"));
  assert.match(await text(direct), /\0C57P03\0/);
  assert.equal(await (await open(primaryPort, "GET / HTTP/1.1\r\n\r\n")).server, "none");
  assert.equal(await (await open(readPort)).server, "c");
  await waitForLog(/on the primary address .* was refused because no primary is available/);

  await haproxy.converge({ ...goal("a", "c"), held: ["primary"] });
  const held = await open(primaryPort);
  await haproxy.converge(goal("b", "c"));
  assert.equal(await held.server, "b");
});

test("sessions wait while the controller that was to refuse them is dead", async (context) => {
  const { haproxy, goal, directory, primaryPort, waitForLog } = await startProxy(context);
  const listen = async () => {
    const refuser = createServer((socket) => socket.on("error", () => {}).on("data", () => socket.end("refused")));
    context.after(() => refuser.close());
    await once(refuser.listen(haproxyPaths(directory).refusal), "listening");
    return refuser;
  };
  const first = await listen();
  await haproxy.converge({ ...goal("a", "c"), held: ["primary"], refuses: true });
  assert.equal(await (await open(primaryPort)).server, "refused");
  first.close();
  const early = await open(primaryPort);
  await waitForLog(/primary\/NO_PRIMARY is DOWN/);
  const late = await open(primaryPort);
  await haproxy.converge(goal("b", "c"));
  assert.deepEqual([await early.server, await late.server], ["b", "b"]);
  await listen();
  await haproxy.converge({ ...goal("b", "c"), held: ["primary"], refuses: true });
  assert.equal(await (await open(primaryPort)).server, "refused");
});

test("a controller that starts during an outage takes the former primary from HAProxy", async (context) => {
  const { haproxy, newController, goal, primaryPort, readPort } = await startProxy(context);
  await haproxy.converge(goal("a", "c"));
  const successor = newController();
  await successor.converge({ held: [], routing: null, refuses: false });
  assert.equal(await (await open(primaryPort)).server, "a");
  await successor.converge({ held: ["primary", "read"], routing: null, refuses: false });
  const held = await open(primaryPort);
  assert.equal(await (await open(readPort)).server, "c");
  await successor.converge(goal("b", "c"));
  assert.equal(await held.server, "b");
});

test("an HAProxy that still has the servers and backends of 0.9.0 is directed, and reloaded", async (context) => {
  const { haproxy, goal, directory, primaryPort, restart, reloadWith } = await startProxy(context);
  const { config } = haproxyPaths(directory);
  const added = /^.*(_backend|proc\.|(NO_PRIMARY|WAITING_2) unix).*\n|^(backend .*|listen relay)\n( .*\n)*/gm;
  writeFileSync(
    config,
    readFileSync(config, "utf8")
      .replace(added, "")
      .replace("balance first", "balance leastconn")
      .replace(/relay id \d+/, "wait backup")
      .replace(/description .*/, "description old"),
  );
  await restart();
  await haproxy.converge({ ...goal("a", "c"), held: ["primary"], refuses: true });
  const held = await open(primaryPort);
  await reloadWith(goal("b", "c"));
  assert.deepEqual([await held.server, await (await open(primaryPort, cancelRequest)).server], ["b", "b"]);
});

test("a server counts as lost after more than 10 s without a connection, and until the next one", async () => {
  const [port = 0] = await freePorts(1);
  const lost = new LostServers();
  let nowMs = 0;
  const poll = () => {
    nowMs += 500;
    return lost.poll("127.0.0.1", port, nowMs) === "lost";
  };
  await waitFor("the server to be lost", poll, 20_000, 5);
  assert(nowMs > 11_000);
  const server = createServer((socket) => socket.destroy()).listen(port, "127.0.0.1");
  await waitFor("the server to return", () => !poll(), 20_000, 5).finally(() => server.close());
});
