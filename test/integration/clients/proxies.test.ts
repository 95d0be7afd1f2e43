// The primary and read addresses of `pg_replica proxy setup`.
// @common
// @postgres installed

import assert from "node:assert/strict";
import { once } from "node:events";
import { appendFileSync, copyFileSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { Socket } from "node:net";
import { join } from "node:path";
import { after } from "node:test";
import pg from "pg";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { noPrimaryIni, poolerPaths } from "../../../src/features/proxy/cli/directory/files.js";
import { confirmedForMs } from "../../../src/features/proxy/cli/directory/haproxy-files.js";
import { HaproxyConsole } from "../../../src/features/proxy/cli/haproxy/console.js";
import { ping } from "../../../src/features/proxy/cli/nodes/ping.js";
import { findProgram } from "../../../src/features/proxy/cli/processes/programs.js";
import { checkProxyHost } from "../../../src/features/proxy/cli/setup/doctor.js";
import { poolerKeyDigest } from "../../../src/features/proxy/http/routes.js";
import { poolerKeyId } from "../../../src/features/proxy/state/keys.js";
import { TestPooler } from "../../clients/pooler.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask, names, standing } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";
import { crashWhenReplicated } from "../../support/crash.js";
import { firstEvents } from "../../support/events.js";
import { isServerError, sessionEnded } from "../../support/expected-errors.js";
import { freeze } from "../../support/freeze.js";
import { trapPromotion } from "../../support/promotion-trap.js";

let proxy: TestPooler;
let keyId = "";
after(() => proxy?.stop());
const { scenario } = useCluster({ failoverTimeoutMs: 5000 });
const timeoutMs = 60_000;

async function run(cluster: DemoCluster, ...command: string[]) {
  const result = await pgReplica(cluster, (await standing(cluster)).primary, ...command);
  assert.equal(result.code, 0, result.err);
  return result;
}

async function waitForFinding(cluster: DemoCluster, expected: RegExp): Promise<void> {
  const { primary } = await standing(cluster);
  const isFound = () => pgReplica(cluster, primary, "doctor").then(({ out }) => expected.test(out) || out);
  await waitFor(`doctor to report ${expected}`, isFound, timeoutMs, 500);
}

/** What `doctor` would report on a host that has only the proxy. */
async function errorsOnProxyHost(): Promise<string> {
  const { findings } = (await checkProxyHost(proxy.directory, () => undefined))[0] ?? assert.fail("no proxy");
  return findings.flatMap(({ level, problem, fix }) => (level === "error" ? `${problem}. ${fix}` : [])).join("\n");
}

async function session(port: number): Promise<pg.Client> {
  const client = new pg.Client(proxy.through(port)).on("error", () => {});
  await client.connect();
  return client;
}

/** For a client with this address. */
function from(localAddress: string, port: number, through = proxy): pg.ClientConfig {
  const stream = () => {
    const socket = new Socket();
    const open = socket.connect.bind(socket);
    return Object.assign(socket, { connect: (port: number, host: string) => open({ port, host, localAddress }) });
  };
  return { ...through.through(port), stream };
}

/** Waits until a client with this address can, or cannot, log in on the primary address. */
async function waitForAccess(localAddress: string, expected: boolean, through = proxy): Promise<void> {
  const canLogIn = () =>
    through.serverPort(from(localAddress, through.primaryPort, through)).then(
      () => true,
      // HAProxy refuses a client by closing its connection. A proxy that does not listen has refused nobody.
      (error) => (isServerError(error) || sessionEnded.test(String(error)) ? false : Promise.reject(error)),
    );
  await waitFor(
    `access from ${localAddress} to be ${expected}`,
    async () => (await canLogIn()) === expected,
    timeoutMs,
  );
}

async function waitForHold(): Promise<void> {
  const before = proxy.log.length;
  await waitFor("a hold", () => proxy.log.includes("primary address: new sessions wait", before), timeoutMs);
}

async function waitForReads(cluster: DemoCluster, nodes: readonly string[]): Promise<void> {
  const isLogged = () => proxy.log.match(/read address: .*/g)?.at(-1) === `read address: ${nodes.join(", ")}`;
  await waitFor(`reads to go to ${nodes}`, () => isLogged() || proxy.log.slice(-2000), timeoutMs);
  assert(nodes.map((name) => cluster.node(name).port).includes(await proxy.serverPort(proxy.through(proxy.readPort))));
}

scenario("proxies that were set up with a token serve a later role, and change streams", async (cluster) => {
  const { out, err } = await run(cluster, "proxy", "token");
  keyId = /revoke (\w+)/.exec(err)?.[1] ?? assert.fail(err);
  const file = join(cluster.directory, "token");
  writeFileSync(file, out);
  proxy = await TestPooler.startProxies(cluster, "--token-file", file);
  await withClient(proxy.through(proxy.primaryPort), (client) => client.query("CREATE ROLE app LOGIN PASSWORD 'pw'"));
  await proxy.serverPort({ ...proxy.config, user: "app", password: "pw" });
  const replication = { ...proxy.through(proxy.primaryPort), replication: "database" };
  await withClient(replication, (client) => client.query("IDENTIFY_SYSTEM"));
  assert.match((await run(cluster, "list")).out, new RegExp(`Proxies \\(primary ${proxy.primaryPort}, .*127.0.0.1`));
});

scenario("proxy setup tells a program whether it changes anything, and a dry run changes nothing", async (cluster) => {
  const setUp = async (...options: string[]) => {
    const command = ["proxy", "setup", "--directory", proxy.directory, "--no-start", "--format", "json", ...options];
    return JSON.parse((await run(cluster, ...command)).out);
  };
  const url = `postgresql://127.0.0.1:${proxy.primaryPort}/postgres`;
  // This cluster has no TLS.
  const unchanged = { changed: false, url, verified_url: null };
  assert.deepEqual(await setUp("--token-file", join(cluster.directory, "token")), unchanged);
  assert.deepEqual(await setUp("--admit", "10.1.0.0/24", "--dry-run"), { changed: true, url });
  assert.equal((await setUp("--server-ca", poolerPaths(proxy.directory).cert, "--dry-run")).changed, true);
  assert.deepEqual(await setUp("--dry-run"), { changed: false, url });
});

scenario("proxy setup accepts the token of an unreachable cluster only if it replaces no other", async (cluster) => {
  const { out } = await run(cluster, "proxy", "token");
  const [prefix, body = ""] = out.trim().split(".");
  const moved = Buffer.from(body, "base64url").toString().replaceAll("//127.0.0.1:", "//127.0.0.250:");
  const file = join(cluster.directory, "unreachable-token");
  writeFileSync(file, `${prefix}.${Buffer.from(moved).toString("base64url")}`);
  const command = ["proxy", "setup", "--no-start", "--token-file", file, "--directory"];
  const directory = join(cluster.directory, "first-boot");
  for (const _ of ["first boot", "second boot"])
    assert.match((await run(cluster, ...command, directory)).err, /warning: no primary was found/);
  assert.equal(readFileSync(poolerPaths(directory).primary, "utf8"), noPrimaryIni);
  const warningsFor = async (network: string) =>
    (await run(cluster, ...command, directory, "--containers", network)).err;
  assert.doesNotMatch(await warningsFor("10.88.0.0/16"), /a node is in/);
  assert.match(await warningsFor("0.0.0.0/0"), /warning: a node is in 0\.0\.0\.0\/0/);
  assert.notEqual((await pgReplica(cluster, (await standing(cluster)).primary, ...command, proxy.directory)).code, 0);
  await run(cluster, "proxy", "revoke", poolerKeyId(poolerKeyDigest(JSON.parse(moved).key)));
});

scenario("a lock-out on a proxy for other hosts is predicted, and a proxy on loopback has none", async (cluster) => {
  const { out, err } = await run(cluster, "proxy", "token");
  const file = join(cluster.directory, "remote-token");
  writeFileSync(file, out);
  const remote = await TestPooler.startProxies(cluster, "--token-file", file, "--bind=0.0.0.0");
  const allow = async (...options: string[]) => (await run(cluster, "config", "allow", ...options)).err;
  try {
    await waitForAccess("127.0.0.9", false, remote);
    await waitForAccess("127.0.0.9", true);
    assert.doesNotMatch(await allow("127.0.0.8/31", "--database=all,replication", "--yes"), /proxy/);
    await waitForAccess("127.0.0.9", true, remote);

    const { primary } = await standing(cluster);
    const standby = names(cluster).find((name) => name !== primary) ?? assert.fail();
    const hba = join(cluster.node(standby).pgdata, "pg_hba.conf");
    // An agent learns the rules in force by reading the file after a reload. Doctor makes each do so before the edit.
    assert.doesNotMatch((await pgReplica(cluster, primary, "doctor")).out, /refuse clients from 127.0.0.8\/31/);
    const rules = readFileSync(hba, "utf8");
    writeFileSync(hba, `host all app samehost trust\nhost all app 127.0.0.1/32 trust\n${rules}`);
    await waitForFinding(cluster, /after the next reload, the primary and read addresses of proxy .*127.0.0.8\/31/s);
    writeFileSync(hba, rules);

    const trust = ["127.0.0.1", "--user=app", "--method=trust"];
    const warnings = await allow(...trust, "--dry-run");
    for (const name of names(cluster))
      assert.match(
        warnings,
        new RegExp(`node "${name}": .* proxy \\S+:${remote.port} refuse clients from 127.0.0.8/31.* trust"`),
      );
    assert.doesNotMatch(warnings, /--admit/);
    await allow(...trust, "--yes");
    await waitForAccess("127.0.0.9", false, remote);
    await waitForFinding(cluster, /refuse clients from 127.0.0.8\/31/);
    let events = "";
    const isSummarized = async () => {
      events = await firstEvents(`http://127.0.0.1:${cluster.node(primary).httpPort}`);
      return events.includes("the access rules may keep some clients from using");
    };
    await waitFor("the finding to reach /events", isSummarized, timeoutMs, 500);
    assert.doesNotMatch(events, /127\.0\.0\.8\/31/);
    await run(cluster, "proxy", "setup", "--no-start", "--directory", remote.directory, "--admit=127.0.0.9");
    await waitForAccess("127.0.0.9", true, remote);
    await waitForAccess("127.0.0.8", false, remote);
    await waitForAccess("127.0.0.8", true);
    assert.match(remote.log, /client 127.0.0.8 on the primary address .* was refused by the access rules/);
  } finally {
    await remote.stop();
  }
  await run(cluster, "proxy", "revoke", /revoke (\w+)/.exec(err)?.[1] ?? assert.fail(err));
});

scenario(
  "a local proxy that has lost the nodes is not missed by them, and doctor on its host prints the repair",
  async (cluster) => {
    const file = poolerPaths(proxy.directory).controller;
    await proxy.kill("controller");
    writeFileSync(file, readFileSync(file, "utf8").replaceAll("//127.0.0.1:", "//127.0.0.250:"));
    // As its unit does at boot.
    await proxy.kill("pgbouncer");
    writeFileSync(poolerPaths(proxy.directory).primary, noPrimaryIni);
    proxy.launch("pgbouncer");
    proxy.launch("controller");
    const { primary } = await standing(cluster);
    const isForgotten = async () => (await cluster.node(primary).view()).proxies === undefined;
    await waitFor("the primary to forget the proxy", isForgotten, timeoutMs);
    assert.match(await errorsOnProxyHost(), new RegExp(`setup --directory ${proxy.directory} --node-address HOST`));
    assert.doesNotMatch((await pgReplica(cluster, primary, "doctor")).out, /pooler|proxy/);
    const command = "proxy setup --node-address 127.0.0.1";
    await waitFor("the controller to pause PgBouncer", () => proxy.isPaused, timeoutMs);
    const waiting = proxy.serverPort({
      ...proxy.config,
      user: "app",
      password: "pw",
      connectionTimeoutMillis: timeoutMs,
    });
    await run(cluster, ...command.split(" "), "--no-start", "--directory", proxy.directory);
    assert.equal(await waiting, cluster.node(primary).port);
    await proxy.ensureRunning();
    const isQuiet = () => pgReplica(cluster, primary, "doctor").then(({ out }) => !/ERROR .*pooler/.test(out) || out);
    await waitFor("doctor to accept the proxy", isQuiet, timeoutMs, 500);
    assert.equal(await errorsOnProxyHost(), "");
  },
);

scenario("a healthy proxy logs nothing on the servers, although the rules admit only one database", async (cluster) => {
  const { primary } = await standing(cluster);
  await ask(cluster, primary, "CREATE DATABASE hardened");
  await ask(cluster, primary, "CREATE DATABASE shop");
  await ask(cluster, primary, "REVOKE CONNECT ON DATABASE hardened FROM PUBLIC");
  const lookupRole = `pgreplica_pooler_${keyId}`;
  const hbaOf = (name: string) => join(cluster.node(name).pgdata, "pg_hba.conf");
  const before = new Map(names(cluster).map((name) => [name, readFileSync(hbaOf(name), "utf8")]));
  const useRules = async (first: string) => {
    for (const [name, rules] of before) {
      writeFileSync(hbaOf(name), first + rules);
      await ask(cluster, name, "SELECT pg_reload_conf()");
    }
    // Doctor makes each agent read the rules.
    await pgReplica(cluster, primary, "doctor");
  };
  const logs = () => cluster.nodes.map(({ logFile }) => readFileSync(logFile, "utf8"));
  const assertQuiet = async (work: () => Promise<unknown>) => {
    const lengths = logs().map(({ length }) => length);
    await work();
    assert.doesNotMatch((await pgReplica(cluster, primary, "doctor")).out, /\(pooler/);
    assert.equal(await errorsOnProxyHost(), "");
    const logged = logs().map((text, at) => text.slice(lengths[at]));
    assert.doesNotMatch(logged.join(), /FATAL|SSL|startup packet|(from|to) client/);
  };
  const restart = async () => {
    await proxy.stop();
    await proxy.ensureRunning();
  };
  const strangers = `app,${lookupRole},pgreplica_ping,pgbouncer`;
  await useRules(`host hardened,shop app,${lookupRole} all scram-sha-256\nhost all ${strangers} all reject\n`);
  await assertQuiet(restart);
  await ask(cluster, primary, `ALTER ROLE ${lookupRole} NOLOGIN`);
  await waitForFinding(cluster, /cannot look up passwords in database "shop"/);
  await ask(cluster, primary, `ALTER ROLE ${lookupRole} LOGIN`);
  await assertQuiet(async () => {
    await proxy.serverPort({ ...proxy.config, user: "app", password: "pw", database: "shop" });
    for (const login of [undefined, { user: "app", database: "shop" }])
      assert.equal(await ping({ host: "127.0.0.1", port: cluster.node(primary).port }, undefined, login), "accepting");
  });
  await useRules("");
});

scenario(
  "doctor warns of pools that can take all connections, but --strict does not fail for that",
  async (cluster) => {
    const { primary } = await standing(cluster);
    const setPools = async (settings: string) => {
      appendFileSync(poolerPaths(proxy.directory).local, settings);
      process.kill(proxy.pid("pgbouncer"), "SIGHUP");
      await proxy.serverPort({ ...proxy.config, user: "app", password: "pw", database: "shop" });
    };
    await setPools("default_pool_size = 500\nreserve_pool_size = 5\n");
    await waitForFinding(cluster, /the pools of one proxy can open 505 connections, and the primary accepts \d+/);
    const { out, err } = await pgReplica(cluster, primary, "doctor", "--strict");
    assert.equal(
      Number(/(\d+) problems? found/.exec(err)?.[1] ?? 0),
      out.match(/^[A-Z]+ .*\((?!pools|release)/gm)?.length ?? 0,
      out,
    );
    await setPools("max_db_connections = 10\n");
    const isQuiet = () => pgReplica(cluster, primary, "doctor").then(({ out }) => !out.includes("(pools)") || out);
    await waitFor("doctor to accept the limit", isQuiet, timeoutMs, 500);
  },
);

scenario("HAProxy logs which client is behind a failed login in the server's log", async (cluster) => {
  await run(cluster, "config", "set", "log_line_prefix=%m %r ", "--yes");
  const prefixIsSet = async (name: string) =>
    (await ask<{ log_line_prefix: string }>(cluster, name, "SHOW log_line_prefix"))[0]?.log_line_prefix.includes("%r");
  for (const name of names(cluster)) await waitFor("the new prefix", () => prefixIsSet(name), timeoutMs);
  for (const [listener, port] of Object.entries({ primary: proxy.primaryPort, read: proxy.readPort })) {
    const before = proxy.log.length;
    await assert.rejects(proxy.serverPort({ ...from("127.0.0.9", port), user: `guess_${listener}` }), /guess_/);
    const line = new RegExp(
      `client 127.0.0.9 on the ${listener} address \\(node (\\w+), from port (\\d+)\\) was admitted`,
    );
    await waitFor("HAProxy's log", () => line.test(proxy.log.slice(before)) || proxy.log.slice(before), timeoutMs);
    const [, node = "", source] = line.exec(proxy.log.slice(before)) ?? [];
    const failure = new RegExp(`\\(${source}\\) ?FATAL.*guess_${listener}`);
    await waitFor("the server's log", () => failure.test(readFileSync(cluster.node(node).logFile, "utf8")), timeoutMs);
  }
});

scenario("the read address falls back to the primary while no standby keeps up", async (cluster) => {
  const { primary } = await standing(cluster);
  const standbys = names(cluster).filter((name) => name !== primary);
  await waitForReads(cluster, standbys);
  const reader = await session(proxy.readPort);
  for (const name of standbys) await ask(cluster, name, "SELECT pg_wal_replay_pause()");
  await ask(cluster, primary, "CREATE TABLE notes ()");
  await waitForReads(cluster, [primary]);
  for (const name of standbys) await ask(cluster, name, "SELECT pg_wal_replay_resume()");
  await waitForReads(cluster, standbys);
  await reader.query("SELECT");
  await reader.end();
});

scenario("sessions leave a standby that has fallen behind, each after its own long transaction", async (cluster) => {
  const { primary } = await standing(cluster);
  const standbys = names(cluster).filter((name) => name !== primary);
  const [idle, dump] = [await session(proxy.readPort), await session(proxy.readPort)];
  const { port } = (await dump.query("SELECT inet_server_port() AS port")).rows[0];
  const slow = cluster.nodes.find((node) => node.port === port)?.name ?? assert.fail();
  await dump.query("BEGIN");
  const idleEnded = once(idle, "error");
  await ask(cluster, slow, "SELECT pg_wal_replay_pause()");
  await ask(cluster, primary, "INSERT INTO notes DEFAULT VALUES");
  await waitForReads(
    cluster,
    standbys.filter((name) => name !== slow),
  );
  await idleEnded;
  await dump.query("SELECT");
  const ended = once(dump, "error");
  await dump.query("COMMIT");
  await ended;
  await withClient(proxy.through(proxy.readPort), async (client) =>
    assert.equal((await client.query("TABLE notes")).rowCount, 1),
  );
  await ask(cluster, slow, "SELECT pg_wal_replay_resume()");
  await waitForReads(cluster, standbys);
  assert.equal(await proxy.serverPort(proxy.through(proxy.readPort)), port);
});

scenario("a host's sessions and cancel requests on the read address reach the same standby", async () => {
  const reader = await session(proxy.readPort);
  const others = await Promise.all([1, 2, 3].map(() => session(proxy.readPort)));
  // As pg_dump --jobs does.
  await reader.query("BEGIN");
  const { id } = (await reader.query("SELECT pg_export_snapshot() AS id")).rows[0];
  for (const other of others) {
    await other.query(`BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '${id}'`);
    await other.end();
  }
  const { processID, secretKey } = reader as unknown as Record<"processID" | "secretKey", number>;
  const request = Buffer.alloc(16);
  for (const [at, value] of [16, 80877102, processID, secretKey].entries()) request.writeInt32BE(value, 4 * at);
  const socket = new Socket().on("error", () => {});
  // The request follows late, as after a lost packet.
  const cancel = () => socket.connect(proxy.readPort, "127.0.0.1", () => setTimeout(() => socket.write(request), 300));
  const sleeping = reader
    .once("notice", cancel)
    .query("DO $$BEGIN RAISE NOTICE 'running'; PERFORM pg_sleep(60); END$$");
  await assert.rejects(sleeping, { code: "57014" });
  await reader.end();
});

scenario("a new session waits for the next primary in a switchover, and after a crash", async (cluster) => {
  const running = await session(proxy.primaryPort);
  await running.query("BEGIN; INSERT INTO notes DEFAULT VALUES");
  const held = waitForHold();
  const switchover = run(cluster, "switchover", "--yes", "--drain-timeout=60");
  await held;
  const config = { ...proxy.through(proxy.primaryPort), connectionTimeoutMillis: timeoutMs };
  const waiting = proxy.serverPort(config);
  await running.query("COMMIT");
  await switchover;
  const { primary } = await standing(cluster);
  assert.equal(await waiting, cluster.node(primary).port);

  await cluster.waitForHealthy();
  const standbys = names(cluster).filter((name) => name !== primary);
  // Otherwise the failover can end before a stalled controller hears of it.
  const trap = await trapPromotion(cluster, standbys, "waits");
  await Promise.all([waitForHold(), crashWhenReplicated(cluster, primary)]).finally(trap.thaw);
  await withClient(config, (client) => client.query("INSERT INTO notes DEFAULT VALUES"));
  await trap.remove();
});

scenario("a frozen HAProxy holds up no switchover, and leaves no client on the former primary", async (cluster) => {
  const open = await session(proxy.primaryPort);
  const ended = new Promise((resolve) => open.once("end", resolve));
  const config = { ...proxy.through(proxy.primaryPort), connectionTimeoutMillis: timeoutMs };
  const thaw = freeze((await new HaproxyConsole(proxy.directory).worker()).pid);
  const [frozenAtMs, before] = [Date.now(), proxy.log.length];
  const arrivals = Promise.all(Array.from({ length: 10 }, () => proxy.serverPort(config)));
  try {
    await run(cluster, "switchover", "--yes");
    await cluster.waitForHealthy();
    await waitFor("the controller to notice", () => proxy.log.includes("HAProxy: its console did not answer", before));
    await waitFor("its confirmation to run out", () => Date.now() > frozenAtMs + confirmedForMs);
  } finally {
    thaw();
  }
  const { port } = cluster.node((await standing(cluster)).primary);
  await ended;
  assert.deepEqual(new Set(await arrivals), new Set([port]));
});

scenario("sessions outlast a replaced HAProxy and a removed node, but not a revoked key", async (cluster) => {
  const install = (name: string) => {
    const program = join(cluster.directory, name);
    copyFileSync(findProgram(name), `${program}.new`);
    renameSync(`${program}.new`, program);
    return program;
  };
  await proxy.kill("haproxy");
  await waitForFinding(cluster, /cannot control HAProxy/);
  assert.match(await errorsOnProxyHost(), /no connection on its primary address/);
  await proxy.kill("pgbouncer");
  for (const name of ["haproxy", "pgbouncer"]) {
    const unit = join(proxy.directory, `pg_replica-${name}-${proxy.port}.service`);
    writeFileSync(unit, readFileSync(unit, "utf8").replace(/^ExecStart=\S+/m, `ExecStart=${install(name)}`));
  }
  const loggedBefore = proxy.log.length;
  await proxy.ensureRunning();
  // That tries only HAProxy, and a PgBouncer that starts late would already run the next program.
  await waitFor("PgBouncer to start", () => proxy.log.includes("process up", loggedBefore), timeoutMs);
  const client = await session(proxy.primaryPort);
  for (const name of ["haproxy", "pgbouncer"]) install(name);
  await waitFor(
    "a reload",
    () => proxy.log.includes("reloaded HAProxy, because its program or one of its libraries was replaced"),
    timeoutMs,
  );
  await waitForFinding(cluster, /pending restart, because the program of PgBouncer/);

  const { primary } = await standing(cluster);
  const [removed = "", kept = ""] = names(cluster).filter((name) => name !== primary);
  await run(cluster, "remove", removed, "--yes");
  await waitForReads(cluster, [kept]);
  await client.query("SELECT");

  const ended = assert.rejects(client.query("SELECT pg_sleep(60)"), /terminated|ECONNRESET/);
  assert.equal((await pgReplica(cluster, primary, "proxy", "revoke", keyId)).code, 0);
  await ended;
  await waitForAccess("127.0.0.1", false);
});
