// Less common rejoins, with the configuration and the state directory outside the data directory.
// @long

import assert from "node:assert/strict";
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, statfsSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, describe, it } from "node:test";
import { parseLsn } from "../../../src/control/values/lsn.js";
import { withConnection } from "../../../src/postgres/client/connection.js";
import { withParameters } from "../../../src/postgres/client/conninfo.js";
import { readControlFile } from "../../../src/postgres/formats/control-file.js";
import { forkOf, segmentName, startOfBackupLabel } from "../../../src/postgres/formats/wal-chain.js";
import { runTrialBackup } from "../../../src/postgres/prepare/clone-check.js";
import { whyNoRoom } from "../../../src/postgres/prepare/reclone-room.js";
import { damageAcceptedFile } from "../../../src/postgres/state-files.js";
import { isMountPoint } from "../../../src/postgres/volumes/mounts.js";
import { readCheckedJson } from "../../../src/storage/checked-json.js";
import { differencesFile } from "../../../src/storage/differences.js";
import { readLifecycle } from "../../../src/storage/lifecycle-file.js";
import { bindir, major, own, temporaryDirectory } from "../../harness/installation.js";
import { waitFor } from "../../harness/wait.js";
import { branchOff, caughtUp, diverge, makeStandby, RejoinServer, type Run, startsAndStreams } from "./servers.js";
import { fillDisk, mountOver, type SmallDisk, smallDisk } from "./small-disk.js";

let directory: string;
let disk: SmallDisk | null = null;
const mounted: SmallDisk[] = [];
let a: RejoinServer;
let b: RejoinServer;
let c: RejoinServer;

before(async () => {
  directory = temporaryDirectory();
  a = await RejoinServer.create("a", directory, { configOutside: true, stateOutside: true, checksums: true });
  b = await RejoinServer.create("b", directory, { configOutside: true, checksums: true });
  c = await RejoinServer.create("c", directory, { checksums: true });
  await a.initialise();
  await a.start();
  await a.query("CREATE TABLE spaced (n int)");
  await a.query("CREATE TABLE mark (t text)");
  await a.query("INSERT INTO mark VALUES ('first')");
  await a.mark(2, 5);
  await makeStandby(b, a);
});

after(async () => {
  for (const server of [a, b, c]) await server.destroy();
  for (const volume of [...mounted, ...(disk === null ? [] : [disk])]) volume.remove();
  rmSync(directory, { recursive: true, force: true });
});

const countLost = (server: RejoinServer, round: string) =>
  server.value(`SELECT count(*)::int FROM mark WHERE t LIKE 'lost ${round} %'`);
/** The source has more: segments that it keeps, and recycled ones. */
function expectNeededWalOnly(node: RejoinServer): void {
  const { minRecoveryPoint, walSegmentBytes } = readControlFile(node.pgdata);
  const size = BigInt(walSegmentBytes);
  const start = startOfBackupLabel(readFileSync(join(node.pgdata, "backup_label"), "utf8"));
  assert.ok(start !== null);
  const wanted = new Set<string>();
  for (let segment = start / size; segment <= parseLsn(minRecoveryPoint) / size; segment += 1n) {
    wanted.add(segmentName(1, segment, size).slice(8));
  }
  const present = readdirSync(join(node.pgdata, "pg_wal")).filter((name) => /^[0-9A-F]{24}$/.test(name));
  assert.deepEqual([...new Set(present.map((name) => name.slice(8)))].sort(), [...wanted].sort());
}

/** As a checkpoint behind the fork does: what this server has of before its fork from `next` begins in the fork's own segment. */
async function removeWalBeforeFork(node: RejoinServer, next: RejoinServer): Promise<void> {
  const { history } = (await next.query("SELECT pg_read_file('pg_wal/00000002.history') AS history"))[0] ?? {};
  const fork = forkOf(String(history), 1) ?? 0n;
  const size = BigInt(readControlFile(node.pgdata).walSegmentBytes);
  const wal = join(node.pgdata, "pg_wal");
  const old = readdirSync(wal).filter(
    (name) => /^[0-9A-F]{24}$/.test(name) && name < segmentName(1, fork / size, size),
  );
  assert.notEqual(old.length, 0);
  for (const name of old) rmSync(join(wal, name));
}

/** The primary that the tests before have left. */
async function present(): Promise<RejoinServer> {
  for (const server of [a, b, c]) {
    if (server.isRunning() && (await server.value("SELECT pg_is_in_recovery()")) === false) return server;
  }
  throw new Error("no primary is left");
}

/** In good order, so that nothing has to be rewound. */
async function switchOver(from: RejoinServer, to: RejoinServer): Promise<void> {
  await caughtUp(from, to);
  await from.stop();
  await to.promote();
  from.standAlone();
  from.follow(to);
  await from.start();
  await caughtUp(to, from);
}

const candidate = (server: RejoinServer) => ({ node: server.name, dsn: server.dsn });

describe("prepare", () => {
  it("rewinds a primary that shut down cleanly past the switch point and has no WAL from before it", async () => {
    await a.query("SELECT pg_switch_wal()");
    await diverge(a, b, "clean", "stop");
    await removeWalBeforeFork(a, b);
    assert.equal(readControlFile(a.pgdata).state, "shut down");
    for (let round = 0; round < 3; round += 1)
      await b.query("SELECT pg_switch_wal(); INSERT INTO mark VALUES ('more')");
    await a.ask(b);
    const result = await a.prepare();
    assert.equal(result.action, "rewound", result.text);
    assert.doesNotMatch(result.text, /crash recovery/);
    assert.match(result.text, /checkpoint search: \d+%/);
    expectNeededWalOnly(a);
    await startsAndStreams(a, b);
    assert.equal(await countLost(a, "clean"), 0);
  });

  it("restores all data and gives up if the source is lost before the rewind begins", async () => {
    await diverge(b, a, "given up");
    await b.ask(a);
    for (const killAt of ["phase:recover", "move-out:global", "phase:ready"]) {
      assert.equal((await b.prepare({ killAt })).status, null);
    }
    assert.ok(!existsSync(join(b.pgdata, "PG_VERSION")));
    await a.stop();
    // Killed while it moves back, it goes on to do so.
    assert.equal((await b.prepare({ sourceDeadlineMs: 300, killAt: "move-in:base" })).status, null);
    assert.ok(b.refusesToStart());
    const result = await b.prepare({ sourceDeadlineMs: 300 });
    assert.equal(result.action, "given-up", result.text);
    assert.equal(readLifecycle(b.stateDir).outcome?.token, "2.5");
    await b.start();
    assert.equal(await b.value("SELECT pg_is_in_recovery()"), true);
    assert.equal(await countLost(b, "given up"), 200);
    await b.stop();
    await a.start();
    await b.ask(a);
    assert.equal((await b.prepare()).action, "rewound");
    await startsAndStreams(b, a);
  });

  it("rebuilds a node whose timeline has the primary's number, if the intent names no shared timeline", async () => {
    await branchOff(a, b, "same number");
    assert.equal(readControlFile(a.pgdata).timeline, await b.value("SELECT timeline_id FROM pg_control_checkpoint()"));
    await a.ask(b);
    const result = await a.prepare();
    assert.equal(result.action, "rebuilt", result.text);
    assert.match(result.text, /this node is on timeline \d+ and the primary on/);
    await startsAndStreams(a, b);
    await switchOver(b, a);
  });

  it("rebuilds without starting the server if the source has removed WAL that the rewound node needs", async () => {
    await diverge(a, b, "recycled");
    await b.query("ALTER SYSTEM SET wal_keep_size = 0");
    await b.query("SELECT pg_reload_conf()");
    await b.waitForTrue("current_setting('wal_keep_size') = '0'");
    for (let round = 0; round < 6; round += 1)
      await b.query("SELECT pg_switch_wal(); INSERT INTO mark VALUES ('more'); CHECKPOINT");
    await a.ask(b);
    const result = await a.prepare();
    assert.equal(result.action, "rebuilt", result.text);
    assert.match(result.text, /the WAL segment [0-9A-F]{24} is neither here nor on b/);
    await startsAndStreams(a, b);
  });

  it("repeats a rewind that fails half-way", async () => {
    await diverge(b, a, "half");
    await b.ask(a);
    const result = await b.prepare({ killInRewind: "tool" });
    assert.equal(result.action, "rewound", result.text);
    assert.match(result.text, /the rewind failed: pg_rewind was terminated by SIGKILL/);
    await startsAndStreams(b, a);
  });

  it("rewinds from the next primary if the source dies during the rewind", async () => {
    await makeStandby(c, a);
    // Not to receive what only a is to have.
    await c.stop();
    await diverge(a, b, "source lost");
    c.follow(b);
    await c.start();
    await caughtUp(b, c);
    await a.ask(b, { candidates: [candidate(c)] });
    const sourcePid = b.postmasterPid();
    const result = await a.prepare({ killInRewind: sourcePid, sourceDeadlineMs: 300 });
    assert.equal(result.status, 1, result.text);
    assert.match(result.text, /PREPARE_SOURCE_NOT_READY/);
    assert.ok(a.refusesToStart(), "half a rewind is no database");
    await waitFor("b's postmaster to be reaped", () => !existsSync(`/proc/${sourcePid}`));
    await c.promote();
    assert.equal((await a.prepare()).action, "rewound");
    await startsAndStreams(a, c);
    await b.ask(c);
    const { action, text } = await b.prepare();
    assert.ok(action === "unchanged" || action === "rewound" || action === "rebuilt", text);
    await startsAndStreams(b, c);
  });

  it("copies the next primary in the same run if the source is replaced", async () => {
    await b.stop();
    await b.ask(c, { method: "rebuild", candidates: [candidate(a)] });
    const run = b.prepare({ killInCopy: c.postmasterPid() });
    await waitFor("c to be lost", async () => !c.isRunning());
    await a.promote();
    const result = await run;
    assert.equal(result.action, "rebuilt", result.text);
    assert.match(result.text, /full copy: c is not the primary any more/);
    await startsAndStreams(b, a);
  });

  it("leaves volumes that are mounted in the data directory in place, whether it rewinds or copies", async () => {
    const old = await present();
    const next = old === a ? b : a;
    await old.stop();
    const state = join(old.pgdata, "pg_replica");
    mkdirSync(state, { recursive: true });
    own(state);
    for (const name of ["pg_wal", "pg_stat_tmp", "pg_replica"]) mounted.push(mountOver(join(old.pgdata, name)));
    await old.start();
    await diverge(old, next, "mounted");
    // The primary's WAL fits only once the node's own is gone.
    await next.query("ALTER SYSTEM SET wal_keep_size = '128MB'");
    await next.query("SELECT pg_reload_conf()");
    await next.query("SELECT pg_logical_emit_message(true, 'ballast', repeat('x', 32 << 20))");
    const [walVolume] = mounted as [SmallDisk];
    const { blocks, bfree, bsize } = statfsSync(walVolume.path);
    walVolume.resize(Math.ceil(((blocks - bfree) * bsize) / 2 ** 20) + 36);
    await old.ask(next);
    const rewound = await old.prepare();
    assert.equal(rewound.action, "rewound", rewound.text);
    assert.match(rewound.text, /the WAL volume is short of space/);
    walVolume.resize(400);
    await startsAndStreams(old, next);
    await old.stop();
    await old.ask(next, { method: "rebuild" });
    const rebuilt = await old.prepare();
    assert.equal(rebuilt.action, "rebuilt", rebuilt.text);
    await startsAndStreams(old, next);
    assert.ok(mounted.every(({ path }) => isMountPoint(path)));
    // A database may not be half moved when the rest can not be.
    await old.stop();
    mounted.push(mountOver(join(old.pgdata, "pg_xact")));
    await old.ask(next);
    const refused = await old.prepare();
    assert.match(refused.text, /PREPARE_MOUNT_POINT a volume is mounted on .*pg_xact/);
    assert.deepEqual(refused.steps, []);
  });

  it("keeps its data instead of copying a page with a bad checksum, unless an operator has asked", async () => {
    const source = await present();
    const node = await RejoinServer.create("e", directory, { checksums: true });
    await source.query("CREATE TABLE orders AS SELECT generate_series(1, 100) n");
    await source.query("VACUUM (FREEZE, ANALYZE) orders");
    await makeStandby(node, source);
    await node.stop();
    try {
      const path = String(await source.value("SELECT pg_relation_filepath('orders')"));
      await source.query("CHECKPOINT");
      const page = readFileSync(join(source.pgdata, path));
      page.write("damaged", 5000);
      writeFileSync(join(source.pgdata, path), page);
      const hasDamage = () => readFileSync(join(node.pgdata, path)).includes("damaged");

      await node.ask(source, { method: "rebuild" });
      assert.match((await node.prepare()).text, new RegExp(`keeps its data: the source has damaged pages: .*${path}`));
      assert.deepEqual([hasDamage(), readLifecycle(node.stateDir).outcome?.damagedSource], [false, source.name]);
      await assert.rejects(runTrialBackup({ bindir }, source.dsn, major, 0), { name: "DamagedPagesError" });
      await runTrialBackup({ bindir }, source.dsn, major, 0, true);

      await node.ask(source, { method: "rebuild", copyNeedsTurn: true });
      assert.match((await node.prepare()).text, /postponing the rejoin: .* must take turns/);
      await node.ask(source, { method: "rebuild", copyNeedsChecks: true });
      assert.match((await node.prepare()).text, /postponing the rejoin: .* must first learn whether \S+ is sound/);

      await node.ask(source, { method: "rebuild", isRequested: true });
      assert.deepEqual([(await node.prepare()).action, hasDamage()], ["rebuilt", true]);

      // A node without data waits for the operator.
      await node.ask(source, { method: "rebuild", isRequested: true });
      await node.prepare({ killAt: "deleted" });
      await node.ask(source, { method: "rebuild" });
      const waiting = node.prepare({ sourceDeadlineMs: 120_000 });
      await waitFor("the failed copy", () => readLifecycle(node.stateDir).damagedSource === source.name);
      assert.ok(!existsSync(join(node.pgdata, "PG_VERSION")));
      writeFileSync(join(node.stateDir, damageAcceptedFile), "");
      const accepted = await waiting;
      assert.deepEqual([accepted.action, hasDamage()], ["rebuilt", true], accepted.text);
      assert.ok(!existsSync(join(node.stateDir, damageAcceptedFile)), "the consent covers one copy");
    } finally {
      await source.query("DROP TABLE orders");
      await source.query("CHECKPOINT");
      await node.destroy();
    }
  });

  it("keeps a copy during which a template was copied and then changed, and records the new database", async () => {
    const source = await present();
    const node = await RejoinServer.create("doubtful", directory, { stateOutside: true, checksums: true });
    const copy = (name: string) => source.query(`CREATE DATABASE ${name} ${major < 15 ? "" : "STRATEGY file_copy"}`);
    const reclone = async (meanwhile: () => Promise<unknown>) => {
      await node.stop();
      await node.ask(source, { method: "rebuild" });
      const preparing = node.prepare({ maxRateKb: 32_768 });
      const sql = "SELECT pid FROM pg_stat_progress_basebackup WHERE phase = 'streaming database files'";
      const sender = Number(await waitFor("the backup to begin", () => source.value(sql)));
      process.kill(sender, "SIGSTOP");
      await meanwhile().finally(() => process.kill(sender, "SIGCONT"));
      const { action, text } = await preparing;
      assert.equal(action, "rebuilt", text);
      assert.doesNotMatch(text, /step: phase:rebuild.*may be wrong/s, "the copy is read while the old data exists");
      return readCheckedJson(differencesFile(node.stateDir));
    };
    try {
      await makeStandby(node, source);
      const record = await reclone(async () => {
        await copy("tenant");
        await withConnection(withParameters(source.dsn, { dbname: "template1" }), {}, (client) =>
          client.query("CREATE TABLE public.later (); DROP TABLE public.later"),
        );
      });
      const oid = Number(await source.value("SELECT oid FROM pg_database WHERE datname = 'tenant'"));
      assert.deepEqual(record, { subjects: [{ database: "tenant", table: null, isDoubt: true, oid }] });
      await startsAndStreams(node, source);
      assert.equal(await reclone(() => copy("harmless")), null);
    } finally {
      for (const name of ["harmless", "tenant"]) await source.query(`DROP DATABASE IF EXISTS ${name}`);
      await node.destroy();
    }
  });

  it("deletes nothing for a copy that cannot fit, and reports pg_basebackup's error if the disk fills anyway", async () => {
    disk = smallDisk(join(directory, "d-disk"), 90);
    const d = await RejoinServer.create("d", disk.path, { checksums: true });
    const source = await present();
    await makeStandby(d, source);
    await d.stop();
    await d.ask(source, { method: "rebuild" });
    // Two copies do not fit, so a trial backup has to find the unreadable file.
    const stray = join(source.pgdata, "nohup.out");
    writeFileSync(stray, "", { mode: 0 });
    assert.match((await d.prepare()).text, /trial backup.*keeps its data.*nohup\.out/s);
    assert.ok(existsSync(join(d.pgdata, "PG_VERSION")));
    rmSync(stray);

    await source.query("ALTER VIEW pg_settings RENAME TO unreadable");
    await d.ask(source, { method: "rebuild" });
    const unmeasured = await d.prepare();
    assert.match(unmeasured.text, /keeps its data: relation "pg_settings" does not exist/);
    assert.deepEqual(unmeasured.steps, ["given-up"]);
    await source.query("ALTER VIEW unreadable RENAME TO pg_settings");

    // The agent asks this before it stops the server.
    assert.equal(await whyNoRoom(source.dsn, d), null);
    await source.query("CREATE TABLE ballast AS SELECT repeat(md5(n::text), 30) AS t FROM generate_series(1, 50000) n");
    assert.match(
      (await whyNoRoom(source.dsn, d)) ?? "",
      /the clone needs at least \d+ MB on the volume of ".*d-disk\/d"/,
    );
    await d.ask(source, { method: "rebuild" });
    const refused = await d.prepare();
    assert.match(refused.text, /keeps its data: the clone needs at least \d+ MB on the volume of ".*d-disk\/d"/);
    assert.equal(readLifecycle(d.stateDir).outcome?.hasRecloneFailed, true);
    assert.deepEqual([refused.action, refused.steps], ["given-up", ["given-up"]]);
    await source.query("DROP TABLE ballast");

    // The check does not count files that are not PostgreSQL's.
    writeFileSync(stray, Buffer.alloc(90 * 2 ** 20));
    await d.ask(source, { method: "rebuild" });
    const full = (result: Run) => {
      assert.equal(result.status, 1, result.text);
      assert.match(result.text, /pg_basebackup exited with status 1.*\n(.*\n)*.*No space left on device/);
      assert.ok(d.refusesToStart());
    };
    full(await d.prepare());
    // As if it had been killed: pg_basebackup has removed nothing.
    fillDisk(join(d.pgdata, "pg_replica", "staging.new", "half"));
    own(join(d.pgdata, "pg_replica", "staging.new"));
    full(await d.prepare());
    rmSync(stray);

    // Without data to start with, the node waits for space.
    disk.resize(30);
    const waited = await d.prepare({ sourceDeadlineMs: 1000 });
    assert.match(waited.text, /failed: CLONE_NO_ROOM the clone needs/);
    assert.doesNotMatch(waited.text, /copying everything/);
    disk.resize(400);
    assert.equal((await d.prepare()).action, "rebuilt");
    try {
      await startsAndStreams(d, source);
      assert.ok(statSync(d.pgdata).isDirectory());
    } finally {
      await d.destroy();
    }
  });
});
