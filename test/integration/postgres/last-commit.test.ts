import assert from "node:assert/strict";
import { after, before, it } from "node:test";
import { compareLsn, formatLsn, parseLsn } from "../../../src/control/lsn.js";
import { readControlFile } from "../../../src/postgres/server/control-file.js";
import { lastCommitEnd } from "../../../src/postgres/wal/last-commit.js";
import { TestCluster, type TestServer } from "./servers.js";

const cluster = new TestCluster();
let server: TestServer;
before(async () => {
  server = await cluster.primary(["autovacuum=off", "max_prepared_transactions=1", "wal_keep_size=0"]);
  await server.sql("CREATE TABLE t (pad text)");
});
after(() => cluster.close());

const flushed = () => server.value("SELECT pg_current_wal_flush_lsn()");

function scan(from: string): Promise<string> {
  const control = readControlFile(server.pgdata);
  return lastCommitEnd(server.pgdata, control, control.timeline, from);
}

/** Runs `work` and then `end` in a transaction, and expects the scan to find the record that `end` wrote. */
async function expectFound(from: string, work: string, end = "COMMIT"): Promise<string> {
  const client = await server.client();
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

it("finds the end of a commit, from any position before it", async () => {
  const from = await flushed();
  const end = await expectFound(from, "INSERT INTO t SELECT 'x' FROM generate_series(1, 1000)");
  for (let at = parseLsn(from); at < parseLsn(end); at += 1021n) assert.equal(await scan(formatLsn(at)), end);
  assert.equal(await scan(end), end);
});

it("finds a commit whose header or body crosses a page boundary", async () => {
  for (let room = 8; room <= 48; room += 8) {
    const from = await flushed();
    const left = "(8192 - (pg_current_wal_insert_lsn() - '0/0') % 8192)::int";
    // A message of 300 bytes or more has 56 bytes of headers with this prefix.
    const fill = (bytes: string) => `SELECT pg_logical_emit_message(true, 'p', repeat('x', ${bytes}))`;
    const work = `${fill(`${left} + 300`)}; ${fill(`${left} - 56 - ${room}`)}`;
    const end = await expectFound(from, work);
    assert.equal(await scan(formatLsn(parseLsn(end) - 1n)), end);
  }
});

it("finds a commit after a segment switch, and a prepared transaction", async () => {
  const from = await flushed();
  await server.sql("SELECT pg_switch_wal()");
  await expectFound(from, "INSERT INTO t VALUES ('y')");
  const prepared = await expectFound(from, "INSERT INTO t VALUES ('z')", "PREPARE TRANSACTION 'p'");
  await server.sql("COMMIT PREPARED 'p'");
  assert(compareLsn(await scan(from), prepared) > 0);
});

it("ignores uncommitted and aborted work, and the old contents of a recycled segment", async () => {
  for (let round = 0; round < 3; round++) {
    await server.sql("INSERT INTO t SELECT 'x' FROM generate_series(1, 2000); SELECT pg_switch_wal()");
    await server.sql("CHECKPOINT");
  }
  const from = await flushed();
  const end = await expectFound(from, "INSERT INTO t VALUES ('kept')");
  await server.sql("BEGIN; INSERT INTO t SELECT 'x' FROM generate_series(1, 500); ROLLBACK");
  await server.sql("CHECKPOINT");
  assert.equal(await scan(from), end);
});

it("fails if the WAL to start from has been removed", async () => {
  await assert.rejects(scan("0/1000028"), /could not read the WAL at 0\/1000000/);
});
