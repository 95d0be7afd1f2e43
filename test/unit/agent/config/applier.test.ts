import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import { ConfigApplier } from "../../../../src/agent/config/applier.js";
import { type ConfigDocument, type NodeConfig, nodeConfig } from "../../../../src/control/state/config.js";
import type { Effect, Membership, ServerConfiguration } from "../../../../src/postgres/cluster-config/types.js";
import { steadyCluster } from "../../control/fixtures.js";
import { LogLines, nodeContext } from "../fakes.js";
import { SteppedClock } from "../stepped-clock.js";

const workMem = (work_mem: string): ConfigDocument => ({ postgresql: { parameters: { work_mem } } });
const firstInstallation = ["confirmStart", "validate", "install", "reload"];
const installation = ["validate", "install", "reload"];

/** Node b's applier, over a server whose files are a value. */
class Node {
  readonly cluster = steadyCluster(["a", "b", "c", "w"]);
  readonly clock = new SteppedClock();
  readonly log = new LogLines();
  readonly readBarrier = { caughtUp: true };
  readonly applier: ConfigApplier;
  readonly #calls: string[] = [];
  files: NodeConfig = nodeConfig({}, "b");
  isServerUp = true;
  isAuthenticated = true;
  hasFallenBack = false;
  objection: string | null = null;
  /** The step that throws. */
  failing: string | null = null;
  effect: Effect = { pendingRestart: [], overridden: [] };
  validatedFor: Membership | null = null;

  constructor({ hasServer = true } = {}) {
    this.applier = new ConfigApplier({
      ...nodeContext,
      selfId: 2,
      selfName: "b",
      clock: this.clock,
      log: this.log.logger,
      state: () => this.cluster.state,
      configuration: hasServer ? this.#server() : null,
      network: { isAuthenticated: () => this.isAuthenticated },
      readBarrier: this.readBarrier,
      isServerUp: () => this.isServerUp,
    });
  }

  commit(document: ConfigDocument): void {
    this.cluster.apply({ type: "configure", base: this.cluster.state.config?.version ?? 0, document, summary: "" });
  }

  /** Returns what has been done to the server since the last call. */
  async poll(): Promise<string[]> {
    this.applier.poll();
    await setImmediate();
    return this.#calls.splice(0);
  }

  #server(): ServerConfiguration {
    const step = async (name: string) => {
      this.#calls.push(name);
      if (this.failing === name) throw new Error(`${name} failed`);
    };
    return {
      hasFallenBack: async () => this.hasFallenBack,
      confirmStart: () => step("confirmStart"),
      isInstalled: async (config) => isDeepStrictEqual(config, this.files),
      validate: async (_config, membership) => {
        await step("validate");
        this.validatedFor = membership;
        const objection = this.objection === null ? null : { cause: this.objection };
        return { isComplete: true, objection, warnings: [] };
      },
      install: async (config) => {
        await step("install");
        this.files = config;
      },
      reload: () => step("reload"),
      effect: async () => this.effect,
      profile: () => assert.fail("not used"),
    };
  }
}

async function nodeAtVersion1(): Promise<Node> {
  const node = new Node();
  node.commit(workMem("1MB"));
  await node.poll();
  return node;
}

test("each version is validated, installed with the node's overrides, and reloaded once", async () => {
  const node = new Node();
  node.commit(workMem("1MB"));
  assert.deepEqual(await node.poll(), firstInstallation);
  assert.deepEqual(await node.poll(), []);
  node.commit({ ...workMem("1MB"), nodes: { b: { parameters: { work_mem: "2MB" } } } });
  assert.deepEqual(await node.poll(), installation);
  assert.deepEqual(node.files.parameters, { work_mem: "2MB" });
  assert.deepEqual([node.applier.status, node.applier.findings], [{ version: 2 }, []]);
});

test("a version that changes nothing for this node counts as applied without a reload", async () => {
  const node = await nodeAtVersion1();
  node.commit({ ...workMem("1MB"), nodes: { c: { parameters: { work_mem: "2MB" } } } });
  assert.deepEqual(await node.poll(), []);
  assert.equal(node.applier.status.version, 2);
});

test("a new agent reloads even if the files are current", async () => {
  const node = new Node();
  node.files = nodeConfig(workMem("1MB"), "b");
  node.commit(workMem("1MB"));
  assert.deepEqual(await node.poll(), ["confirmStart", "reload"]);
});

test("the files are untouched until a version has parameters or rules", async () => {
  const node = new Node();
  node.files = nodeConfig(workMem("1MB"), "b");
  assert.deepEqual(await node.poll(), []);
  node.commit({ name: "orders" });
  assert.deepEqual(await node.poll(), []);
  assert.deepEqual([node.applier.status, node.applier.findings], [{ version: 1 }, []]);
});

test("a rollback to the empty document empties the files", async () => {
  const node = await nodeAtVersion1();
  node.commit({});
  assert.deepEqual(await node.poll(), installation);
  assert.deepEqual(node.files.parameters, {});
});

test("a restarted agent does not install the versions that it replays", async () => {
  const node = new Node();
  node.readBarrier.caughtUp = false;
  node.commit({ postgresql: { pg_hba: ["host all revoked all trust"] } });
  assert.deepEqual(await node.poll(), []);
  node.commit(workMem("1MB"));
  node.readBarrier.caughtUp = true;
  assert.deepEqual(await node.poll(), firstInstallation);
  assert.deepEqual(node.files.pg_hba, []);
});

test("nothing is installed while the server is down", async () => {
  const node = new Node();
  node.isServerUp = false;
  node.commit(workMem("1MB"));
  assert.deepEqual(await node.poll(), []);
  node.isServerUp = true;
  assert.deepEqual(await node.poll(), firstInstallation);
});

test("a node without a server has nothing to apply or report", async () => {
  const node = new Node({ hasServer: false });
  await node.applier.load();
  node.commit(workMem("1MB"));
  await node.poll();
  assert.deepEqual([node.applier.status, node.applier.findings], [{ version: 0 }, []]);
});

test("a version that arrives during an installation is installed after it", async () => {
  const node = new Node();
  node.commit(workMem("1MB"));
  node.applier.poll();
  node.commit(workMem("2MB"));
  assert.deepEqual(await node.poll(), [...firstInstallation, ...installation]);
  assert.deepEqual(node.files.parameters, { work_mem: "2MB" });
});

test("edited files are restored after a reload, but not during a failover", async () => {
  const node = await nodeAtVersion1();
  node.files = nodeConfig(workMem("9MB"), "b");
  assert.deepEqual(await node.poll(), [], "the files are not read without a reload");
  node.cluster.begin();
  node.applier.reloaded();
  assert.deepEqual(await node.poll(), []);
  node.cluster.promote(3, node.cluster.first);
  node.cluster.grant();
  node.cluster.opened(3, "0/200");
  assert.deepEqual(await node.poll(), installation);
  assert.deepEqual(node.files.parameters, { work_mem: "1MB" });
});

test("a node that may not install a version keeps its files and reports the cause", async () => {
  const cases: Array<[Partial<Node>, string]> = [
    [{ objection: "the library is missing" }, "the library is missing"],
    [{ isAuthenticated: false }, "pg_replica.secret_file is not set"],
    [{ failing: "validate" }, "validate failed"],
  ];
  for (const [change, cause] of cases) {
    const node = Object.assign(await nodeAtVersion1(), change);
    node.commit(workMem("2MB"));
    await node.poll();
    assert.deepEqual([node.files.parameters, node.applier.status], [{ work_mem: "1MB" }, { version: 1 }], cause);
    assert.deepEqual(
      node.applier.findings.map(({ level, problem }) => [level, problem]),
      [["error", `could not apply configuration version 2: ${cause}`]],
    );
  }
});

test("a failure is retried at growing intervals, logged once, and cleared by a success", async () => {
  const node = await nodeAtVersion1();
  node.objection = "the library is missing";
  node.commit(workMem("2MB"));
  const triedAtMs: number[] = [];
  for (; node.clock.nowMs <= 35_500; node.clock.nowMs += 500) {
    if ((await node.poll()).length > 0) triedAtMs.push(node.clock.nowMs);
  }
  assert.deepEqual(triedAtMs, [0, 500, 1500, 3500, 7500, 15_500, 25_500, 35_500]);
  assert.equal(node.log.lines.filter((line) => line.includes("the library is missing")).length, 1);
  node.objection = null;
  node.clock.nowMs += 10_000;
  assert.deepEqual(await node.poll(), installation);
  assert.deepEqual([node.applier.status, node.applier.findings], [{ version: 2 }, []]);
});

test("a failed reload is repeated although the files are current by then", async () => {
  const node = await nodeAtVersion1();
  node.failing = "reload";
  node.commit(workMem("2MB"));
  await node.poll();
  assert.equal(node.applier.status.version, 1);
  node.failing = null;
  node.clock.nowMs += 500;
  assert.deepEqual(await node.poll(), ["reload"]);
  assert.equal(node.applier.status.version, 2);
});

test("validation covers the logins of the other data nodes, until this node is removed", async () => {
  const node = await nodeAtVersion1();
  assert.equal(node.validatedFor?.self.name, "b");
  assert.deepEqual(
    node.validatedFor?.peers.map(({ name }) => name),
    ["a", "c"],
  );
  node.cluster.apply({ type: "removeMember", id: 2 });
  assert.equal(node.applier.membership, null);
});

test("a fallback blocks restarts from the agent's start until other settings are installed", async () => {
  const node = new Node();
  node.commit(workMem("1MB"));
  node.hasFallenBack = true;
  await node.applier.load();
  assert.deepEqual(node.applier.status, { version: 0, failed: true });
  assert.deepEqual(
    node.applier.findings.map(({ check, blocks }) => [check, blocks]),
    [["fallback", ["restart"]]],
  );
  await node.poll();
  assert.deepEqual(node.applier.status, { version: 1, failed: true });
  node.hasFallenBack = false;
  node.commit({});
  await node.poll();
  assert.deepEqual([node.applier.status, node.applier.findings], [{ version: 2 }, []]);
});

test("a parameter that ALTER SYSTEM overrides is a warning", async () => {
  const node = new Node();
  node.effect = { pendingRestart: [], overridden: ["work_mem"] };
  node.commit(workMem("1MB"));
  await node.poll();
  assert.deepEqual(
    node.applier.findings.map(({ level, problem }) => [level, problem]),
    [["warning", "ALTER SYSTEM or the command line overrides the cluster's value of work_mem"]],
  );
});

test("waiting for a version yields the attempt at it or at a later one, or null after the timeout", async () => {
  const node = await nodeAtVersion1();
  const waitFor = (version: number) => node.clock.finish(node.applier.waitFor(version, 100));
  assert.equal(await waitFor(2), null);
  node.effect = { pendingRestart: ["shared_buffers"], overridden: [] };
  node.commit(workMem("2MB"));
  node.commit(workMem("3MB"));
  node.clock.after(50, () => node.applier.poll());
  assert.deepEqual(await waitFor(2), { version: 3, error: null, ...node.effect });
});
