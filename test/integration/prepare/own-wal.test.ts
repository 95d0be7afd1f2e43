// The node's own WAL in a rewind: what it must replay, and what the source retains for slots and the archive.
// @tier quick
// @postgres 13 14 installed 16 17 18 19
import assert from "node:assert/strict";
import { existsSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { walGuard } from "../../../src/control/retention/slot-rules.js";
import { parseLsn } from "../../../src/control/values/lsn.js";
import type { Session, Statements } from "../../../src/postgres/access/types.js";
import { withConnection } from "../../../src/postgres/client/connection.js";
import { withParameters } from "../../../src/postgres/client/conninfo.js";
import { readControlFile } from "../../../src/postgres/formats/control-file.js";
import { Pages, visitRecords } from "../../../src/postgres/formats/record-scan.js";
import { isSegmentName } from "../../../src/postgres/formats/wal-chain.js";
import { kindOf, preparedXid } from "../../../src/postgres/formats/wal-record.js";
import { findReplayHazard } from "../../../src/postgres/prepare/rewind-hazards.js";
import { readSourceLineage } from "../../../src/postgres/prepare/source.js";
import { maintainSlots } from "../../../src/postgres/replication/slots.js";
import { major, temporaryDirectory } from "../../harness/installation.js";
import { caughtUp, diverge, makeStandby, RejoinServer, segmentsToArchiveAgain, startsAndStreams } from "./servers.js";

const path = (server: RejoinServer, name = "") => join(server.pgdata, "pg_wal", name);

async function startPair(t: TestContext, settings = "wal_keep_size = '128MB'\nmax_wal_size = '1GB'\n") {
  const directory = temporaryDirectory();
  const a = await RejoinServer.create("a", directory, { checksums: true });
  const b = await RejoinServer.create("b", directory, { checksums: true });
  const c = await RejoinServer.create("c", directory, { checksums: true });
  t.after(async () => {
    for (const server of [a, b, c]) await server.destroy();
    rmSync(directory, { recursive: true, force: true });
  });
  await a.initialise(undefined, settings);
  await a.start();
  await a.createContent();
  await a.mark(2, 5);
  await makeStandby(b, a, settings);
  return { a, b, c };
}

async function writeSegments(server: RejoinServer, count: number) {
  const segments: string[] = [];
  while (segments.length < count) {
    await server.query("INSERT INTO mark VALUES ('older')");
    segments.push(String(await server.value("SELECT pg_walfile_name(pg_switch_wal())")));
  }
  return segments;
}

// From PostgreSQL 15 on, single-user recovery loads the library, which skips the copy.
if (major < 15) {
  test("a promoted node is not recovered in single-user mode, which would repeat a database's copy", async (t) => {
    const { a, b } = await startPair(t);
    await a.query("CREATE DATABASE tenant");
    // The first checkpoint after the promotion spreads these pages over minutes.
    await a.query("INSERT INTO spaced SELECT generate_series(1, 50000)");
    await caughtUp(a, b);
    await b.query("SELECT pg_promote()");
    await b.killPostmaster();
    await b.ask(a);
    const result = await b.prepare();
    assert.equal(result.action, "given-up", result.text);
    assert.match(result.text, /must be restarted before a rewind/);
  });
}

test("a rewind fetches a segment from before the divergence only if the node's copy differs", async (t) => {
  const { a, b } = await startPair(t);
  await a.query("CHECKPOINT");
  const segments = await writeSegments(a, 3);
  await diverge(a, b, "compared");
  // Neither recovery nor pg_rewind reads the padding after a switch.
  const damaged = readFileSync(path(a, segments[1]));
  damaged[damaged.length - 1] = 1;
  writeFileSync(path(a, segments[1]), damaged);
  const inodes = () => segments.map((name) => statSync(path(a, name)).ino);
  const before = inodes();

  await a.ask(b);
  const result = await a.prepare();
  assert.equal(result.action, "rewound", result.text);
  assert.deepEqual(
    inodes().map((inode, index) => inode === before[index]),
    [true, false, true],
  );
  for (const name of segments) assert(readFileSync(path(a, name)).equals(readFileSync(path(b, name))), name);
  assert.deepEqual(segmentsToArchiveAgain(a.pgdata), []);
  await startsAndStreams(a, b);
});

test("a rewound node keeps its own guarded segments, back to the first gap", async (t) => {
  const { a, b } = await startPair(t);
  await b.query(`SELECT pg_create_physical_replication_slot('${walGuard}', true)`);
  const segments = await writeSegments(a, 4);
  await a.query("CHECKPOINT");
  await diverge(a, b, "guarded");
  rmSync(path(a, segments[1]));

  await a.ask(b);
  const result = await a.prepare();
  assert.equal(result.action, "rewound", result.text);
  const older = readdirSync(path(a)).filter((name) => isSegmentName(name) && name <= (segments[3] ?? ""));
  assert.deepEqual(older.sort(), segments.slice(2));
  assert.deepEqual(segmentsToArchiveAgain(a.pgdata), []);
  a.follow(b);
  await a.start();
  await caughtUp(b, a);
  for (const name of older) assert(readFileSync(path(a, name)).equals(readFileSync(path(b, name))), name);
});

test("a new primary retains the last common checkpoint for a member that has removed it", async (t) => {
  const { a, b } = await startPair(t, "wal_keep_size = 0\nmax_wal_size = '1GB'\n");
  const maintain = (index: number, confirmedLsn: string | null) =>
    withConnection(b.dsn, {}, (client) => {
      const query: Statements["query"] = async (text, values = []) => (await client.query(text, [...values])).rows;
      const sql: Session = { query, run: (task) => task({ query }) };
      return maintainSlots(
        { sql, askWorker: () => assert.fail("no slot has a horizon") },
        { token: { term: 2, index }, members: [{ id: 1, confirmedLsn }] },
        () => {},
      );
    });
  await a.query("CHECKPOINT");
  const [common] = await writeSegments(a, 2);
  await a.query("INSERT INTO mark VALUES ('common')");
  await caughtUp(a, b);
  await b.query("CHECKPOINT");
  await b.stop();
  await a.query("INSERT INTO mark VALUES ('lost'); CHECKPOINT");
  await a.killPostmaster();
  assert.equal(existsSync(path(a, common)), false);
  await b.start();
  // The slot of a member that was a standby until recently is at that member's replay position.
  await maintain(1, String(await b.value("SELECT pg_last_wal_replay_lsn()::text")));
  await maintain(5, null);
  await b.promote();

  await a.ask(b);
  const result = await a.prepare();
  assert.equal(result.action, "rewound", result.text);
  assert(readFileSync(path(a, common)).equals(readFileSync(path(b, common))));
  await startsAndStreams(a, b);
});

test("a diverged node is re-cloned from a standby leader, and keeps its WAL", async (t) => {
  const { a, b, c } = await startPair(t);
  await diverge(a, b, "standby leader");
  await makeStandby(c, b, "");
  await a.ask(c, { method: "rebuild", inStandbyCluster: true });
  const result = await a.prepare();
  assert.equal(result.action, "rebuilt", result.text);
  assert.match(result.text, /keeps its WAL past/);
});

test("a role without the grants for a rewind can read the source's timeline history", async (t) => {
  const { a, b } = await startPair(t);
  await diverge(a, b, "no grants");
  await b.query(`CREATE ROLE copier LOGIN REPLICATION`);
  const dsn = withParameters(b.dsn, { user: "copier" });
  assert.deepEqual(await readSourceLineage({ dsn }), {
    timeline: 2,
    history: readFileSync(path(b, "00000002.history"), "utf8"),
  });
});

const positionOf = async (server: RejoinServer) =>
  parseLsn(String(await server.value("SELECT pg_current_wal_lsn()::text")));

function pagesOf({ pgdata }: RejoinServer): Pages {
  const control = readControlFile(pgdata);
  return new Pages(pgdata, control, control.timeline);
}

async function expectRewind(node: RejoinServer, source: RejoinServer): Promise<void> {
  await node.ask(source);
  const result = await node.prepare();
  assert.equal(result.action, "rewound", result.text);
  await startsAndStreams(node, source);
}

async function expectCopy(node: RejoinServer, source: RejoinServer, reason: RegExp): Promise<void> {
  await node.ask(source);
  const result = await node.prepare();
  assert.equal(result.action, "rebuilt", result.text);
  assert.match(result.text, reason);
  assert.ok(!result.steps.includes("phase:rewind"), "the hazard is found while the data is unchanged");
  await startsAndStreams(node, source);
}

async function loseAndPromote(old: RejoinServer, next: RejoinServer, lost: () => Promise<unknown>): Promise<void> {
  await caughtUp(old, next);
  await next.stop();
  await lost();
  await old.stop();
  await next.start();
  await next.promote();
}

test("a copied database rules out a rewind only if the primary has since changed what it copied", async (t) => {
  const { a, b } = await startPair(t);
  const inDatabase = (server: RejoinServer, dbname: string, sql: string) =>
    withConnection(withParameters(server.dsn, { dbname }), {}, async (client) => (await client.query(sql)).rows);
  const copy = (server: RejoinServer, name: string, template = "template1") =>
    server.query(`CREATE DATABASE ${name} TEMPLATE ${template} ${major < 15 ? "" : "STRATEGY file_copy"}`);
  const move = (server: RejoinServer, space: string) => server.query(`ALTER DATABASE tenant SET TABLESPACE ${space}`);
  const expectRows = async (dbname: string, values: number[]) => {
    for (const server of [a, b]) {
      const rows = await inDatabase(server, dbname, "SELECT n FROM public.t ORDER BY n");
      assert.deepEqual(
        rows.map(({ n }) => n),
        values,
        `${dbname} on ${server.name}`,
      );
    }
  };
  await inDatabase(a, "template1", "CREATE TABLE public.t AS SELECT 1 AS n");

  // The last common checkpoint is that of a base backup, whose end must not end the search.
  await diverge(a, b, "changed template");
  await copy(b, "early");
  await inDatabase(b, "template1", "INSERT INTO public.t VALUES (2)");
  await expectCopy(a, b, /full copy: the primary has moved a database, or copied one and then changed its template/);
  await expectRows("early", [1]);

  await loseAndPromote(b, a, () => inDatabase(b, "template1", "DELETE FROM public.t"));
  await copy(a, "dropped", "early");
  await inDatabase(a, "dropped", "INSERT INTO public.t VALUES (0)");
  await a.query("DROP DATABASE early");
  await inDatabase(a, "template1", "INSERT INTO public.t VALUES (3)");
  await a.query("DROP DATABASE dropped");
  await copy(a, "tenant");
  await inDatabase(a, "tenant", "INSERT INTO public.t VALUES (4)");
  await expectRewind(b, a);
  await expectRows("tenant", [1, 2, 3, 4]);

  await inDatabase(a, "tenant", "VACUUM FREEZE public.t");
  await copy(a, "kept", "tenant TABLESPACE space");
  await loseAndPromote(a, b, async () => {
    await a.query("DROP DATABASE kept");
    await copy(a, "lost");
    await move(a, "space");
    await inDatabase(a, "tenant", "UPDATE public.t SET n = -n");
    await move(a, "pg_default");
  });
  await expectRewind(a, b);
  for (const name of ["tenant", "kept"]) await expectRows(name, [1, 2, 3, 4]);

  await diverge(b, a, "moved");
  await move(a, "space");
  await expectCopy(b, a, /full copy: the primary has moved a database/);
  await expectRows("tenant", [1, 2, 3, 4]);

  const startLsn = await positionOf(a);
  await copy(a, "last", "tenant");
  const range = { startLsn, endLsn: (await positionOf(a)) - 1n };
  assert.equal(await findReplayHazard(a, pagesOf(a), range), null);
  // As while DROP DATABASE removes the files, for which there is no WAL yet.
  await a.query("UPDATE pg_database SET datconnlimit = -2 WHERE datname = 'tenant'");
  assert.match((await findReplayHazard(a, pagesOf(a), range)) ?? "", /changed its template/);
});

test("the lost end of an old transaction rules out the rewind of a standby, but not of the former primary", async (t) => {
  const settings = "wal_keep_size = '128MB'\nmax_prepared_transactions = 1\n";
  const { a, b, c } = await startPair(t, settings);
  const isOld = /full copy: transaction \d+ is lost and began before the last common checkpoint/;
  /** Both `old` and c have the lost WAL, and a reader on each sets hint bits in recovery. */
  const lose = async (old: RejoinServer, next: RejoinServer, lost: () => Promise<unknown>) => {
    await loseAndPromote(old, next, async () => {
      await lost();
      await caughtUp(old, c);
    });
    assert.equal((await old.prepare()).action, "none");
    old.standAlone();
    await old.start();
    for (const server of [old, c]) {
      await server.query("SELECT count(*) FROM mark");
      await server.stop();
    }
  };

  const session = await a.connect();
  await session.query("BEGIN; INSERT INTO mark SELECT 'spans the checkpoint' FROM generate_series(1, 1000)");
  // A base backup has the primary's control file, which does not make the last checkpoint the new node's own.
  await makeStandby(c, a, settings, async () => assert.equal((await c.prepare()).action, "none"));
  await lose(a, b, () => session.query("COMMIT"));
  await expectRewind(a, b);
  await expectCopy(c, b, isOld);

  await b.query("BEGIN; INSERT INTO mark SELECT 'prepared' FROM generate_series(1, 1000); PREPARE TRANSACTION 'p'");
  await b.query("CHECKPOINT");
  await lose(b, a, () => b.query("ROLLBACK PREPARED 'p'"));
  await a.query("COMMIT PREPARED 'p'");
  await expectRewind(b, a);
  await expectCopy(c, a, isOld);

  await a.query("CHECKPOINT");
  const startLsn = await positionOf(a);
  const xids: number[] = [];
  await lose(a, b, async () => {
    for (const end of ["ROLLBACK", "COMMIT"]) {
      const work = "SAVEPOINT s; INSERT INTO mark VALUES ('lost'); DROP TABLE spaced; CREATE TABLE young (t text)";
      await a.query(`BEGIN; ${work}; PREPARE TRANSACTION 'young'`);
      xids.push(Number(await a.value("SELECT transaction::text FROM pg_prepared_xacts")));
      await a.query(`${end} PREPARED 'young'`);
    }
  });
  const decoded: Array<number | null> = [];
  const visit = (record: DataView) => kindOf(record) === "end-prepared" && decoded.push(preparedXid(record, major));
  await visitRecords(pagesOf(a), { startLsn, endLsn: 2n ** 64n }, { lastManager: 1, visit });
  assert.deepEqual(decoded, xids);
  await expectRewind(c, b);
});
