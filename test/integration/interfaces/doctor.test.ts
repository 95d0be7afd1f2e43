// Readiness checks on real servers: what they find, where it is shown, and which operations they refuse.
// @long

import { noHooks } from "../../../src/control/config/hooks.js";
import "../../support/features.js";
import assert from "node:assert/strict";
import { chmod, mkdir, readFile, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { findAgent } from "../../../src/cli/client/agent-client.js";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { freshFindings } from "../../../src/cli/inspect/doctor.js";
import type { Diagnosis } from "../../../src/control/diagnosis/diagnosis.js";
import { LocalChecks } from "../../../src/postgres/checks/local-checks.js";
import { Authority } from "../../certificates.js";
import { major, own } from "../../harness/installation.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask, standing } from "../../support/checks.js";
import { command, pgReplica } from "../../support/commands.js";
import { configureHttpToken } from "../../support/http-token.js";

const { scenario, cluster: running } = useCluster({ failoverTimeoutMs: 4000 });
const conf = "pg_replica.conf";
const pathOf = (node: string, file: string) => join(running().node(node).pgdata, file);
const reload = (node: string) => ask(running(), node, "SELECT pg_reload_conf()");
const http = (node: string, path: string, init?: RequestInit) =>
  fetch(`http://127.0.0.1:${running().node(node).httpPort}${path}`, init);

/** Adds lines where they take precedence, for the duration of `body`. */
async function withLines(node: string, file: string, lines: string, body: () => Promise<void>): Promise<void> {
  const path = pathOf(node, file);
  const before = await readFile(path, "utf8");
  await writeFile(path, file === "pg_hba.conf" ? `${lines}\n${before}` : `${before}${lines}\n`);
  try {
    await body();
  } finally {
    await writeFile(path, before);
  }
}

async function createFile(node: string, file: string, text: string, mode = 0o600): Promise<void> {
  await writeFile(pathOf(node, file), text, { mode });
  own(pathOf(node, file));
}

/** Fresh findings, one per line. Drift is left out, because these tests edit a single node's files. */
async function check(node: string): Promise<string> {
  const findings = await freshFindings(await findAgent({ socket: running().node(node).socketPath }));
  return findings
    .filter((finding) => finding.check !== "drift")
    .map(({ level, blocks, problem, fix }) => `${level} [${blocks}] ${problem} | ${fix}`)
    .join("\n");
}

async function doctor(cluster: DemoCluster, node: string, ...args: string[]) {
  const { code, out } = await pgReplica(cluster, node, "doctor", "-f", "json", ...args);
  return { code, ...(JSON.parse(out) as { failover_ready: boolean; findings: Diagnosis[] }) };
}

async function waitForMatch(read: () => Promise<string>, pattern: RegExp): Promise<void> {
  await waitFor(`output that matches ${pattern}`, () => read().then((text) => pattern.test(text) || text), 60_000);
}

scenario("a healthy cluster passes, however its settings are spelled", async (cluster) => {
  const { code, failover_ready, findings } = await doctor(cluster, "b", "--strict");
  assert.deepEqual([code, failover_ready, findings], [0, true, []]);
  await mkdir(pathOf("c", "conf.d"));
  await createFile("c", "conf.d/1.conf", `Shared_Preload_Libraries ' plpgsql , "$libdir/pg_replic\\141.so"' # 'x'\r\n`);
  const lines = [
    "shared_preload_libraries = 'overridden'",
    "INCLUDE_DIR 'conf.d'",
    "include_if_exists = 'missing.conf'",
    "shared_buffers = '0.1 GB'",
    "max_connections=0x100",
    "ssl = 'OF'",
    "PG_REPLICA.enabled = Ye",
    "pg_replica.http_port = 0",
    "myapp.flag = 1",
  ];
  await withLines("c", conf, lines.join("\n"), async () => assert.equal(await check("c"), ""));
  await withLines("c", "pg_hba.conf", "hostssl all all 127.0.0.9/32 reject", async () =>
    assert.equal(await check("c"), ""),
  );
});

const tls = "ssl = true\nssl_cert_file = 'own.crt'\nssl_key_file =";
const startFailures: ReadonlyArray<readonly [lines: string, problem: RegExp]> = [
  ["work_men = 8MB", /unrecognized configuration parameter "work_men" in file ".*pg_replica.conf" line \d+/],
  ["primary_conninfo = password hunter2", /syntax error in file/],
  [
    "log_min_messages = panic\nlog_line_prefix = 'x'\nshared_buffers = hunter2",
    /invalid value for parameter "shared_buffers"/,
  ],
  ["max_connections = 0", /invalid value for parameter "max_connections"/],
  ["max_connections = 2", /reserved connections/],
  ["wal_level = MINIMAL", /wal_level/],
  ["include 'missing.conf'", /could not open configuration file/],
  ["shared_preload_libraries = 'pg_replica, missing'", /could not find library "missing"/],
  ["shared_preload_libraries = 'plpgsql'", /does not include pg_replica/],
  ["pg_replica.synchronous = hunter2", /invalid value for parameter "pg_replica.synchronous"/],
  ["pg_replica.raft_port = 70000", /invalid value for parameter "pg_replica.raft_port"/],
  ["pg_replica.node_id = 'd'", /belongs to node "c"/],
  ["pg_replica.advertise_dsn = 'password=a hunter2'", /not a valid connection string/],
  ["pg_replica.node_path = '/missing/node'", /node_path\) does not exist/],
  ["pg_replica.secret_file = 'missing'", /secret_file/],
  ["unix_socket_directories = '/missing'", /socket directory/],
  ["logging_collector = 1\nlog_directory = '/missing/log'", /log directory/],
  ["ssl = on", /ssl_cert_file\) does not exist/],
  [`${tls} 'other.key'`, /does not match the certificate/],
  [`${tls} 'open.key'`, /owner or permissions/],
];

scenario("each mistake is found without a reload, and no value is disclosed", async () => {
  const authority = new Authority();
  const [own, other] = [authority.issue(), authority.issue()];
  authority.close();
  await createFile("c", "own.crt", own.cert);
  await createFile("c", "own.key", own.key);
  await createFile("c", "open.key", own.key, 0o644);
  await createFile("c", "other.key", other.key);
  const expect = (file: string, lines: string, ...patterns: RegExp[]) =>
    withLines("c", file, lines, async () => {
      const found = await check("c");
      for (const pattern of patterns) assert.match(found, pattern, `${lines}: ${found}`);
      assert.doesNotMatch(found, /hunter2/);
    });
  for (const [lines, problem] of startFailures) await expect(conf, lines, /^error \[restart\]/, problem);
  await expect(conf, "fsync = No", /^warning \[\] fsync: a power failure/);
  await expect(conf, `${tls} 'own.key'`, /^$/);
  await expect("pg_hba.conf", "host all all 127.0.0.1/32 md5 hunter2", /^error \[restart\].*pg_hba.conf" line 1 /);
  await expect("pg_ident.conf", "map hunter2", /^warning .*pg_ident.conf" line/);
  await mkdir(pathOf("c", "managed"));
  await createFile("c", "managed/typo.conf", "work_men = 1\n");
  await chmod(pathOf("c", "managed"), 0o555);
  await expect(conf, "include_dir 'managed'", /promotion.*not writable by the server's user/).finally(() =>
    chmod(pathOf("c", "managed"), 0o755),
  );
  await createFile("c", "comment", "# the secret goes into this file\n");
  await withLines("c", conf, "pg_replica.secret_file = 'comment'", async () => {
    assert.match(await check("c"), /holds no secret/);
    const { out } = await command(running(), "config", "check", "-D", pathOf("c", "."), "--bindir", running().bindir);
    assert.equal(out.match(/holds no secret/g)?.length, 1, out);
  });
  await createFile("c", "stray", "", 0);
  assert.match(await check("c"), /^warning .*cannot be cloned.*"stray"/);
  await rm(pathOf("c", "stray"));
  assert.equal(await check("c"), "");
});

scenario("a query that fails leaves its check unknown", async ({ bindir }) => {
  const checks = new LocalChecks(
    { pgdata: pathOf("c", "."), bindir, configFile: pathOf("c", "postgresql.conf") },
    {
      inspect: () => Promise.reject(new Error("lock timeout")),
      versionNum: major * 10_000,
      hooks: () => ({ ...noHooks, prePromote: "exit 0" }),
    },
  );
  assert.deepEqual(new Set((await checks.run(true)).findings.map(({ level }) => level)), new Set(["unknown"]));
});

scenario("a typo on the primary is shown everywhere and blocks every kind of switchover", async (cluster) => {
  const before = await standing(cluster);
  const token = await configureHttpToken(cluster, "b");
  const agent = await findAgent({ socket: cluster.node("b").socketPath });
  await agent.call("schedule", { target: "b", at: new Date(Date.now() + 10_000).toISOString() });
  await withLines("a", conf, "work_men = 8MB", async () => {
    await reload("a");
    const rows = async (query: string) => JSON.stringify(await ask(cluster, "b", query));
    await waitForMatch(() => rows("SELECT problem FROM pg_replica.members() WHERE node_id = 'a'"), /work_men/);
    assert.match(await rows("SELECT * FROM pg_replica.readiness()"), /"node_id":"a".*"blocks":\["restart"\]/);
    assert.match(await (await http("a", "/metrics")).text(), /^pg_replica_readiness_errors\S+ 1$/m);
    for (const name of ["list", "explain", "doctor"])
      assert.match((await pgReplica(cluster, "b", name)).out, /work_men/);
    const checked = await command(
      cluster,
      "config",
      "check",
      "-D",
      pathOf("a", "."),
      "--bindir",
      cluster.bindir,
      "-f",
      "json",
    );
    assert.deepEqual(
      [checked.code, JSON.parse(checked.out).map(({ setting }: { setting: string }) => setting)],
      [2, ["work_men"]],
    );

    const refusal = /node "a" would fail to restart: .*work_men/;
    for (const args of ["switchover --yes", "switchover --dry-run", "restart --rolling --yes"]) {
      const { code, out, err } = await pgReplica(cluster, "b", ...args.split(" "));
      assert.deepEqual([code, out], [2, ""], err);
      assert.match(err, refusal);
    }
    await assert.rejects(ask(cluster, "c", "SELECT pg_replica.failover('b')"), refusal);
    const headers = { authorization: `Bearer ${token}`, "content-type": "application/json" };
    assert.equal((await http("b", "/switchover", { method: "POST", headers, body: '{"leader": "a"}' })).status, 412);
    await waitForMatch(
      () => rows("SELECT description FROM pg_replica.history()"),
      /scheduled switchover was canceled: .*work_men/,
    );
  });
  assert.deepEqual(await standing(cluster), before);
});

scenario("a standby that could not start again is not stopped", async (cluster) => {
  await withLines("c", "pg_hba.conf", "nonsense", async () => {
    for (const args of ["restart c --yes", "restart c --dry-run", "reinit c --yes"]) {
      assert.match((await pgReplica(cluster, "a", ...args.split(" "))).err, /node "c" would fail to restart/);
    }
  });
});

scenario("a candidate that rejects replication logins or lacks its hook is refused", async (cluster) => {
  const problems = async () => (await cluster.node("a").view()).members.map(({ problem }) => problem ?? "").join("");
  const dryRun = (to: string) => pgReplica(cluster, "a", "switchover", "--dry-run", "--candidate", to);
  for (const [file, line, problem] of [
    ["pg_hba.conf", "host replication all all reject", /replication login to b failed/],
    [conf, "pg_replica.pre_promote = '/missing/fence --now'", /cannot be promoted: program "\/missing\/fence"/],
  ] as const) {
    await withLines("b", file, line, async () => {
      await reload("b");
      await waitForMatch(problems, problem);
      assert.match((await dryRun("b")).err, problem);
      assert.equal((await dryRun("c")).code, 0);
    });
    await reload("b");
  }
  await waitForMatch(problems, /^$/);
});

scenario("a restarted old primary is not a replica until it has been rewound", async (cluster) => {
  const [a, b, c] = [cluster.node("a"), cluster.node("b"), cluster.node("c")];
  assert.equal((await pgReplica(cluster, "a", "config", "set", "pg_replica.synchronous=async", "--yes")).code, 0);
  const notes = async () => (await pgReplica(cluster, "a", "doctor")).out;
  await waitForMatch(notes, /^Commits have only one copy: the cluster is in asynchronous mode\.$/m);
  // Without replication connections the next commit exists only on a.
  await withLines("a", "pg_hba.conf", "host replication all all reject", async () => {
    await reload("a");
    await waitForMatch(() => check("b"), /replication login to a failed/);
    assert.match((await pgReplica(cluster, "a", "restart", "b", "--yes")).err, /node "b" would fail to replicate/);
    await waitForMatch(
      async () => String((await ask(cluster, "a", "SELECT pg_terminate_backend(pid) FROM pg_stat_replication")).length),
      /^0$/,
    );
    await ask(cluster, "a", "CREATE TABLE lost ()");
    await a.killHost();
  });
  const primary = await cluster.waitForPrimary([b.name, c.name]);
  const { code, failover_ready, findings } = await doctor(cluster, primary.name);
  assert.deepEqual([code, failover_ready], [2, false]);
  assert(findings.some(({ node, level }) => node === "a" && level === "error"));
  assert.equal(findings.find(({ check }) => check === "failover")?.part_of?.node, "a");
  const report = async () => (await pgReplica(cluster, primary.name, "doctor")).out;
  assert.match(await report(), /^pg_replica takes no backups of this cluster.*pg_replica backup setup --repo/m);
  await waitForMatch(
    report,
    /^\w accepts writes, but a second failure would stop them: a is down\.\nFailover would not work now(?:(?!ERROR)[\s\S])*ERROR node a \(node\)(?![\s\S]*ERROR)/,
  );

  const status = (path: string) => http("a", path).then((response) => String(response.status), String);
  await withLines(primary.name, "pg_hba.conf", "host all all all reject", async () => {
    await reload(primary.name);
    a.startHost();
    await waitForMatch(() => status("/health"), /^200$/);
    await ask(cluster, "a", "TABLE lost");
    for (const path of ["/replica", "/read-only", "/async", "/readiness"])
      assert.equal(await status(path), "503", path);
  });
  await pgReplica(cluster, primary.name, "reload", primary.name);
  await waitForMatch(() => status("/replica"), /^200$/);
  await assert.rejects(ask(cluster, "a", "TABLE lost"), /does not exist/);
});
