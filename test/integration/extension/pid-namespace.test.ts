/** In a container: postgres, or an init, is process 1, and inherits every process whose parent has ended. */
import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";
import { NamespacedServer } from "./pid-namespace.js";
import { serverMajor, until } from "./server.js";

/** What PostgreSQL says of a process that it takes for a crashed backend. */
const crash = /terminating any other active server processes|\(PID \d+\) was terminated by signal/;

const zombies = (container: NamespacedServer) => container.processes().filter(({ state }) => state === "Z");

async function nextAgent(container: NamespacedServer, end: (pid: number) => void): Promise<void> {
  const old = container.agent();
  end(old.pid);
  await until("another agent", () => container.server.messages("serving").length > 0 && newAgent(container, old.inner));
  await until("the end of the old one, reaped", () => !container.processes().some(({ pid }) => pid === old.pid));
}

function newAgent(container: NamespacedServer, before: number): boolean {
  return container.server.messages("started").at(-1)?.pid !== before;
}

function endWorker(container: NamespacedServer): void {
  const worker = container.processes().find(({ command }) => command.includes("pg_replica supervisor"));
  assert(worker !== undefined);
  process.kill(worker.pid, "SIGTERM");
}

describe("postgres as process 1", () => {
  let container: NamespacedServer;
  before(async () => {
    container = await NamespacedServer.create("postgres");
    await container.start();
  });
  after(() => container.destroy());

  it("is process 1, and has its agent", () => {
    assert.equal(container.postmaster().inner, 1);
    assert.match(container.postmaster().command, /postgres/);
    assert.ok(container.agent().inner > 1);
  });

  it("has its files synced one by one after a crash: PostgreSQL would miss a volume that is mounted on pg_wal", async () => {
    const look = "SELECT setting FROM pg_settings WHERE name = 'recovery_init_sync_method'";
    assert.equal(await container.server.value(look), serverMajor() >= 14 ? "fsync" : undefined);
  });

  it("does not take a killed agent for a crashed backend", async () => {
    await nextAgent(container, (pid) => process.kill(pid, "SIGKILL"));
    assert.doesNotMatch(container.server.log(), crash);
  });

  it("inherits the agent of a worker that ended alone, and reaps it without a crash", async () => {
    await nextAgent(container, () => endWorker(container));
    assert.doesNotMatch(container.server.log(), crash);
    assert.deepEqual(zombies(container), []);
  });

  it("stops fast with a frozen agent, and leaves no process behind", async () => {
    process.kill(container.agent().pid, "SIGSTOP");
    process.kill(container.postmaster().pid, "SIGINT");
    assert.equal(await container.end(), 0);
    assert.match(container.server.log(), /database system is shut down/);
    assert.doesNotMatch(container.server.log(), crash);
    assert.deepEqual(container.processes(), []);
  });
});

describe("a tiny init as process 1", () => {
  let container: NamespacedServer;
  before(async () => {
    container = await NamespacedServer.create("init");
    await container.start();
  });
  after(() => container.destroy());

  it("reaps the agent of a worker that ended alone", async () => {
    await nextAgent(container, () => endWorker(container));
    assert.doesNotMatch(container.server.log(), crash);
    assert.deepEqual(zombies(container), []);
  });

  it("sees every process end by itself after the postmaster's SIGKILL, the agent last, with all that it has to know", async () => {
    process.kill(container.postmaster().pid, "SIGKILL");
    const released = await container.server.message("released");
    assert.equal(released.gone, true);
    await container.server.message("eof", ({ name }) => name === "postmaster");
    // This init ends only when nothing is left to reap: 0 says that it was not killed.
    assert.equal(await container.end(), 0);
    assert.deepEqual(container.processes(), []);
  });
});
