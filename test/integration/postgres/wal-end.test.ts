// Finding the last commit and the last complete record in the WAL files.
// @postgres 13 18 19
import assert from "node:assert/strict";
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, it } from "node:test";
import { compareLsn, formatLsn, parseLsn } from "../../../src/control/values/lsn.js";
import { readControlFile } from "../../../src/postgres/formats/control-file.js";
import { timelineName } from "../../../src/postgres/formats/wal-chain.js";
import { findReceivedWal, findWalEnd } from "../../../src/postgres/wal/wal-end.js";
import { type ControlledServer, ServerGroup } from "./servers.js";

const cluster = new ServerGroup();
let server: ControlledServer;
before(async () => {
  server = await cluster.primary([
    "autovacuum=off",
    "max_prepared_transactions=1",
    "wal_keep_size=0",
    "max_wal_size=1GB",
  ]);
  await server.query("CREATE TABLE t (pad text)");
});
after(() => cluster.close());

/** Commits, and returns the end of a record that is on disk. */
async function flushed(): Promise<string> {
  await server.query("INSERT INTO t VALUES ('')");
  return server.text("SELECT pg_current_wal_flush_lsn()");
}

async function scan(from: string): Promise<string> {
  const { commitLsn, endLsn } = await findWalEnd(server.pgdata, readControlFile(server.pgdata).timeline, from);
  assert(compareLsn(commitLsn, endLsn) <= 0, `the last commit, at ${commitLsn}, is past the end, ${endLsn}`);
  return commitLsn;
}

/** Runs `work` and then `end` in a transaction, and expects the scan to find the record that `end` wrote. */
async function expectFound(from: string, work: string, end = "COMMIT"): Promise<string> {
  const client = await server.connect();
  const lsn = async (name: string) => (await client.query(`SELECT ${name}() AS lsn`)).rows[0].lsn as string;
  await client.query(`BEGIN; ${work}`);
  const low = await lsn("pg_current_wal_insert_lsn");
  await client.query(end);
  const high = await lsn("pg_current_wal_flush_lsn");
  await client.end();
  const found = await scan(from);
  assert(compareLsn(low, found) < 0 && compareLsn(found, high) <= 0, `${found} is not in (${low}, ${high}]`);
  return found;
}

/** Statements that fill the current WAL page, except for `room` bytes. */
function leaveInPage(room: number): string {
  const left = "(8192 - (pg_current_wal_insert_lsn() - '0/0') % 8192)::int";
  // A message of 300 bytes or more has 56 bytes of headers with this prefix.
  const fill = (bytes: string) => `SELECT pg_logical_emit_message(true, 'p', repeat('x', ${bytes}))`;
  return `${fill(`${left} + 300`)}; ${fill(`${left} - 56 - ${room}`)}`;
}

it("finds the end of a commit, from the end of any record before it", async () => {
  const from = await flushed();
  const emit = "pg_logical_emit_message(false, 'p', repeat('x', 101 * n))";
  const ends = await server.text(`SELECT string_agg(${emit}::text, ' ') FROM generate_series(1, 200) n`);
  const end = await expectFound(from, "INSERT INTO t SELECT 'x' FROM generate_series(1, 1000)");
  for (const at of ends.split(" ")) assert.equal(await scan(at), end);
  assert.equal(await scan(end), end);
});

it("finds a commit whose header or body crosses a page boundary", async () => {
  for (let room = 8; room <= 48; room += 8) {
    await expectFound(await flushed(), leaveInPage(room));
  }
});

it("finds a commit after a segment switch whose record crosses a page boundary", async () => {
  for (const room of [8, 16, 24]) {
    const from = await flushed();
    await server.query(`${leaveInPage(room)}; SELECT pg_switch_wal()`);
    await expectFound(from, "INSERT INTO t VALUES ('y')");
  }
});

it("follows a record that spans segments, also from a position inside it", async () => {
  const client = await server.connect();
  try {
    const from = await flushed();
    // More than wal_buffers, so that its beginning is written at once.
    await client.query("BEGIN; SELECT pg_logical_emit_message(true, 'p', repeat('x', 17 * 1024 * 1024))");
    assert.equal(await scan(from), from);
    const end = await expectFound(from, "INSERT INTO t VALUES ('y')");
    const nextPage = formatLsn((parseLsn(from) / 8192n + 2n) * 8192n);
    assert.equal(await scan(nextPage), end);
  } finally {
    await client.end();
  }
});

it("finds the end before an incomplete record that begins in the oldest segment", async () => {
  const client = await server.connect();
  try {
    await server.query("SELECT pg_switch_wal()");
    await server.query("CHECKPOINT");
    const from = await flushed();
    await client.query("BEGIN; SELECT pg_logical_emit_message(true, 'p', repeat('x', 33 * 1024 * 1024))");
    assert.equal(await scan(from), from);
  } finally {
    await client.end();
  }
});

it("finds a commit after a segment switch, and a prepared transaction", async () => {
  const from = await flushed();
  await server.query("SELECT pg_switch_wal()");
  await expectFound(from, "INSERT INTO t VALUES ('y')");
  const prepared = await expectFound(from, "INSERT INTO t VALUES ('z')", "PREPARE TRANSACTION 'p'");
  await server.query("COMMIT PREPARED 'p'");
  assert(compareLsn(await scan(from), prepared) > 0);
});

it("ignores uncommitted and aborted work, and the old contents of a recycled segment", async () => {
  for (let round = 0; round < 3; round++) {
    await server.query("INSERT INTO t SELECT 'x' FROM generate_series(1, 2000); SELECT pg_switch_wal()");
    await server.query("CHECKPOINT");
  }
  const from = await flushed();
  const end = await expectFound(from, "INSERT INTO t VALUES ('kept')");
  await server.query("BEGIN; INSERT INTO t SELECT 'x' FROM generate_series(1, 500); ROLLBACK");
  await server.query("CHECKPOINT");
  assert.equal(await scan(from), end);
});

it("finds a commit that is several segments before the end, which is after a segment switch", async () => {
  const from = await flushed();
  const end = await expectFound(from, "INSERT INTO t VALUES ('kept')");
  for (let round = 0; round < 2; round++) {
    await server.query("BEGIN; INSERT INTO t VALUES ('x'); SELECT pg_switch_wal(); ROLLBACK");
  }
  await server.query("SELECT pg_switch_wal()");
  assert.equal(await scan(from), end);
  assert.equal(await scan(end), end);
});

it("gives a position after the last commit if the WAL to start from has been removed", async () => {
  const end = await expectFound(await flushed(), "INSERT INTO t VALUES ('kept')");
  await server.query("SELECT pg_switch_wal()");
  await server.query("CHECKPOINT");
  assert(compareLsn(await scan("0/1000028"), end) >= 0);
});

it("fails on a timeline that has no files", async () => {
  await assert.rejects(findWalEnd(server.pgdata, 9, "0/1000028"), /could not read the WAL at /);
});

it("the received WAL ends with the last record, and counts as damaged if more was confirmed than can be read", async () => {
  const from = await flushed();
  const end = await flushed();
  const { timeline } = readControlFile(server.pgdata);
  const sound = await findReceivedWal(server.pgdata, timeline, from, end);
  assert(sound);
  assert(compareLsn(sound.endLsn, end) >= 0, `${sound.endLsn} is before ${end}`);
  assert.equal(sound.damagedUpTo, null);
  const confirmed = formatLsn(parseLsn(end) + 100_000n);
  assert.equal((await findReceivedWal(server.pgdata, timeline, from, confirmed))?.damagedUpTo, confirmed);
  await assert.rejects(findReceivedWal(server.pgdata, timeline - 1, from, end), /has WAL of a timeline after/);
  // A standby learns of a timeline from its history file, long before it has replayed enough to receive any of it.
  const history = join(server.pgdata, "pg_wal", `${timelineName(timeline + 1)}.history`);
  writeFileSync(history, "");
  assert.equal(await findReceivedWal(server.pgdata, timeline + 1, from, end), null);
  assert.equal((await findReceivedWal(server.pgdata, timeline, from, end))?.damagedUpTo, null);
  rmSync(history);
});
