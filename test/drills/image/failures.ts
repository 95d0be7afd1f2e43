// First starts, and the loss of containers, volumes and addresses.
import assert from "node:assert/strict";
import { existsSync, readlinkSync, rmSync } from "node:fs";
import { after, before, describe, it } from "node:test";
import { createMarks, environment, sql, waitForHealthy, writeFiles, writeMark } from "../../containers/cluster.js";
import { type Container, type Options, Project } from "../../containers/container.js";
import type { Engine } from "../../containers/engine.js";

const names = ["a", "b", "c"];
const waiting = /waiting for (the other nodes|a cluster)/;

export function testFailures(engine: () => Engine): void {
  function addNodes(project: Project, scripts: Record<string, string>, more: Partial<Options> = {}) {
    const mounts = { "/docker-entrypoint-initdb.d": writeFiles(project, "scripts", scripts) };
    const add = (name: string) => project.add(name, { environment, mounts, ...more });
    return [add("a"), add("b"), add("c")] as const;
  }

  // The others are interchangeable, and first-start.ts starts the first node between them.
  for (const order of ["abc", "bca"]) {
    it(`a first start in the order ${order} creates one cluster`, async (t) => {
      const project = new Project(engine());
      t.after(() => project.destroy());
      const nodes = addNodes(project, { "1.sql": createMarks });
      for (const [at, name] of [...order].entries()) {
        const node = nodes[names.indexOf(name)] ?? assert.fail();
        await node.start();
        if (at < 2) await node.waitForLog(waiting);
      }
      await waitForHealthy(nodes);
      await writeMark(nodes, 1);
    });
  }

  describe("one cluster", () => {
    let project: Project;
    let nodes: readonly [Container, Container, Container];
    let marks = 0;
    const mark = (on: readonly Container[] = nodes) => writeMark(on, ++marks);
    const others = (node: Container) => nodes.filter((other) => other !== node);
    before(() => {
      project = new Project(engine());
    });
    after(() => project?.destroy());

    it("a container that is killed during the init scripts starts them again on a new database", async () => {
      const scripts = { "1.sql": `${createMarks} CREATE TABLE once AS SELECT 1`, "2.sh": "echo halfway; sleep 3600" };
      const waldir = { POSTGRES_INITDB_WALDIR: "/var/lib/postgresql/data/wal" };
      nodes = addNodes(project, scripts, { environment: { ...environment, ...waldir } });
      const [a] = nodes;
      for (const node of nodes) await node.start();
      await a.waitForLog(/^halfway/m);
      await a.stop("SIGKILL");
      writeFiles(project, "scripts", { "2.sh": "true" });
      await a.start();
      await waitForHealthy(nodes);
      assert.equal(await sql(a, "TABLE once"), "1");
      for (const { volume } of nodes)
        assert.equal(readlinkSync(`${volume}/node/pg_wal`), waldir.POSTGRES_INITDB_WALDIR);
      await mark();
    });

    it("after the primary is killed, a standby takes over and the container rejoins", async () => {
      const primary = await waitForHealthy(nodes);
      await primary.stop("SIGKILL");
      await mark(others(primary));
      await primary.start();
      await waitForHealthy(nodes);
      await mark();
    });

    it("each node joins again after losing its volume, also as the primary", async () => {
      for (const node of nodes) {
        if ((await waitForHealthy(nodes)) !== node && node.name === "b") {
          await node.waitForOutput("pg_replica switchover --candidate b --yes", /b is the primary/);
          await mark();
        }
        await node.stop("SIGKILL");
        node.loseVolume();
        await node.start();
        await waitForHealthy(nodes);
        await mark();
      }
    });

    it("the first node creates no cluster if it loses its volume while the others are down", async () => {
      const [a, b, c] = nodes;
      for (const node of nodes) await node.stop("SIGKILL");
      a.loseVolume();
      await a.start();
      await a.waitForLog(waiting);
      assert.equal(existsSync(`${a.volume}/node`), false);
      for (const node of [b, c]) await node.start();
      await waitForHealthy(nodes);
      await mark();
    });

    it("the nodes find one another after exchanging addresses, all at once or under a running node", async () => {
      const exchange = async (moving: readonly Container[]) => {
        const addresses = moving.map(({ address }) => address);
        for (const node of moving) await node.stop();
        for (const [at, node] of moving.entries()) await node.start(addresses[(at + 1) % moving.length]);
        const primary = await waitForHealthy(nodes);
        await mark();
        return primary;
      };
      const primary = await exchange(nodes);
      await exchange([primary, ...others(primary).slice(1)]);
    });

    it("a standby follows a primary that returns with a new address", async () => {
      const primary = await waitForHealthy(nodes);
      await primary.exec("pg_replica pause --yes");
      await primary.stop();
      await primary.start();
      assert.equal(await waitForHealthy(nodes), primary);
      await primary.exec("pg_replica resume --yes");
      await mark();
      for (const node of nodes) await node.waitForOutput("pg_replica doctor --strict", /All checks passed/);
    });

    it("a node gets new credentials and keeps its data, but only with the join secret", async () => {
      const [node = assert.fail()] = others(await waitForHealthy(nodes));
      const own = node.options.environment;
      await node.stop();
      rmSync(`${node.volume}/node.credentials`, { recursive: true });
      node.options.environment = { ...own, PG_REPLICA_JOIN_SECRET: "the secret of another cluster" };
      await node.start();
      await node.waitForLog(/the join secret is not known/);
      await node.stop();
      node.options.environment = own;
      await node.start();
      await waitForHealthy(nodes);
      assert.doesNotMatch(node.log(), /cloning/);
      await mark();
    });
  });

  it("a database of the postgres image becomes the first node, and is refused on another", async (t) => {
    const project = new Project(engine());
    t.after(() => project.destroy());
    const nodes = addNodes(project, { "1.sql": "SELECT 1 / 0" });
    const [a, b] = nodes;
    const create = `chown postgres /var/lib/postgresql/data; runuser -u postgres -- initdb -N
      echo '${createMarks}' | runuser -u postgres -- postgres --single postgres`;
    for (const node of [a, b]) {
      node.options.command = ["bash", "-ec", create];
      await node.start();
      assert.equal(await node.exit(), 0);
      node.options.command = [];
    }
    await b.start();
    assert.equal(await b.exit(), 2);
    assert.match(b.log(), /has a database of its own/);
    assert(existsSync(`${b.volume}/node/PG_VERSION`));
    b.loseVolume();
    for (const node of nodes) await node.start();
    await waitForHealthy(nodes);
    await writeMark(nodes, 1);
    assert.equal(await sql(b, "SHOW shared_buffers"), "128MB");
  });

  it("a single container needs only a password", async (t) => {
    const project = new Project(engine());
    t.after(() => project.destroy());
    const node = project.add("alone", { environment: {} });
    await node.start();
    assert.equal(await node.exit(), 2);
    assert.match(node.log(), /needs POSTGRES_PASSWORD/);
    node.options.environment = { POSTGRES_PASSWORD: "password", PG_REPLICA_MEMORY_SIZING: "off" };
    await node.start();
    await waitForHealthy([node]);
    assert.equal(await sql(node, "SHOW shared_buffers"), "128MB");
  });
}
