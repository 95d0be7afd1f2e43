// init and join validate their options before they write anything, and a dry run validates the same things.
import assert from "node:assert/strict";
import { appendFileSync, existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { readSetting } from "../../../src/postgres/config/settings.js";
import { own } from "../../harness/installation.js";
import { run } from "../prepare/run-sync.js";
import { BadNode, startCluster } from "./node.js";

let cluster: DemoCluster;
before(async () => {
  cluster = await startCluster({ shared_preload_libraries: "pg_stat_statements", wal_level: "logical" });
});
after(() => cluster?.destroy());

const from = () => ["--from", `127.0.0.1:${cluster.node("a").raftPort}`];

test("init, join and their dry runs reject settings that the server would refuse or ignore", async () => {
  const node = await BadNode.create(cluster, "rejected");
  const init = ["init", "--auth", "trust"];
  const commands = [init, [...init, "--dry-run"], ["join", ...from()], ["join", ...from(), "--dry-run"]];
  const cases: Array<[string, RegExp]> = [
    ["shared_bufers=1GB", /^error: unrecognized configuration parameter "shared_bufers"$/m],
    ["work_mem=8mb", /invalid value for parameter "work_mem".*\nhint: Valid units/],
    ["pg_replica.synchronus=quorum", /unrecognized configuration parameter "pg_replica.synchronus"/],
    ["pg_replica.synchronous=on", /hint: Available values: async, quorum/],
    ["shared_preload_libraries=absent", /library "absent" in shared_preload_libraries is not installed/],
    ["wal_level=minimal", /requires "?wal_level/],
    ["max_connections=2", /must be less than "?max_connections/],
    [`port=${node.raftPort}`, /port and pg_replica.raft_port are both/],
  ];
  for (const [index, [setting, expected]] of cases.entries()) {
    const { code, text } = await node.pgReplica(
      ...(commands[index % commands.length] ?? []),
      ...node.options(),
      "--set",
      setting,
    );
    assert.equal(code, 2, text);
    assert.match(text, expected);
    assert.equal(existsSync(node.pgdata), false);
  }
});

test("a dry run finds unwritable paths and missing passwords", async (t) => {
  const node = await BadNode.create(cluster, "dry");
  const dryRun = async (command: string, ...args: string[]) =>
    (await node.pgReplica(command, ...node.options(), "--dry-run", ...args)).text;
  const readOnly = join(cluster.directory, "read-only");
  mkdirSync(readOnly, { mode: 0o555 });
  assert.match(await dryRun("init", "-D", `${readOnly}/data`), /error: cannot write data directory/);
  const role = ["--pwfile", join(cluster.directory, "password"), "--replication-user", "r"];
  assert.match(await dryRun("init", ...role), /error: could not find a password for role "r"/);
  const passwords = readFileSync(cluster.passfile);
  t.after(() => writeFileSync(cluster.passfile, passwords));
  writeFileSync(cluster.passfile, "*:*:*:*:wrong\n");
  assert.match(await dryRun("join", ...from()), /error: could not open a replication connection/);
});

test("a clone into a directory made with mkdir starts, with the primary's libraries and wal_level", async (t) => {
  const node = await BadNode.create(cluster, "b");
  mkdirSync(node.pgdata, { mode: 0o755 });
  own(node.pgdata);
  const { code, text } = await node.join();
  assert.equal(code, 0, text);
  const read = (name: string) => readSetting({ pgdata: node.pgdata, bindir: cluster.bindir, name });
  assert.equal(await read("shared_preload_libraries"), "pg_stat_statements, pg_replica");
  assert.equal(await read("wal_level"), "logical");
  t.after(() => node.stop());
  node.start();
  await node.says(/registered with cluster/);
});

test("adoption handles a renamed configuration file with a missing optional include", async () => {
  const { pgdata } = await BadNode.create(cluster, "adopted");
  run("initdb", ["-D", pgdata, "-A", "trust", "--no-sync"]);
  const configFile = join(pgdata, "main.conf");
  renameSync(join(pgdata, "postgresql.conf"), configFile);
  appendFileSync(configFile, "include_if_exists 'absent.conf'\n");
  const { bindir } = cluster;
  await cluster.run(["init", "-D", pgdata, "--bindir", bindir, "--node-id", "x", "--config-file", configFile, "--yes"]);
  assert.equal(await readSetting({ pgdata, bindir, configFile, name: "shared_preload_libraries" }), "pg_replica");
});

test("--auth cert writes a pg_hba.conf that the server accepts", async (t) => {
  const node = await BadNode.create(cluster, "cert");
  await cluster.run(["init", ...node.options(), "--peers", "cert=127.0.0.1", "--auth", "CERT"]);
  t.after(() => node.stop());
  node.start();
  await node.says(/database system is ready/);
});
