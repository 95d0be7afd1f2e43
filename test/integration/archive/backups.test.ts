// Point-in-time recovery with pgBackRest, re-cloning from each kind of source, and declared slots throughout.
// @postgres installed
// @long

import assert from "node:assert/strict";
import { readdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { runTool } from "../../harness/installation.js";
import { useCluster, watchLog } from "../../harness/scenario.js";
import { findPlace, Server } from "../../harness/server.js";
import { waitFor } from "../../harness/wait.js";
import { ask, names } from "../../support/checks.js";
import { pgReplica, psql, succeed } from "../../support/commands.js";
import { configure } from "../../support/settings.js";
import {
  consume,
  deadlineMs,
  insert,
  numbers,
  roles,
  switchOver,
  waitForCopies,
  waitUntilTrue,
} from "../../support/slots.js";

// With wal_keep_size = 0, only slots retain WAL.
const { scenario } = useCluster({
  failoverTimeoutMs: 6000,
  replicationUser: "replicator",
  settings: { wal_level: "logical", archive_mode: "on", wal_keep_size: "0" },
});

const pgbackrest = ({ directory }: DemoCluster) => `pgbackrest --config=${directory}/pgbackrest.conf --stanza=main`;

function shell({ directory, passfile }: DemoCluster, command: string): Promise<string> {
  return runTool("/bin/sh", ["-ec", command], { HOME: directory, PGPASSFILE: passfile });
}

/** Puts the row into a segment of its own, and lets every node remove the WAL that it does not retain. */
async function writeSegment(
  cluster: DemoCluster,
  primary: string,
  running: readonly string[],
  n: number,
): Promise<void> {
  await insert(cluster, primary, n);
  await ask(cluster, primary, "SELECT pg_switch_wal()");
  await ask(cluster, primary, "CHECKPOINT");
  const [end] = await ask(cluster, primary, "SELECT pg_current_wal_flush_lsn() AS lsn");
  for (const name of running.filter((name) => name !== primary)) {
    await waitUntilTrue(cluster, name, `pg_last_wal_replay_lsn() >= '${end?.lsn}'`);
    await ask(cluster, name, "CHECKPOINT");
  }
}

async function takeBackup(cluster: DemoCluster, primary: string): Promise<void> {
  const { directory, socketDirectory } = cluster;
  const paths = ["repo1", "lock", "spool"].map((name) => `${name}-path=${directory}/${name}`);
  const options = [
    "[global]",
    ...paths,
    "log-level-file=off",
    "compress-type=lz4",
    "start-fast=y",
    "repo1-retention-full=1",
  ];
  writeFileSync(join(directory, "pgbackrest.conf"), `${options.join("\n")}\n`);
  const { pgdata, port } = cluster.node(primary);
  const onPrimary = `${pgbackrest(cluster)} --pg1-path=${pgdata} --pg1-port=${port} --pg1-user=postgres --pg1-socket-path=${socketDirectory}`;
  await shell(cluster, `${onPrimary} stanza-create`);
  await configure(cluster, names(cluster), {
    archive_command: `test ! -e ../away && ${pgbackrest(cluster)} --pg1-path="$PWD" archive-push %p`,
  });
  await writeSegment(cluster, primary, [], 1);
  await shell(cluster, `${onPrimary} --type=full --exclude=pg_replica/ backup`);
}

scenario(
  "pgBackRest restores to a point after two failovers during which the archive was unavailable",
  async (cluster) => {
    let { primary } = await roles(cluster);
    await ask(cluster, primary, "CREATE TABLE changes (n int)");
    await takeBackup(cluster, primary);
    const away = join(cluster.directory, "away");
    writeFileSync(away, "");
    for (const n of [2, 4]) {
      await writeSegment(cluster, primary, names(cluster), n);
      await writeSegment(cluster, primary, names(cluster), n + 1);
      const old = cluster.node(primary);
      await old.killHost();
      primary = (await cluster.waitForPrimary(names(cluster).filter((name) => name !== old.name))).name;
      old.startHost();
      await cluster.waitForHealthy(deadlineMs);
      const isComplete = async () => !/lacks WAL/.test((await pgReplica(cluster, primary, "doctor")).out);
      await waitFor("every node to have the unarchived WAL", isComplete, deadlineMs);
    }
    await insert(cluster, primary, 6);
    const [target] = await ask(cluster, primary, "SELECT clock_timestamp()::text AS time, pg_current_wal_lsn() AS lsn");
    rmSync(away);
    await writeSegment(cluster, primary, names(cluster), 7);
    await waitUntilTrue(
      cluster,
      primary,
      `(SELECT restart_lsn FROM pg_replication_slots WHERE slot_name = 'pg_replica_wal') > '${target?.lsn}'`,
    );

    const restored = new Server(await findPlace({ name: "restored", directory: cluster.directory }));
    const { pgdata, port } = restored;
    await shell(
      cluster,
      `${pgbackrest(cluster)} --pg1-path=${pgdata} --type=time --target='${target?.time}' --target-action=promote --archive-mode=off restore`,
    );
    rmSync(join(pgdata, "standby.signal"), { force: true });
    try {
      await restored.start([`-p ${port}`], { PG_REPLICA_DISABLE: "1" });
      const value = async (sql: string) => (await psql(cluster, `host=127.0.0.1 port=${port} user=postgres`, sql)).out;
      await waitFor("the end of recovery", async () => (await value("SELECT pg_is_in_recovery()")) === "f", deadlineMs);
      assert.deepEqual((await value("TABLE changes ORDER BY n")).split("\n"), numbers(1, 6));
    } finally {
      await restored.destroy();
    }
  },
);

scenario("declared slots appear on every node", async (cluster) => {
  const { primary } = await roles(cluster);
  const cdc = ["type=logical", "database=postgres", "plugin=test_decoding"].map((field) => `slots.cdc.${field}`);
  // The first attempt fails, which must not count as a loss of the slot.
  const log = await watchLog(cluster, primary);
  await succeed(cluster, primary, "config", "set", ...cdc.slice(0, 2), "slots.cdc.plugin=missing", "--yes");
  await waitFor("the attempt to fail", async () => /"cdc" could not be created/.test(await log()), deadlineMs);
  await succeed(cluster, primary, "config", "set", "slots.barman.type=physical", ...cdc, "--yes");
  await waitForCopies(cluster, ["barman", "cdc"]);
  for (const n of [8, 9]) await writeSegment(cluster, primary, names(cluster), n);
});

scenario("reinit rejects a source that cannot be used", async (cluster) => {
  const { primary, next } = await roles(cluster);
  for (const [source, message] of [
    ["nowhere", /does not exist/],
    [next, /from itself/],
    ["command", /clone_command is not set/],
  ] as const) {
    assert.match((await pgReplica(cluster, primary, "reinit", next, "--source", source, "--yes")).err, message);
  }
});

scenario("reinit restores a backup from two timelines ago", async (cluster) => {
  const { primary, other } = await roles(cluster);
  await configure(cluster, [other], {
    "pg_replica.clone_command": `${pgbackrest(cluster)} --pg1-path="$PG_REPLICA_TARGET" --type=standby restore`,
  });
  const log = await watchLog(cluster, other);
  await succeed(cluster, primary, "reinit", other, "--source", "command", "--yes", "--wait", "--timeout", "180");
  assert.match(await log(), /rebuilt from the clone command/);
  assert.doesNotMatch(await log(), /copying everything/);
  await waitUntilTrue(cluster, other, "(SELECT count(*) FROM changes) = 9");
});

scenario(
  "reinit falls back from a failing clone_command to a standby, and copies the slots with their WAL",
  async (cluster) => {
    const { primary, next, other } = await roles(cluster);
    await configure(cluster, [next], { "pg_replica.clone_command": "exit 1", "pg_replica.clone_from": "standby" });
    await writeSegment(cluster, primary, names(cluster), 10);
    const log = await watchLog(cluster, next);
    await succeed(cluster, primary, "reinit", next, "--yes", "--wait", "--timeout", "180");
    assert.match(await log(), new RegExp(`could not clone from the clone command.*rebuilt from ${other}:`, "s"));
    await waitForCopies(cluster, ["barman", "cdc"]);
    await switchOver(cluster, next);
    assert.deepEqual(await consume(cluster, next, "cdc"), numbers(8, 10));
    const [barman] = await ask(
      cluster,
      next,
      "SELECT pg_walfile_name(restart_lsn) AS name FROM pg_replication_slots WHERE slot_name = 'barman'",
    );
    assert(
      readdirSync(join(cluster.node(next).pgdata, "pg_wal")).some((name) => name.slice(8) === barman?.name.slice(8)),
    );
  },
);
