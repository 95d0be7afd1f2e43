// Plants a distinct marker wherever a secret can be, and searches every output for all of them.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { appendFile, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { freePorts } from "../../../src/cli/demo/free-ports.js";
import { own } from "../../harness/installation.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask, names, standing } from "../../support/checks.js";
import { command, pgReplica, type Ran } from "../../support/commands.js";
import { firstEvents } from "../../support/events.js";

/** Matches no pattern for passwords, so only the place can tell that it is one. */
const marker = (place: string) => `tulip${place}x4711`;
const markers = /tulip\w*/g;
const token = marker("httpbearer");

const { scenario } = useCluster({
  failoverTimeoutMs: 5000,
  password: marker("superuser"),
  settings: { archive_mode: "on", log_min_error_statement: "error", log_statement: "ddl" },
});

/** What each command or request printed. */
const outputs = new Map<string, string>();

function record(name: string, { out, err }: Ran): void {
  outputs.set(`${name} (${outputs.size})`, `${out}\n${err}`);
}

async function cli(cluster: DemoCluster, ...args: string[]): Promise<Ran> {
  const ran = await pgReplica(cluster, "b", ...args);
  record(args.slice(0, 2).join(" "), ran);
  return ran;
}

async function configure(cluster: DemoCluster, ...args: string[]): Promise<void> {
  const { code, err } = await cli(cluster, "config", ...args);
  assert.equal(code, 0, err);
}

async function plantInFiles(cluster: DemoCluster, name: string): Promise<void> {
  const { pgdata } = cluster.node(name);
  const add = async (file: string, ...lines: string[]) => {
    await appendFile(join(pgdata, file), `${lines.join("\n")}\n`, { mode: 0o600 });
    own(join(pgdata, file));
  };
  await add("token", token);
  await add("config-token", marker("configbearer"));
  await add("pg_service.conf", "[backup]", `sslpassword=${marker("service")}`, marker("bareline"));
  await add("included.settings", `app.url = '${marker("included")}'`, `restore_command = 'false ${marker("restore")}'`);
  await add("pg_ident.conf", `# ${marker("identcomment")}`);
  await add(
    "pg_hba.conf",
    `host none none 192.0.2.1/32 radius radiusservers=127.0.0.1 radiussecrets=${marker("radius")}`,
  );
  await add(
    "postgresql.conf",
    "include 'included.settings'",
    "pg_replica.http_token_file = 'token'",
    "pg_replica.http_config_token_file = 'config-token'",
    `work_mem = 5MB # ${marker("comment")}`,
    `#archive_command = 'put ${marker("commentedout")}'`,
    `ssl_passphrase_command = 'echo ${marker("passphrase")}'`,
  );
  await ask(cluster, name, "SELECT pg_reload_conf()");
}

async function plantInClusterConfiguration(cluster: DemoCluster): Promise<void> {
  const failing = (name: string) => `${name}=false -u backup:${marker(name.replace(/\W|_/g, ""))}`;
  const loud = (name: string) => `pg_replica.${name}=echo ${marker(name.replaceAll("_", ""))}; false`;
  await configure(cluster, "set", "--yes", `archive_command=false ${marker("earlier")}`);
  await waitFor("the archiver to fail", () => logged(cluster, "a", marker("earlier"), true), 60_000);
  const settings = [
    ...["archive_command", "archive_cleanup_command", "recovery_end_command", "pg_replica.clone_command"].map(failing),
    loud("on_role_change"),
    loud("pre_switchover"),
    `app.jwt=${marker("custom")}`,
  ];
  await configure(cluster, "set", "--dry-run", ...settings);
  await configure(cluster, "set", "--yes", ...settings);
  await configure(cluster, "set", "--yes", "--node", "c", loud("pre_promote"));
  const file = join(cluster.directory, "proposal.json");
  const document = JSON.parse((await pgReplica(cluster, "b", "config", "show", "-f", "json")).out);
  document.postgresql.pg_hba = [
    `host none none 203.0.113.2/32 radius radiusservers=127.0.0.1 radiussecrets=${marker("rule")}`,
  ];
  await writeFile(file, JSON.stringify(document));
  await configure(cluster, "diff", file);
  await configure(cluster, "apply", "--yes", file);
}

async function plantInStatements(cluster: DemoCluster): Promise<void> {
  const statements = [
    `CREATE ROLE watcher IN ROLE pg_monitor PASSWORD '${marker("createrole")}'`,
    `ALTER ROLE watcher PASSWORD\n$x$${marker("alterrole")}$x$`,
    `ALTER ROLE watcher PASSWORD ${marker("syntaxerror")}`,
    `CREATE SUBSCRIPTION s CONNECTION 'host=x password=a ${marker("subscription")}' PUBLICATION p WITH (connect = false)`,
    `SELECT '${marker("data")}'::int`,
    `DO $$ BEGIN RAISE WARNING 'using ${marker("raise")}'; END $$`,
  ];
  for (const statement of statements) await ask(cluster, "a", statement).catch(() => undefined);
}

/** @param switchesWal gives the archiver something to do */
async function logged(cluster: DemoCluster, name: string, text: string, switchesWal = false): Promise<boolean> {
  if (switchesWal) await ask(cluster, name, "SELECT pg_switch_wal()");
  return (await readFile(cluster.node(name).logFile, "utf8")).includes(text);
}

/** Requests that fail, and whose errors could quote their arguments. */
async function provokeErrors(cluster: DemoCluster): Promise<void> {
  const upstream = `host=127.0.0.1 port=${cluster.node("a").port}`;
  const requests = [
    ["switchover", "--candidate", "b", "--yes"],
    ["config", "set", "--yes", `archive_comand=put ${marker("misspelled")}`],
    ["config", "set", "--yes", `primary_conninfo=password=${marker("conninfo")}`],
    ["demote-cluster", "--dry-run", "--upstream", `${upstream} password=${marker("upstream")}`],
    ["demote-cluster", "--dry-run", "--upstream", `${upstream} password=a ${marker("brokenupstream")}`],
    ["demote-cluster", "--dry-run", "--restore-command", `get ${marker("upstreamarchive")}`],
  ];
  for (const args of requests) {
    const { code, err } = await cli(cluster, ...args);
    assert.notEqual(code, 0, args.join(" "));
    assert.doesNotMatch(err, /unknown (command|option)/);
  }
}

/** Makes the hook of c refuse a promotion, and the agents repair invalid lines. */
async function failOver(cluster: DemoCluster): Promise<void> {
  await configure(cluster, "unset", "--yes", "pg_replica.pre_switchover");
  await ask(cluster, "b", "CHECKPOINT");
  await ask(cluster, "a", "SELECT pg_replica.failover('c')");
  await waitFor("the hook to refuse", () => logged(cluster, "c", marker("prepromote")), 60_000);
  await cluster.waitForHealthy();
  for (const { pgdata } of cluster.nodes) {
    await appendFile(join(pgdata, "postgresql.conf"), `archive_command = put ${marker("repaired")} %p\n`);
  }
  const { primary } = await standing(cluster);
  await cluster.node(primary).killHost();
  const survivor = primary === "a" ? "b" : "a";
  await waitFor("the repair", () => logged(cluster, survivor, "because it blocked a reload"), 60_000);
  const isOpen = async () => (await fetch(`http://127.0.0.1:${cluster.node(survivor).httpPort}/primary`)).ok;
  await waitFor("a new primary", isOpen, 60_000);
}

async function readHttp(cluster: DemoCluster, name: string): Promise<void> {
  const base = `http://127.0.0.1:${cluster.node(name).httpPort}`;
  const headers = { Authorization: `Bearer ${token}` };
  for (const path of ["/patroni", "/cluster", "/history", "/operations", "/config", "/metrics", "/ui"]) {
    const response = await fetch(base + path, { headers });
    assert.equal(response.status, 200, path);
    outputs.set(`${name} ${path}`, await response.text());
  }
  outputs.set(`${name} /events`, await firstEvents(base, headers));
}

async function readAsMonitor(cluster: DemoCluster, name: string): Promise<void> {
  const functions = await ask<{ name: string }>(
    cluster,
    name,
    `SELECT proname AS name FROM pg_proc WHERE pronamespace = 'pg_replica'::regnamespace AND pronargs = pronargdefaults
       AND prokind = 'f' AND has_function_privilege('watcher', oid, 'EXECUTE')`,
  );
  assert.ok(functions.length >= 5);
  for (const { name: called } of functions) {
    outputs.set(
      `${name} ${called}()`,
      JSON.stringify(await ask(cluster, name, `SELECT * FROM pg_replica.${called}()`)),
    );
  }
}

async function readReport(cluster: DemoCluster, name: string): Promise<string> {
  const { pgdata, logFile } = cluster.node(name);
  const output = join(cluster.directory, `${name}.tar.gz`);
  const ran = await command(
    cluster,
    "report",
    "-D",
    pgdata,
    "--bindir",
    cluster.bindir,
    "--output",
    output,
    "--log",
    logFile,
  );
  assert.equal(ran.code, 0, ran.err);
  const text = execFileSync("tar", ["-xOzf", output], { encoding: "utf8", maxBuffer: 64 * 1024 * 1024 });
  outputs.set(`${name} report`, text);
  return text;
}

async function readDryRuns(cluster: DemoCluster): Promise<void> {
  const { address, raftPort } = cluster.node("c");
  const [port, ownRaftPort, httpPort] = (await freePorts(3)).map(String);
  const ran = await command(
    cluster,
    ...["join", "--dry-run", "-D", join(cluster.directory, "d"), "--bindir", cluster.bindir, "--node-id", "d"],
    ...["--port", `${port}`, "--raft-port", `${ownRaftPort}`, "--http-port", `${httpPort}`],
    ...["--advertise-dsn", `host=${address} port=${port} user=${cluster.user} passfile=${cluster.passfile}`],
    ...["--peers", `c=${address}:${raftPort},d=${address}:${ownRaftPort}`],
    ...["--from", `${address}:${raftPort}`, "--secret-file", cluster.secretFile],
    ...["--clone-command", `get ${marker("join")}`, "--set", `archive_command=put ${marker("joinset")}`],
  );
  assert.match(ran.out, /would do/, ran.err);
  record("join", ran);
  await configure(cluster, "rollback", "1", "--dry-run");
}

scenario("no output contains a planted secret", async (cluster) => {
  for (const name of names(cluster)) await plantInFiles(cluster, name);
  await plantInClusterConfiguration(cluster);
  await plantInStatements(cluster);
  await provokeErrors(cluster);
  await readDryRuns(cluster);
  await failOver(cluster);

  const live = cluster.nodes.filter((node) => node.postmasterPid() !== null).map(({ name }) => name);
  for (const name of live) {
    await readHttp(cluster, name);
    await readAsMonitor(cluster, name);
  }
  for (const args of [["list"], ["history"], ["explain"], ["doctor"], ["config", "history"], ["config", "diff", "0"]]) {
    const ran = await pgReplica(cluster, "c", ...args, "-f", "json");
    assert.ok(JSON.parse(ran.out), ran.err);
    record(args.join(" "), ran);
  }
  let logs = "";
  for (const { name, pgdata, logFile } of cluster.nodes) {
    const report = await readReport(cluster, name);
    assert.ok(report.includes("work_mem = '5MB'") && report.includes("pg_replica: agent started with PID"));
    record("config check", await command(cluster, "config", "check", "-D", pgdata, "--bindir", cluster.bindir));
    const log = await readFile(logFile, "utf8");
    logs += log;
    // The agent logs the output of a failed hook, as PostgreSQL does that of its commands.
    const agentLines = log
      .split("\n")
      .filter((line) => /pg_replica:|"restore_command"/.test(line) && !/ exited with 1: /.test(line));
    outputs.set(`${name} log`, agentLines.join("\n"));
  }

  for (const place of ["earlier", "recoveryendcommand", "alterrole", "subscription", "data", "onrolechange"]) {
    assert.ok(logs.includes(marker(place)), `the marker "${place}" did not reach a log`);
  }
  const secret = (await readFile(cluster.secretFile, "utf8")).trim();
  const leaks = [...outputs].flatMap(([name, text]) =>
    [...new Set(text.match(markers)), ...(text.includes(secret) ? ["the cluster secret"] : [])].map(
      (found) => `${name}: ${found}`,
    ),
  );
  assert.deepEqual(leaks, []);
});
