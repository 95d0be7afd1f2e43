// Sessions through HAProxy and PgBouncer survive an agent's failure, and end when their primary is replaced.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import pg from "pg";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import { freePort, freePorts } from "../../../src/cli/demo/free-ports.js";
import { poolerPaths, primaryIni, readControllerSettings } from "../../../src/features/proxy/cli/directory/files.js";
import { pollRoute } from "../../../src/features/proxy/cli/nodes/route-client.js";
import { TestPooler } from "../../clients/pooler.js";
import { useCluster } from "../../harness/scenario.js";
import { Hopeless, waitFor } from "../../harness/wait.js";
import { names, standing } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";
import { freezeHost } from "../../support/freeze.js";
import { startHaproxy } from "../../support/haproxy.js";

const stops: Array<() => unknown> = [];
after(async () => {
  for (const stop of stops.reverse()) await stop();
});
const { scenario } = useCluster({ failoverTimeoutMs: 12_000 });
let routes: Record<"primary" | "replicas" | "pooler" | "sessionPooler", pg.ClientConfig>;

async function session(config: pg.ClientConfig): Promise<pg.Client> {
  const client = new pg.Client(config).on("error", () => {});
  await client.connect();
  return client;
}

async function serverOf(client: pg.Client): Promise<number> {
  return (await client.query("SELECT inet_server_port() AS port")).rows[0].port;
}

scenario(
  "sessions survive while the agents are frozen, when they restart, and when HAProxy reloads",
  async (cluster) => {
    const primary = await cluster.waitForPrimary(names(cluster));
    const [write = 0, read = 0] = await freePorts(2);
    const ports = ["--bind", "127.0.0.1", "--port", `${write}`, "--replica-port", `${read}`];
    const { out } = await pgReplica(cluster, primary.name, "haproxy", ...ports);
    const first = await startHaproxy(join(cluster.directory, "haproxy.cfg"), out);
    stops.push(first.stop);
    const pooled = async (...options: string[]) => {
      const pooler = await TestPooler.start(cluster, ...options);
      stops.push(() => pooler.stop());
      return pooler.config;
    };
    routes = {
      primary: { ...serverConfig(cluster, primary), port: write },
      replicas: { ...serverConfig(cluster, primary), port: read },
      pooler: await pooled(),
      sessionPooler: await pooled("--pool-mode", "session"),
    };
    const before = await standing(cluster);
    const [reader, ...writers] = await Promise.all(
      [routes.replicas, routes.primary, routes.pooler, routes.sessionPooler].map(session),
    );
    assert(reader !== undefined);
    const readerPort = await serverOf(reader);
    const standby = cluster.nodes.find((node) => node.port === readerPort);
    assert(standby !== undefined && standby !== primary);
    const work = (seconds: number) =>
      Promise.all([reader, ...writers].map((client) => client.query(`SELECT pg_sleep(${seconds})`)));

    // Long enough for the health checks to time out.
    primary.pauseAgent();
    try {
      await work(4);
      assert.equal(await withClient(routes.primary, serverOf), primary.port);
    } finally {
      primary.resumeAgent();
    }
    standby.pauseAgent();
    try {
      await work(7);
      assert.notEqual(await withClient(routes.replicas, serverOf), standby.port);
    } finally {
      standby.resumeAgent();
    }
    primary.killAgent();
    await work(2);
    await cluster.waitForHealthy();
    await work(0);
    stops.push((await startHaproxy(join(cluster.directory, "haproxy.cfg"), out, "-sf", `${first.pid}`)).stop);
    for (let count = 0; count < 30; count++) {
      // The old process may reset a connection that it has not accepted yet.
      assert.equal(await withClient(routes.primary, serverOf).catch(() => primary.port), primary.port);
    }
    await work(1);
    assert.deepEqual(await standing(cluster), before);
  },
);

scenario("a full HAProxy keeps its sessions, and lets further clients wait", async (cluster) => {
  const primary = await cluster.waitForPrimary(names(cluster));
  const [write = 0, read = 0] = await freePorts(2);
  const ports = ["--bind", "127.0.0.1", "--port", `${write}`, "--replica-port", `${read}`];
  const { out } = await pgReplica(cluster, primary.name, "haproxy", ...ports);
  const maxconn = 4;
  const proxy = await startHaproxy(join(cluster.directory, "full.cfg"), `global\n    maxconn ${maxconn}\n${out}`);
  try {
    const at = (port: number) => ({ ...serverConfig(cluster, primary), port, connectionTimeoutMillis: 60_000 });
    const isReady = async () =>
      (await withClient(at(write), serverOf)) === primary.port &&
      (await withClient(at(read), serverOf)) !== primary.port;
    await waitFor("HAProxy to check the nodes", isReady, 30_000);
    const open = await Promise.all([write, write, write, read].map((port) => session(at(port))));
    const waiting = withClient(at(write), serverOf);
    // Longer than two checks that time out after 2 s.
    await Promise.all(open.map((client) => client.query("SELECT pg_sleep(6)")));
    await Promise.all(open.map((client) => client.end()));
    assert.equal(await waiting, primary.port);
  } finally {
    await proxy.stop();
  }
});

scenario(
  "a controller that starts with a stale primary.ini does not end transactions on the current primary",
  async (cluster) => {
    const pooler = await TestPooler.start(cluster);
    try {
      await pooler.kill("controller");
      const client = await session(pooler.config);
      await client.query("BEGIN");
      writeFileSync(poolerPaths(pooler.directory).primary, primaryIni({ host: "127.0.0.1", port: await freePort() }));
      pooler.log = "";
      pooler.launch("controller");
      await waitFor("the controller to resume PgBouncer", () => /serving node/.test(pooler.log), 30_000);
      await client.query("COMMIT");
      await client.end();
    } finally {
      await pooler.stop();
    }
  },
);

scenario("among many proxies, whose polls stay open, a proxy keeps reading from the standbys", async (cluster) => {
  const primary = await cluster.waitForPrimary(names(cluster));
  const proxy = await TestPooler.startProxies(cluster);
  const settings = readControllerSettings(proxy.directory) ?? assert.fail("no settings");
  let [isOver, signs] = [false, 0];
  const imitate = async (agent: string, name: string) => {
    for (let revision = ""; !isOver;) {
      const count = () => void (name === "other0" && signs++);
      const route = await pollRoute(agent, settings, { name, revision, state: "serving" }, count).catch(() =>
        sleep(250),
      );
      revision = route?.revision ?? "";
    }
  };
  for (const agent of settings.agents) for (let index = 0; index < 50; index++) void imitate(agent, `other${index}`);
  try {
    const readsStandby = async () => (await proxy.serverPort(proxy.through(proxy.readPort))) !== primary.port;
    await waitFor("a standby to serve reads", readsStandby);
    // Without the signs of life, the controller would have forgotten the standbys by then.
    const enough = signs + 4 * settings.agents.length;
    const hasWaited = async () => {
      if (!(await readsStandby())) throw new Hopeless(`a read went to the primary:\n${proxy.log}`);
      return signs >= enough;
    };
    await waitFor("the agents to give signs of life", hasWaited);
  } finally {
    isOver = true;
    await proxy.stop();
  }
});

scenario(
  "the proxies close sessions on a frozen primary once it is replaced, and keep idle pooled clients",
  async (cluster) => {
    const old = await cluster.waitForPrimary(names(cluster));
    const busy = await Promise.all([routes.primary, routes.pooler, routes.sessionPooler].map(session));
    const [idle, bound] = await Promise.all([routes.pooler, routes.sessionPooler].map(session));
    assert(idle !== undefined && bound !== undefined);
    for (const client of busy) await client.query("BEGIN");
    await bound.query("SELECT");
    let ended = 0;
    const betweenStatements = await session(routes.pooler);
    await betweenStatements.query("BEGIN");
    for (const client of [bound, betweenStatements]) client.on("end", () => ended++);
    // The kernel of the frozen host keeps acknowledging data and keepalives.
    const thaw = freezeHost(old);
    try {
      for (const client of busy) client.query("SELECT").catch(() => ended++);
      const next = await cluster.waitForPrimary(
        names(cluster).filter((name) => name !== old.name),
        60_000,
      );
      await waitFor("the sessions on the old primary to end", () => ended === busy.length + 2, 30_000);
      // The timeout that ended them must not outlive them.
      await idle.query("BEGIN");
      await sleep(1000);
      await idle.query("SELECT pg_sleep(1); COMMIT");
      assert.equal(await serverOf(idle), next.port);
      for (const route of [routes.primary, routes.sessionPooler]) {
        const isServed = async () => (await withClient(route, serverOf)) === next.port;
        await waitFor("a new session on the new primary", isServed, 30_000);
      }
    } finally {
      thaw();
    }
  },
);
