// A node returns after a crash, with a sound disk or with one that has lost WAL.
// @postgres installed
// @long

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { appendFileSync, chmodSync, constants, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { open } from "node:fs/promises";
import { join } from "node:path";
import type pg from "pg";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import type { DemoCluster, DemoNode } from "../../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import { type Lsn, parseLsn } from "../../../src/control/values/lsn.js";
import { readControlFile } from "../../../src/postgres/formats/control-file.js";
import { isSegmentName, segmentName } from "../../../src/postgres/formats/wal-chain.js";
import { filesAhead } from "../../../src/postgres/wal/pages-ahead.js";
import { damageWal } from "../../chaos/wal-loss/damage.js";
import { own } from "../../harness/installation.js";
import { asynchronous, useCluster, watchLog } from "../../harness/scenario.js";
import { waitFor, waitForText } from "../../harness/wait.js";
import { ask, expectStreaming, names, standbysBehind, standing } from "../../support/checks.js";
import { pgReplica, succeed } from "../../support/commands.js";
import { blockHandover, crashWhenReplicated, nextPrimary, stopStreaming } from "../../support/crash.js";
import { backendPid, freeze, freezeReceivers } from "../../support/freeze.js";
import { waitForQuorumSet } from "../../support/quorum.js";
import { configure, tag } from "../../support/settings.js";

const { scenario } = useCluster({
  // A primary has to run a few statements while its agent is paused.
  failoverTimeoutMs: 4000,
  settings: {
    "pg_replica.synchronous": "quorum",
    allow_in_place_tablespaces: "on",
    autovacuum: "off",
    shared_buffers: "64MB",
    wal_buffers: "8MB",
  },
});

const deadlineMs = 120_000;
const rowCount = 1000;
const reclone = /re-cloning|^rebuilt from/m;

const createTable = (table: string, rows = rowCount) =>
  `CREATE TABLE ${table} AS SELECT generate_series(1, ${rows}) AS id`;

const textOf =
  (cluster: DemoCluster, node: string, ...args: string[]) =>
  async () =>
    (await pgReplica(cluster, node, ...args)).out;

async function scene(cluster: DemoCluster) {
  await waitForQuorumSet(cluster, 1, 2);
  const before = await standing(cluster);
  const [first, second] = cluster.nodes.filter(({ name }) => name !== before.primary) as [DemoNode, DemoNode];
  return { before, primary: cluster.node(before.primary), first, second };
}

function inSession<T>(node: DemoNode, database: string, use: (client: pg.Client) => Promise<T>): Promise<T> {
  return withClient({ ...serverConfig(node.cluster, node), database }, use);
}

async function readValue(node: DemoNode, expression: string, database = "postgres"): Promise<string> {
  const [row] = await ask<{ value: string }>(node.cluster, node.name, `SELECT (${expression})::text AS value`, {
    database,
  });
  return row?.value ?? assert.fail(`${expression} is null`);
}

function waitForReplay(cluster: DemoCluster): Promise<true> {
  return waitFor("the standbys to replay all WAL", async () => (await standbysBehind(cluster)) || true);
}

/** Returns the end of the WAL. Recovery will not touch a page again unless later WAL changes it. */
async function checkpoint(primary: DemoNode): Promise<Lsn> {
  await ask(primary.cluster, primary.name, "CHECKPOINT");
  await waitForReplay(primary.cluster);
  return readValue(primary, "pg_current_wal_flush_lsn()");
}

function loseWalAfter({ pgdata }: DemoNode, timeline: number, lsn: Lsn): void {
  const size = BigInt(readControlFile(pgdata).walSegmentBytes);
  const from = { segment: segmentName(timeline, parseLsn(lsn) / size, size), bytes: Number(parseLsn(lsn) % size) };
  damageWal(join(pgdata, "pg_wal"), "zeroed", from, from);
}

/** A page that has outlived its WAL shows wrong rows only once its transaction's ID has been committed again. */
async function expectRows(cluster: DemoCluster, table: string, database = "postgres"): Promise<void> {
  await cluster.waitForHealthy(deadlineMs);
  await expectStreaming(cluster);
  const reuse = `DO $$ BEGIN
    FOR i IN 1..100 LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP;
    PERFORM pg_logical_emit_message(true, 'flush', '');
  END $$`;
  await ask(cluster, (await standing(cluster)).primary, reuse);
  await waitForReplay(cluster);
  // A read on the primary can log the page, which would repair the standbys.
  const { primary } = await standing(cluster);
  for (const name of [...names(cluster).filter((other) => other !== primary), primary])
    assert.equal(await readValue(cluster.node(name), `SELECT count(*) FROM ${table}`, database), `${rowCount}`, name);
}

/** Makes the next startup process block before it replays anything, by giving it a pipe to read. Returns the release. */
function holdRecovery({ pgdata, name }: DemoNode): () => Promise<void> {
  const path = join(pgdata, "pg_logical", "replorigin_checkpoint");
  const content = readFileSync(path);
  rmSync(path);
  execFileSync("mkfifo", [path]);
  own(path);
  return async () => {
    const flags = constants.O_WRONLY | constants.O_NONBLOCK;
    await using pipe = await waitFor(`${name} to read the pipe`, () => open(path, flags));
    rmSync(path);
    writeFileSync(path, content);
    own(path);
    await pipe.write(content);
  };
}

/** Crashes the primary with an uncommitted DELETE in its files. No other node gets that WAL, or hears of its position. */
async function crashAheadOfWal(cluster: DemoCluster, table: string, database: string, otherSpace: string) {
  const { before, primary } = await scene(cluster);
  const file = await readValue(primary, `pg_relation_filepath('${table}')`, database);
  await checkpoint(primary);
  await stopStreaming(cluster);
  const endLsn = await inSession(primary, database, async (client) => {
    primary.pauseAgent();
    const { rows } = await client.query("SELECT pg_current_wal_flush_lsn() AS lsn");
    // A move writes the table's pages before it copies them.
    await client.query(`BEGIN; DELETE FROM ${table}; SAVEPOINT move;
      ALTER TABLE ${table} SET TABLESPACE ${otherSpace}; ROLLBACK TO move`);
    await primary.killHost();
    return rows[0].lsn;
  });
  loseWalAfter(primary, before.timeline, endLsn);
  return { primary, file };
}

scenario("a primary whose pages are ahead of its WAL is re-cloned, and so is its successor", async (cluster) => {
  const { primary: first } = await scene(cluster);
  for (const sql of ["CREATE TABLESPACE space LOCATION ''", "CREATE DATABASE other", createTable("kept")])
    await ask(cluster, first.name, sql);
  await ask(cluster, first.name, `SET default_tablespace = space; ${createTable("kept")}`, { database: "other" });
  for (const [database, otherSpace] of [
    ["postgres", "space"],
    ["other", "pg_default"],
  ] as const) {
    const { primary, file } = await crashAheadOfWal(cluster, "kept", database, otherSpace);
    const log = await watchLog(cluster, primary.name);
    primary.startHost();
    await waitForText(log, new RegExp(`file "${file}" has a newer page[^]*^rebuilt from`, "m"));
    await expectRows(cluster, "kept", database);
  }
  // Before PostgreSQL 17, pg_rewind cannot handle a tablespace inside the data directory.
  const { primary } = await standing(cluster);
  await ask(cluster, primary, "DROP TABLE kept", { database: "other" });
  for (const sql of ["CHECKPOINT", "DROP TABLESPACE space"]) await ask(cluster, primary, sql);
});

/** Crashes the primary when two index builds have written their pages, and their WAL is still in memory. */
async function crashInIndexBuilds(primary: DemoNode): Promise<void> {
  const { cluster, name } = primary;
  await ask(cluster, name, createTable("plain", 50_000));
  await ask(cluster, name, createTable("concurrent", 50_000), { database: "other" });
  await checkpoint(primary);
  const isWaitingFor = (event: string) =>
    waitFor(`the build to wait for a ${event}`, async () => {
      const sql = `SELECT FROM pg_stat_activity WHERE query LIKE 'CREATE INDEX%' AND wait_event = '${event}'`;
      return (await ask(cluster, name, sql)).length > 0;
    });
  const writers = [await backendPid(cluster, name, "walwriter"), await backendPid(cluster, name, "background writer")];
  const endLsn = await inSession(primary, "other", (writer) =>
    inSession(primary, "other", (blocker) =>
      inSession(primary, "postgres", async (builder) => {
        await writer.query("BEGIN; LOCK concurrent IN ROW EXCLUSIVE MODE");
        const build = ask(cluster, name, "CREATE INDEX CONCURRENTLY half ON concurrent (id)", { database: "other" });
        const interrupted = assert.rejects(build, /terminated|ECONNRESET/);
        await isWaitingFor("virtualxid");
        // The build will stop where it marks the index as ready.
        await blocker.query("BEGIN; SELECT FROM pg_index WHERE indexrelid = 'half'::regclass FOR UPDATE");
        for (const pid of writers) freeze(pid);
        await writer.query("COMMIT");
        await isWaitingFor("transactionid");
        await builder.query("BEGIN; CREATE INDEX ON plain (id)");
        const lsn = await readValue(primary, "pg_current_wal_lsn()");
        await primary.killHost();
        await interrupted;
        return lsn;
      }),
    ),
  );
  const search = filesAhead(primary.pgdata, readControlFile(primary.pgdata), { endLsn, trustsFileTimes: false });
  assert.equal((await Array.fromAsync(search)).length, 2, "both indexes are ahead of the WAL");
}

scenario("index builds that a crash has interrupted cause no re-clone", async (cluster) => {
  const { primary } = await scene(cluster);
  await crashInIndexBuilds(primary);
  const log = await watchLog(cluster, primary.name);
  primary.startHost();
  await waitForText(log, /data files, to check that none is newer/);
  await expectRows(cluster, "kept");
  assert.doesNotMatch(await log(), reclone);
});

scenario("a crashed primary that cannot read a data file waits, and doctor names the file", async (cluster) => {
  const { before, primary, first, second } = await scene(cluster);
  await ask(cluster, primary.name, createTable("unreadable"));
  const file = await readValue(primary, "pg_relation_filepath('unreadable')");
  await checkpoint(primary);
  await primary.killHost();
  chmodSync(join(primary.pgdata, file), 0);
  const next = await nextPrimary(cluster, before, [first.name, second.name]);
  const log = await watchLog(cluster, primary.name);
  primary.startHost();
  await waitForText(log, /could not check the data files/);
  const advice = `could not read file "${file}"[^]*pg_replica reinit ${primary.name}`;
  await waitForText(textOf(cluster, next.primary, "doctor"), new RegExp(advice));
  chmodSync(join(primary.pgdata, file), 0o600);
  await expectRows(cluster, "unreadable");
  assert.doesNotMatch(await log(), reclone);
});

const zeroFirstPage = (path: string) => writeFileSync(path, Buffer.alloc(8192), { flag: "r+" });

for (const [role, lost, damage] of [
  ["primary", "the WAL of its checkpoint", (path: string) => rmSync(path)],
  ["first", "the WAL of its checkpoint", (path: string) => rmSync(path)],
  ["primary", "the first page of its checkpoint's segment", zeroFirstPage],
] as const) {
  const who = role === "primary" ? role : "standby";
  scenario(`a ${who} that has lost ${lost} is re-cloned`, async (cluster) => {
    const node = (await scene(cluster))[role];
    await node.killHost();
    const wal = join(node.pgdata, "pg_wal");
    for (const name of readdirSync(wal).filter(isSegmentName)) damage(join(wal, name));
    const log = await watchLog(cluster, node.name);
    node.startHost();
    await waitForText(log, /has lost the WAL of its last checkpoint.*^rebuilt from/ms);
    await expectRows(cluster, "kept");
  });
}

/** Commits a table, and stops a standby whose disk keeps the pages but not the WAL. */
async function loseReplayedWal(primary: DemoNode, standby: DemoNode, table: string, endLsn: Lsn): Promise<void> {
  const { cluster } = primary;
  const { timeline } = await standing(cluster);
  await ask(cluster, primary.name, createTable(table));
  await waitFor(`${standby.name} to have the table`, () => ask(cluster, standby.name, `TABLE ${table}`));
  await standby.stopHost();
  assert(parseLsn(readControlFile(standby.pgdata).minRecoveryPoint) > parseLsn(endLsn));
  loseWalAfter(standby, timeline, endLsn);
}

scenario("a standby whose WAL ends before its minimum recovery point receives it again", async (cluster) => {
  const { before, primary, first } = await scene(cluster);
  await loseReplayedWal(primary, first, "resent", await checkpoint(primary));
  const log = await watchLog(cluster, first.name);
  first.startHost();
  await expectRows(cluster, "resent");
  assert.doesNotMatch(await log(), reclone);
  assert.deepEqual(await standing(cluster), before);
});

scenario("an election waits if only such a standby has confirmed a commit", async (cluster) => {
  const { primary, first, second } = await scene(cluster);
  const endLsn = await checkpoint(primary);
  const receiver = await freezeReceivers(cluster, [second.name]);
  await loseReplayedWal(primary, first, "confirmed", endLsn);
  await primary.killHost();
  receiver.end();
  first.startHost();
  // The reason depends on whether the other standby has heard the lost position in gossip.
  const reason = /its WAL is damaged from \S+ to \S+|its disk has lost WAL or was restored/;
  await waitForText(textOf(cluster, second.name, "doctor"), reason);
  await expectNoPrimary(second);
  await waitForText(textOf(cluster, second.name, "doctor"), /this node's disk has lost the WAL from/);
  primary.startHost();
  await expectRows(cluster, "confirmed");
});

/** Lasts longer than the three leases after which an election gives up a silent node. */
async function expectNoPrimary(observer: DemoNode): Promise<void> {
  const untilMs = performance.now() + 15_000;
  const phaseAtEnd = async () => {
    const { phase } = await observer.view();
    return (phase !== "recruit" || performance.now() > untilMs) && { phase };
  };
  assert.deepEqual(await waitFor("the election to go on", phaseAtEnd, deadlineMs, 500), { phase: "recruit" });
}

scenario(
  "after a power failure, an election waits for the recovering primary until an operator ends it",
  async (cluster) => {
    const { before, primary, first, second } = await scene(cluster);
    await checkpoint(primary);
    await Promise.all(cluster.nodes.map((node) => node.killHost()));
    const release = holdRecovery(primary);
    for (const node of cluster.nodes) node.startHost();
    await waitFor("an election", async () => (await first.view()).phase === "recruit");
    await expectNoPrimary(first);
    const advice = /the database system is starting up.*still recovering, wait for it.*failover --allow-data-loss/s;
    await waitForText(textOf(cluster, first.name, "doctor"), advice);
    await succeed(cluster, first.name, "failover", "--allow-data-loss", "--yes");
    await nextPrimary(cluster, before, [first.name, second.name]);
    await release();
    await expectRows(cluster, "kept");
  },
);

scenario("after a power failure, the standbys take over from a primary whose server cannot start", async (cluster) => {
  const { before, primary, first, second } = await scene(cluster);
  await checkpoint(primary);
  await Promise.all([first, second].map((node) => node.killHost()));
  // The standbys must fetch this WAL, because they cannot tell whether one of them has confirmed it.
  await ask(cluster, primary.name, "CHECKPOINT");
  await primary.killHost();
  const file = join(primary.pgdata, "pg_hba.conf");
  const rules = readFileSync(file);
  appendFileSync(file, "no such rule\n");
  const log = await watchLog(cluster, primary.name);
  for (const node of cluster.nodes) node.startHost();
  await nextPrimary(cluster, before, [first.name, second.name]);
  assert.match(await log(), /could not load .*pg_hba\.conf/);
  writeFileSync(file, rules);
  await expectRows(cluster, "kept");
});

/**
 * Crashes the primary so that its checkpointer writes pages during crash recovery. That takes a checkpoint which pg_control
 * does not know yet, and enough WAL after it for a restartpoint.
 */
async function crashBeforeRestartpoint(primary: DemoNode): Promise<void> {
  const { cluster, name, pgdata } = primary;
  await checkpoint(primary);
  const control = join(pgdata, "global", "pg_control");
  const earlier = readFileSync(control);
  const switchWal = "SELECT pg_logical_emit_message(true, 'filler', ''), pg_switch_wal()";
  for (const sql of [createTable("dirty"), "CHECKPOINT", switchWal, switchWal, createTable("replayed", 300_000)])
    await ask(cluster, name, sql);
  writeFileSync(control, earlier, { flag: "r+" });
  appendFileSync(join(pgdata, "postgresql.conf"), "max_wal_size = 32MB\n");
  await crashWhenReplicated(cluster, name);
}

scenario("a crashed primary that has followed without a rewind is later rewound correctly", async (cluster) => {
  const { before, primary: crashed } = await scene(cluster);
  await configure(cluster, names(cluster), { ...asynchronous, wal_keep_size: "128MB" });
  await tag(cluster, crashed.name, "nofailover", { nofailover: true });
  // Without the vacuum, a later read would log the pages, and replay would then repair them.
  for (const sql of [createTable("rewound"), "VACUUM FREEZE rewound"]) await ask(cluster, crashed.name, sql);
  const log = await watchLog(cluster, crashed.name);
  await crashBeforeRestartpoint(crashed);
  const second = await nextPrimary(cluster, before);
  await expectRows(cluster, "rewound");
  assert.doesNotMatch(await log(), /rewinding|re-cloning/);

  const [lagging = ""] = names(cluster).filter((name) => name !== crashed.name && name !== second.primary);
  // A standby writes its pages at shutdown only if it has replayed a new checkpoint.
  await checkpoint(cluster.node(second.primary));
  const receiver = await freezeReceivers(cluster, [lagging]);
  // A dropped table moves the minimum recovery point past the fork. pg_rewind undoes only the changes before that point.
  for (const sql of ["DROP TABLE dirty", "DELETE FROM rewound"]) await ask(cluster, second.primary, sql);
  await waitFor("the rows to go", async () => (await readValue(crashed, "SELECT count(*) FROM rewound")) === "0");
  const unblock = await blockHandover(cluster);
  await cluster.node(second.primary).killHost();
  receiver.end();
  await nextPrimary(cluster, second, [lagging]);
  await unblock();
  cluster.node(second.primary).startHost();
  await expectRows(cluster, "rewound");
  assert.match(await log(), /rewinding/);

  // A rewound node has a standby's minimum recovery point, and needs no check.
  await crashed.killHost();
  crashed.startHost();
  await expectRows(cluster, "rewound");
  assert.doesNotMatch(await log(), reclone);
});
