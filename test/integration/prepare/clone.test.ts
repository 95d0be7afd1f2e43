// Creating a data directory with initdb or by cloning, including interrupted clones.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { after, before, describe, it } from "node:test";
import { clone, requireRoomToClone } from "../../../src/postgres/bootstrap/clone.js";
import { Room } from "../../../src/postgres/prepare/room.js";
import { readLifecycle } from "../../../src/storage/lifecycle-file.js";
import { bundled } from "../../harness/bundled.js";
import { account, bindir, own, temporaryDirectory } from "../../harness/installation.js";
import { addToLifecycle } from "../../support/lifecycle.js";
import { caughtUp, RejoinServer, segmentsToArchiveAgain } from "./servers.js";
import { smallDisk } from "./small-disk.js";

let directory: string;
let a: RejoinServer;
let b: RejoinServer;

/** About 24 MB. */
const ballast = "SELECT repeat(md5(n::text), 30) AS t FROM generate_series(1, 24000) n";
const driver = await bundled(new URL("./clone-driver.js", import.meta.url));

function runDriver(input: Record<string, unknown>): Promise<{ status: number | null; text: string; out: string }> {
  const child = spawn(process.execPath, [driver, JSON.stringify({ bindir, user: account, ...input })], {
    detached: true,
    cwd: "/",
  });
  let text = "";
  let out = "";
  child.stderr.on("data", (data) => {
    text += String(data);
  });
  child.stdout.on("data", (data) => {
    out += String(data);
  });
  return new Promise((resolve) => child.on("close", (status) => resolve({ status, text, out })));
}

before(async () => {
  directory = temporaryDirectory();
  a = await RejoinServer.create("a", directory);
  b = await RejoinServer.create("b", directory);
  const made = await runDriver({ action: "init", pgdata: a.pgdata });
  assert.equal(made.status, 0, made.text);
  a.writeConfiguration();
  writeFileSync(join(a.pgdata, "pg_replica.conf"), "cluster_name = 'a'\n");
  own(join(a.pgdata, "pg_replica.conf"));
  await a.start();
  await a.query("CREATE TABLE mark (t text)");
});

after(async () => {
  for (const server of [a, b]) await server.destroy();
  rmSync(directory, { recursive: true, force: true });
});

describe("init", () => {
  it("creates a cluster with checksums, UTF8 and C.UTF-8", async () => {
    assert.equal(await a.value("SHOW data_checksums"), "on");
    assert.equal(await a.value("SHOW server_encoding"), "UTF8");
    assert.equal(await a.value("SELECT datcollate FROM pg_database WHERE datname = 'postgres'"), "C.UTF-8");
  });

  it("reports initdb's error for a directory that is not empty", async () => {
    const { status, text } = await runDriver({ action: "init", pgdata: a.pgdata });
    assert.equal(status, 1);
    assert.match(text, /TOOL_FAILED.*\n(.*\n)*.*not empty/);
  });
});

describe("clone", () => {
  it("refuses a directory with other contents, and changes nothing", async () => {
    const foreign = join(directory, "foreign");
    mkdirSync(foreign);
    writeFileSync(join(foreign, "letter"), "x");
    own(foreign);
    const { status, text } = await runDriver({ action: "clone", pgdata: foreign, sourceDsn: a.dsn });
    assert.equal(status, 1);
    assert.match(text, /CLONE_DIRECTORY_NOT_EMPTY.*"letter"/);
    assert.deepEqual(readdirSync(foreign), ["letter"]);
  });

  it("refuses a volume that is too small before it writes anything, and does not count unlogged tables", async (t) => {
    const disk = smallDisk(join(directory, "small"), 70);
    t.after(() => disk.remove());
    const input = { action: "clone", pgdata: join(disk.path, "data"), sourceDsn: a.dsn };
    await a.query(`CREATE TABLE ballast AS ${ballast}`);
    const { status, text } = await runDriver(input);
    assert.equal(status, 1);
    assert.match(text, /CLONE_NO_ROOM the clone needs at least \d+ MB on the volume of ".*small\/data", .* 70 MB/);
    assert.deepEqual(readdirSync(input.pgdata), []);
    const identity = { node: "b", clusterId: "", systemIdentifier: "", major: 0 };
    const command = { text: "false", source: { node: "a", dsn: a.dsn }, ...identity };
    const fallback = { pgdata: join(disk.path, "fallback"), bindir, sourceDsn: a.dsn, command, fallback: true };
    await assert.rejects(clone(fallback), { code: "CLONE_NO_ROOM" });
    // A complete copy that is being moved into place needs no more space.
    addToLifecycle(join(fallback.pgdata, "pg_replica"), { journal: { format: 1, kind: "clone", phase: "move-in" } });
    await assert.doesNotReject(requireRoomToClone({ pgdata: fallback.pgdata, sourceDsn: a.dsn }));
    await a.query(`DROP TABLE ballast; CREATE UNLOGGED TABLE scratch AS ${ballast}`);
    const second = await runDriver(input);
    assert.equal(second.status, 0, second.text);
    // This role can read only sizes that include the unlogged table.
    await a.query("CREATE ROLE monitor LOGIN IN ROLE pg_read_all_stats");
    const room = await Room.measure(`${a.dsn} user=monitor`, { pgdata: disk.path });
    assert.equal(room.findShortage([input.pgdata])?.isCertain, false);
    await a.query("DROP TABLE scratch; DROP ROLE monitor");
  });

  it("measures a tablespace and the WAL against their own volumes", async (t) => {
    const [space, wal] = [smallDisk(join(directory, "space"), 10), smallDisk(join(directory, "wal"), 20)];
    t.after(() => [space, wal].map((disk) => disk.remove()));
    const location = join(directory, "space-a");
    mkdirSync(location);
    own(location);
    await a.query(`CREATE TABLESPACE space LOCATION '${location}'`);
    await a.query(`CREATE TABLE spaced TABLESPACE space AS ${ballast}`);
    const oid = String(await a.value("SELECT oid FROM pg_tablespace WHERE spcname = 'space'"));
    const tablespaces = { [oid]: join(space.path, "missing") };
    const destination = { pgdata: directory, walDirectory: wal.path, tablespaces };
    const room = await Room.measure(a.dsn, destination);
    assert.match(room.findShortage([])?.message ?? "", /missing", which has room for 10 MB, and at least 32 MB .*wal"/);
    space.resize(30);
    assert.doesNotMatch(room.findShortage([])?.message ?? "", /missing/);
    wal.resize(32);
    assert.equal(room.findShortage([]), null);
    const fromBackup = await Room.measure(a.dsn, { ...destination, walBytes: 16 * 2 ** 20 });
    assert.match(fromBackup.findShortage([])?.message ?? "", /needs at least 48 MB .*wal"/);
    await a.query("DROP TABLE spaced");
    await a.query("DROP TABLESPACE space");
  });

  it("counts what an interrupted copy has written to a tablespace as available", async (t) => {
    const space = smallDisk(join(directory, "resumed-space"), 60);
    t.after(() => space.remove());
    await a.query(`CREATE TABLESPACE space LOCATION '${space.path}'`);
    await a.query(`CREATE TABLE spaced TABLESPACE space AS ${ballast}`);
    space.shrinkToContent();
    const pgdata = join(directory, "resumed");
    const fill = () => Promise.reject(new Error("the copy has begun"));
    const resume = () => clone({ pgdata, bindir, sourceDsn: a.dsn, fill });
    await assert.rejects(resume(), { code: "CLONE_NO_ROOM" });
    // On one machine, the source's own files stand in for those of the interrupted copy.
    const links = join(pgdata, "pg_replica", "staging", "pg_tblspc");
    mkdirSync(links, { recursive: true });
    symlinkSync(space.path, join(links, "16384"));
    addToLifecycle(join(pgdata, "pg_replica"), { journal: { format: 1, kind: "clone", phase: "copy" } });
    await assert.rejects(resume(), /the copy has begun/);
    space.resize(60);
    await a.query("DROP TABLE spaced");
    await a.query("DROP TABLESPACE space");
  });

  it("is repeated or completed after a kill at each step, and then streams", async () => {
    for (const killAt of [
      "phase:copy",
      "progress",
      "phase:move-in",
      "move-in:postgresql.conf",
      "move-in:base",
      "move-in:PG_VERSION",
    ]) {
      const { status, text } = await runDriver({ action: "clone", pgdata: b.pgdata, sourceDsn: a.dsn, killAt });
      assert.equal(status, null, `${killAt}: ${text}`);
      const complete = existsSync(join(b.pgdata, "PG_VERSION"));
      assert.ok(complete === (killAt === "move-in:PG_VERSION"), killAt);
      if (!complete) assert.ok(b.refusesToStart(), killAt);
    }
    const { status, text, out } = await runDriver({ action: "clone", pgdata: b.pgdata, sourceDsn: a.dsn });
    assert.equal(status, 0, text);
    assert.equal((JSON.parse(out) as { systemIdentifier: string }).systemIdentifier.length > 10, true);
    assert.ok(!existsSync(join(b.pgdata, "pg_replica.conf")), "the source's node settings are not taken over");
    assert.ok(!existsSync(join(b.stateDir, "meta")), "the source's identity is not taken over");
    assert.deepEqual(readLifecycle(b.stateDir), {});
    assert.match(readFileSync(join(b.pgdata, "postgresql.auto.conf"), "utf8"), /^primary_conninfo = ''$/m);
    assert.equal(statSync(b.pgdata).mode & 0o777, 0o700);
    assert.deepEqual(segmentsToArchiveAgain(b.pgdata), []);
    b.writeConfiguration();
    b.follow(a);
    await b.start();
    await a.query("INSERT INTO mark VALUES ('x')");
    await caughtUp(a, b);
    assert.equal(await b.value("SELECT t FROM mark"), "x");
  });
});
