// A rewind and the older WAL that the source retains for slots and the archive.
// @tier quick
// @postgres 13 14 installed 16 17 18
import assert from "node:assert/strict";
import { readdirSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { walGuard } from "../../../src/control/retention/slot-rules.js";
import { isSegmentName } from "../../../src/postgres/prepare/wal-chain.js";
import { temporaryDirectory } from "../../harness/installation.js";
import { caughtUp, diverge, makeStandby, RejoinServer, segmentsToArchiveAgain } from "./servers.js";

test("a rewound node keeps its own guarded segments, back to the first gap", async (t) => {
  const directory = temporaryDirectory();
  const a = await RejoinServer.create("a", directory, { checksums: true });
  const b = await RejoinServer.create("b", directory, { checksums: true });
  t.after(async () => {
    for (const server of [a, b]) await server.destroy();
    rmSync(directory, { recursive: true, force: true });
  });
  await a.initialise();
  await a.start();
  await a.query("CREATE TABLE spaced (n int); CREATE TABLE mark (t text)");
  await a.mark(2, 5);
  await makeStandby(b, a);
  await b.query(`SELECT pg_create_physical_replication_slot('${walGuard}', true)`);
  const segments: string[] = [];
  for (let round = 0; round < 4; round += 1) {
    await a.query("INSERT INTO mark VALUES ('older')");
    segments.push(String(await a.value("SELECT pg_walfile_name(pg_switch_wal())")));
  }
  await a.query("CHECKPOINT");
  await diverge(a, b, "guarded");
  const path = (server: RejoinServer, name = "") => join(server.pgdata, "pg_wal", name);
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
