// A short outage gives the clients of the generated HAProxy and PgBouncer no error, and a long one tells them why.
// bench/hiccups.sh measures their wait.
// @long

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { join } from "node:path";
import { after } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import pg from "pg";
import type { DemoCluster, DemoNode } from "../../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import { freePorts } from "../../../src/cli/demo/free-ports.js";
import { patienceMs } from "../../../src/features/proxy/state/outage.js";
import { serversIn, titleOf } from "../../../src/postgres/os/processes.js";
import { TestPooler } from "../../clients/pooler.js";
import { bindir } from "../../harness/installation.js";
import { useLabCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { isolation } from "../../lab/cuts.js";
import { inLab } from "../../lab/in-lab.js";
import { outside } from "../../lab/network.js";
import { ask, names, standing } from "../../support/checks.js";
import { command, pgReplica } from "../../support/commands.js";
import { debianProgram } from "../../support/debian-programs.js";
import { freezeHost } from "../../support/freeze.js";
import { startHaproxy } from "../../support/haproxy.js";
import { trapPromotion } from "../../support/promotion-trap.js";
import { setFailoverDelay } from "../../support/settings.js";

interface Route {
  readonly name: string;
  readonly config: pg.ClientConfig;
  readonly sql: string;
}

/** Begins an outage, and returns a function that ends it. */
type Outage = (primary: DemoNode, standbys: readonly DemoNode[]) => Promise<() => unknown> | (() => unknown);

const outageMs = 5000;
const arrivalMs = 500;
const poolSize = 20;
const stops: Array<() => unknown> = [];
const poolers: TestPooler[] = [];

async function startProxies(cluster: DemoCluster, primary: DemoNode): Promise<Route[]> {
  await ask(cluster, primary.name, "CREATE TABLE written ()");
  const [write = 0, read = 0] = await freePorts(2);
  const ports = ["--bind", "127.0.0.1", "--port", `${write}`, "--replica-port", `${read}`];
  const { out } = await pgReplica(cluster, primary.name, "haproxy", ...ports);
  stops.push((await startHaproxy(join(cluster.directory, "haproxy.cfg"), out)).stop);
  const pooled = async (program: string | null, ...options: string[]) => {
    const pooler = await TestPooler.startProgram(cluster, program, ...options);
    poolers.push(pooler);
    stops.push(() => pooler.stop());
    return pooler.config;
  };
  const proxied = (port: number) => ({ ...serverConfig(cluster, primary), host: "127.0.0.1", port });
  const sql = "INSERT INTO written DEFAULT VALUES";
  return [
    { name: "HAProxy", config: proxied(write), sql },
    { name: "HAProxy's read port", config: proxied(read), sql: "SELECT 1 / pg_is_in_recovery()::int" },
    { name: "PgBouncer", config: await pooled(null), sql },
    {
      name: "Debian unstable's PgBouncer",
      config: await pooled(debianProgram("pgbouncer", { isUnstable: true })),
      sql,
    },
  ];
}

async function session(config: pg.ClientConfig, sql: string): Promise<pg.Client> {
  const client = new pg.Client({ ...config, connectionTimeoutMillis: 60_000, query_timeout: 60_000 });
  await client.on("error", () => {}).connect();
  await client.query(sql);
  return client;
}

/** Starts a long transaction, a busy session and a stream of new ones. The result ends them, and returns their errors. */
async function startClients({ name, config, sql }: Route): Promise<() => Promise<string[]>> {
  const errors: string[] = [];
  const noting = (work: Promise<unknown>) => work.catch((error: Error) => errors.push(`${name}: ${error.message}`));
  const [long, busy] = await Promise.all([session(config, `BEGIN; ${sql}`), session(config, sql)]);
  const arrivals: Array<Promise<unknown>> = [];
  let queries: Promise<unknown> = Promise.resolve();
  const timer = setInterval(() => {
    queries = noting(queries.then(() => busy.query(sql)));
    arrivals.push(noting(session(config, sql).then((client) => client.end())));
  }, arrivalMs).unref();
  return async () => {
    await noting(long.query(`${sql}; COMMIT`));
    clearInterval(timer);
    await Promise.all([queries, ...arrivals]);
    await Promise.all([long.end(), busy.end()]);
    return errors;
  };
}

function psql({ host, port, user, password }: pg.ClientConfig, options: string) {
  const dsn = `host=${host} port=${port} user=${user} dbname=postgres ${options}`;
  return promisify(execFile)(`${bindir}/psql`, ["-wX", dsn, "-c", "SELECT"], { env: { PGPASSWORD: String(password) } });
}

function pauseHosts(nodes: readonly DemoNode[]): () => void {
  const thaws = nodes.map(freezeHost);
  return () => {
    for (const thaw of thaws) thaw();
  };
}

inLab("proxies during short outages", () => {
  after(() => Promise.all(stops.map((stop) => stop())));
  // The proxies do not depend on these limits, and a busy machine must not turn the outage into a failover.
  const settings = { "pg_replica.failover_delay": "30s", "pg_replica.lease_wait": "30s", max_connections: "150" };
  const { scenario, network } = useLabCluster({ failoverTimeoutMs: 3000, settings });
  const cutOff = (nodes: readonly DemoNode[]) =>
    network().cut(nodes.flatMap(({ name }) => isolation(name, ["a", "b", "c", outside])));
  const outages: Record<string, Outage> = {
    "the standbys are cut off": (_, standbys) => cutOff(standbys),
    "the primary is cut off": (primary) => cutOff([primary]),
    "all nodes are paused": (primary, standbys) => pauseHosts([primary, ...standbys]),
    "the primary's agent stalls and is killed": (primary) => {
      primary.pauseAgent();
      return () => primary.killAgent();
    },
  };
  let routes: Route[] | undefined;
  for (const [what, begin] of Object.entries(outages)) {
    scenario(`no client of a proxy gets an error when ${what}`, async (cluster) => {
      const before = await standing(cluster);
      const primary = cluster.node(before.primary);
      const standbys = cluster.nodes.filter((node) => node !== primary);
      routes ??= await startProxies(cluster, primary);
      const clients = await Promise.all(routes.map(startClients));
      const end = await begin(primary, standbys);
      await sleep(outageMs);
      await end();
      assert.deepEqual((await Promise.all(clients.map((finish) => finish()))).flat(), []);
      assert.deepEqual(await standing(cluster), before);
    });
  }

  // After an aborted login, PgBouncer would reject clients until the next login has succeeded.
  scenario("a controller does not abort a server login that waits for the lease", async (cluster) => {
    const primary = await cluster.waitForPrimary(names(cluster));
    routes ??= await startProxies(cluster, primary);
    for (const pooler of poolers) pooler.log = "";
    const heal = await cutOff(cluster.nodes.filter((node) => node !== primary));
    primary.pauseAgent();
    await sleep(outageMs);
    // This database has no pool yet, so each PgBouncer must log in.
    const begin = ({ config }: TestPooler) => session({ ...config, database: "template1" }, "BEGIN");
    const waiting = Promise.all(poolers.map(begin));
    try {
      const isWaiting = (pid: number) => / template1 .*waiting for the lease/.test(titleOf(pid));
      const haveArrived = () => serversIn(primary.pgdata).filter(isWaiting).length >= poolers.length;
      await waitFor("the logins to reach the server", haveArrived, 20_000).finally(() => primary.resumeAgent());
      const havePostponed = () => poolers.every(({ log }) => /postponed the pause/.test(log));
      await waitFor("the controllers to postpone the pause", havePostponed, 20_000);
      assert(poolers.every(({ isPaused }) => !isPaused));
    } finally {
      await heal();
    }
    // A second transaction shows that the pools can grow again.
    for (const client of [...(await waiting), ...(await Promise.all(poolers.map(begin)))]) await client.end();
  });

  scenario("without a majority, clients are told so, and get no error once the primary is back", async (cluster) => {
    const primary = await cluster.waitForPrimary(names(cluster));
    routes ??= await startProxies(cluster, primary);
    const proxy = poolers[0] ?? assert.fail();
    const [early, late] = [[], []] as [pg.Client[], pg.Client[]];
    const idle = await Promise.all(poolers.map(({ config }) => session(config, "SELECT")));
    for (const clients of [early, late])
      for (const { config } of poolers) clients.push(await session({ ...config, application_name: "own" }, "SELECT"));
    const direct = proxy.through(proxy.primaryPort);
    const reason = /no primary, because a majority of its nodes cannot be reached/;
    const isRefused = (attempt: Promise<unknown>) => assert.rejects(attempt, { code: "57P03", message: reason });
    const restarted = poolers[1] ?? assert.fail();
    const before = proxy.log.length;
    const heal = await cutOff(cluster.nodes.filter((node) => node !== primary));
    try {
      const isHeld = () => proxy.log.includes("new sessions wait", before) && poolers.every(({ isPaused }) => isPaused);
      await waitFor("the proxies to keep their clients waiting", isHeld, 30_000);
      // PgBouncer has a code of its own for a failed login, and its recent versions add the reason.
      const isLoginRefused = ({ config }: TestPooler) =>
        assert.rejects(session(config, "SELECT"), /majority|server login has been failing|query_wait_timeout/);
      await Promise.all([
        isRefused(session(direct, "SELECT")),
        ...early.map((client) => isRefused(client.query("SELECT"))),
        ...poolers.map(isLoginRefused),
      ]);
      await Promise.all(late.map((client) => isRefused(client.query({ name: "one", text: "SELECT $1", values: [1] }))));
      await Promise.all(poolers.map(isLoginRefused));
      for (const mode of ["require", "prefer", "disable"])
        await assert.rejects(psql(direct, `sslmode=${mode}`), reason);
      assert.match(proxy.log.slice(before), /refusing the clients .* majority.* was refused because no primary is/s);
      // The server is fenced only after this cluster's long lease_wait.
      const reads = async () => (await proxy.serverPort(proxy.through(proxy.readPort))) === primary.port;
      await waitFor("the read address to lead to the fenced server", reads, 60_000, 500);
      // Its successor finds a primary at once, and must still undo the refusal.
      await restarted.kill("controller");
    } finally {
      for (const pooler of poolers) pooler.log = "";
      await heal();
    }
    await cluster.waitForHealthy();
    restarted.launch("controller");
    await waitFor("the proxies to serve", () => poolers.every(({ log }) => /serving node/.test(log)), 30_000);
    // PgBouncer rejects new clients until one of its own logins has succeeded.
    const hasLoggedIn = ({ log }: TestPooler) => /no such user/.test(log);
    await waitFor("the controllers to renew the password lookups", () => poolers.every(hasLoggedIn), 30_000);
    for (const client of idle) await client.query("INSERT INTO written DEFAULT VALUES").finally(() => client.end());
    for (const config of [direct, ...poolers.map((one) => one.config)])
      await psql(config, "target_session_attrs=read-write");
  });

  const losses: Record<string, (primary: DemoNode) => ReturnType<Outage>> = {
    "is lost": (primary) => cutOff([primary]),
    hangs: freezeHost,
  };
  for (const [what, lose] of Object.entries(losses)) {
    scenario(
      `if the primary ${what} and only a standby remains, sessions end and that standby serves reads`,
      async (cluster) => {
        const primary = await cluster.waitForPrimary(names(cluster));
        routes ??= await startProxies(cluster, primary);
        const proxy = poolers[0] ?? assert.fail();
        const [down, last] = cluster.nodes.filter((node) => node !== primary);
        assert(down !== undefined && last !== undefined);
        const reads = async () => (await proxy.serverPort(proxy.through(proxy.readPort))) === last.port;
        const ends: Array<() => unknown> = [await cutOff([down])];
        try {
          await waitFor("the read address to lead to the remaining standby", reads, 60_000);
          const queued = await Promise.all(poolers.map(({ config }) => session(config, "SELECT")));
          const wholePools = poolers.flatMap(({ config }) => Array<pg.ClientConfig>(poolSize).fill(config));
          const open: pg.Client[] = [];
          // The standalone HAProxy takes a host whose kernel accepts connections for one that runs.
          const standalone = lose === freezeHost ? [] : routes.slice(0, 1).map(({ config }) => config);
          for (const config of [proxy.through(proxy.primaryPort), ...standalone, ...wholePools])
            open.push(await session(config, "BEGIN"));
          for (const pooler of poolers) pooler.log = "";
          ends.push(await lose(primary));
          const failures = open.map((client) =>
            assert.rejects(client.query("SELECT"), /terminated|ECONNRESET|timeout$/),
          );
          let ended = 0;
          for (const client of open) client.on("end", () => ended++);
          await waitFor("the sessions to end", () => ended === open.length || proxy.log, 55_000);
          await Promise.all(failures);
          await waitFor("the refusals", () =>
            poolers.every(({ log }) => /closed \d+ busy.*resumed, so that/s.test(log)),
          );
          for (const client of queued) await assert.rejects(client.query("SELECT"), { code: "57P03" });
          await waitFor("the read address to lead to that standby again", reads, 60_000);
        } finally {
          for (const end of ends) await end();
        }
      },
    );
  }

  scenario("HAProxy moves clients that are connecting to a silent primary to its successor", async (cluster) => {
    const primary = await cluster.waitForPrimary(names(cluster));
    routes ??= await startProxies(cluster, primary);
    const { config, sql } = routes[0] ?? assert.fail();
    await setFailoverDelay(cluster, 0);
    const heal = await cutOff([primary]);
    // Staggered over one connection attempt, so that some retry between the checks of the two servers.
    const writes = Array.from({ length: 20 }, async (_, at) =>
      (await session(await sleep(25 * at, config), sql)).end(),
    );
    await Promise.all(writes).finally(heal);
  });

  scenario(
    "clients wait for the slow promotion after force-quorum, and never reach the server in recovery",
    async (cluster) => {
      const survivor = await cluster.waitForPrimary(names(cluster));
      routes ??= await startProxies(cluster, survivor);
      const proxy = poolers[0] ?? assert.fail();
      proxy.log = "";
      await proxy.ensureRunning();
      const trap = await trapPromotion(cluster, [survivor.name], "waits");
      const pooled = await session(proxy.config, "SELECT");
      const direct = proxy.through(proxy.primaryPort);
      await Promise.all(cluster.nodes.map((node) => node.killHost()));
      await waitFor("a refusal", () => /refusing the clients .* cannot reach any node/.test(proxy.log), 60_000);
      await assert.rejects(session(direct, "SELECT"), { code: "57P03", message: /cannot reach any node/ });

      const forced = await command(cluster, "force-quorum", "-D", survivor.pgdata, "--bindir", cluster.bindir, "--yes");
      assert.equal(forced.code, 0, forced.err);
      proxy.log = "";
      survivor.startHost();
      await waitFor("the promotion to begin", async () => (await trap.caught()) !== null, 60_000);
      await waitFor("the proxy to wait for it", () => proxy.isPaused && /new sessions wait/.test(proxy.log), 30_000);
      const sql = "SELECT 1 / (NOT pg_is_in_recovery())::int";
      const served = Promise.all([session(direct, sql).then((client) => client.end()), pooled.query(sql)]);
      await Promise.race([served.then(() => assert.fail("served too early")), sleep(patienceMs + 1000)]).finally(
        trap.thaw,
      );
      await served.finally(() => pooled.end());
    },
  );
});
