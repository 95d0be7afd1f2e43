// A WAL sender refuses damaged WAL, and sends all sound WAL unchanged.
// @postgres 13 19
import assert from "node:assert/strict";
import { readFileSync, renameSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { compareLsn, formatLsn, parseLsn } from "../../../src/control/values/lsn.js";
import { segmentName } from "../../../src/postgres/formats/wal-chain.js";
import { waitFor } from "../../harness/wait.js";
import { signal } from "../../signal.js";
import { damages, damageWal, fillWalBuffers, pageBytes } from "../../support/damaged-wal.js";
import { type ControlledServer, caughtUp, ServerGroup } from "../postgres/servers.js";

const segmentBytes = 16 * 1024 * 1024;
const settings = ["wal_buffers=64kB", "wal_keep_size=1GB", "max_wal_size=1GB"];
const refusal = /cannot send the WAL after \S+ because it is damaged on this server/;

/** A primary with the library, and a plain standby that uses a slot. */
async function pair(t: TestContext) {
  const group = new ServerGroup();
  t.after(() => group.close());
  const primary = await group.primaryNode(settings);
  await primary.query("SELECT pg_create_physical_replication_slot('s', true)");
  const standby = await group.standby("standby", primary, ["primary_slot_name=s", "wal_keep_size=1GB"]);
  return { group, primary, standby };
}

/** @param lsn on timeline 2, which a `primaryNode` writes */
function pathOf(server: ControlledServer, lsn: string): string {
  const size = BigInt(segmentBytes);
  return join(server.pgdata, "pg_wal", segmentName(2, parseLsn(lsn) / size, size));
}

const offsetOf = (lsn: string) => Number(parseLsn(lsn) % BigInt(segmentBytes));
const insertLsn = (server: ControlledServer) => server.text("SELECT pg_current_wal_insert_lsn()");
/** Returns where the record ends. */
const emit = (server: ControlledServer, sql: string) =>
  server.text(`SELECT pg_logical_emit_message(false, '', ${sql})`);
const reconnect = (server: ControlledServer) =>
  server.query("SELECT pg_terminate_backend(pid) FROM pg_stat_replication");

/** Breaks the stream, and waits until two attempts to resume it have failed. */
async function expectRefused(upstream: ControlledServer, standby: ControlledServer, error = refusal): Promise<void> {
  await reconnect(upstream);
  await standby.waitForLog(new RegExp(`${error.source}[^]*${error.source}`), standby.log().length);
}

/** Writes one record that ends `gap` bytes before the end of the segment. */
async function fillSegment(server: ControlledServer, gap: number): Promise<void> {
  for (;;) {
    const left = segmentBytes - offsetOf(await insertLsn(server));
    // A message with more than 255 bytes of data has 54 more of headers.
    const bytes = left > pageBytes ? Math.max(300, Math.floor((left - 4000) * 0.99)) : left - gap - 54;
    if (bytes < 300) await server.query("SELECT pg_switch_wal()");
    else if (segmentBytes - offsetOf(await emit(server, `repeat('x', ${bytes})`)) === (gap || segmentBytes)) return;
  }
}

async function expectSameWal(primary: ControlledServer, standby: ControlledServer, lsn: string): Promise<void> {
  const [ours, theirs] = [primary, standby].map((server) =>
    readFileSync(pathOf(server, lsn)).subarray(0, offsetOf(lsn)),
  );
  assert.ok(ours && theirs?.equals(ours), `the WAL before ${lsn} is the same on ${standby.name}`);
}

test("damaged WAL never replaces a standby's copy, and the stream resumes once it is repaired", async (t) => {
  const { primary, standby } = await pair(t);
  const local = primary.local();
  const expectKept = async (end: string, damage: () => () => void, error = refusal) => {
    await primary.query(fillWalBuffers);
    await caughtUp(primary, standby);
    const repair = damage();
    await expectRefused(primary, standby, error);
    const [found, ...more] = (await local.observe()).damagedWal ?? [];
    assert.deepEqual([found?.slotName, more], ["s", []]);
    assert.ok(found && compareLsn(found.lsn, end) < 0);
    repair();
    await expectSameWal(primary, standby, end);
    await primary.query(fillWalBuffers);
    await caughtUp(primary, standby);
    await waitFor("the report to end", async () => (await local.observe()).damagedWal === undefined);
    return found;
  };

  for (const kind of Object.keys(damages) as Array<keyof typeof damages>) {
    await t.test(kind, async () => {
      const end = await emit(primary, `'${kind}'`);
      await expectKept(end, () => damageWal(pathOf(primary, end), offsetOf(end) - 12, kind));
    });
  }
  await t.test("a flipped bit at the start of a record that takes several messages", async () => {
    const start = await insertLsn(primary);
    const end = await emit(primary, "repeat('x', 1000000)");
    const at = offsetOf(start) - (offsetOf(start) % pageBytes) + pageBytes + 100;
    await expectKept(end, () => damageWal(pathOf(primary, end), at, "a flipped bit"));
  });
  await t.test("a flipped bit in a record that began in the previous segment", async () => {
    await fillSegment(primary, 1000);
    const end = await emit(primary, "repeat('x', 20000)");
    await expectKept(end, () => damageWal(pathOf(primary, end), 100, "a flipped bit"));
  });
  await t.test("a flipped bit in each field of a page header", async () => {
    const end = await insertLsn(primary);
    for (const at of [0, 2, 5, 8, 16, 24, 32, 36])
      await expectKept(end, () => damageWal(pathOf(primary, end), at, "a flipped bit"));
  });
  await t.test("a recent segment that has vanished, or is cut short", async () => {
    await primary.query("CHECKPOINT");
    const end = await primary.text("SELECT pg_switch_wal()");
    const path = pathOf(primary, end);
    const fails = async (damage: () => void, repair: () => void, error: RegExp) => {
      damage();
      const client = await primary.connect({ replication: "true" } as object);
      await client.query("CREATE_REPLICATION_SLOT other PHYSICAL");
      const lsn = formatLsn(parseLsn(end) - BigInt(offsetOf(end)));
      await assert.rejects(client.query(`START_REPLICATION SLOT other ${lsn}`), error);
      assert.deepEqual((await local.observe()).damagedWal, [{ slotName: "other", lsn, isRecent: true }]);
      await client.query("DROP_REPLICATION_SLOT other").finally(() => client.end());
      assert.equal((await local.observe()).damagedWal, undefined);
      repair();
    };
    await caughtUp(primary, standby);
    const whole = readFileSync(path);
    await fails(
      () => renameSync(path, `${path}.gone`),
      () => renameSync(`${path}.gone`, path),
      /has already been removed/,
    );
    await fails(
      () => truncateSync(path, 100),
      () => writeFileSync(path, whole),
      /could not read from (log|WAL) segment/,
    );
  });
});

test("a standby gets the WAL up to a damaged record, and no part of that record", async (t) => {
  const { primary, standby } = await pair(t);
  await standby.stop();
  const sound = await emit(primary, "'sound'");
  const end = await emit(primary, "'to be damaged'");
  await primary.query(fillWalBuffers);
  await primary.query("SELECT pg_switch_wal()");
  await primary.query("CHECKPOINT");
  damageWal(pathOf(primary, end), offsetOf(end) - 12, "a flipped bit");
  await standby.startWith(["primary_slot_name=s"]);
  await expectRefused(primary, standby);
  await standby.waitForTrue(`pg_last_wal_replay_lsn() >= '${sound}'`);
  const lsn = await standby.text("SELECT pg_last_wal_receive_lsn()");
  assert.ok(compareLsn(lsn, end) < 0);
  assert.deepEqual((await primary.local().observe()).damagedWal, [{ slotName: "s", lsn, isRecent: false }]);
});

test("sound WAL passes with switches, long records, a crash inside a record and a promotion, also in a cascade", async (t) => {
  const group = new ServerGroup();
  t.after(() => group.close());
  const first = await group.primary(settings);
  const middle = await group.standbyNode("middle", first, settings);
  const last = await group.standby("last", middle, settings);
  const expectResumed = async (primary: ControlledServer) => {
    await primary.query(fillWalBuffers);
    await caughtUp(primary, last);
    const before = await middle.text("SELECT pid FROM pg_stat_replication");
    await reconnect(middle);
    await middle.waitForTrue(`EXISTS (SELECT FROM pg_stat_replication WHERE pid <> ${before})`);
    await primary.query(fillWalBuffers);
    await caughtUp(primary, last);
  };

  // The crash loses the end of a record whose beginning has been sent.
  signal(
    Number(await first.text("SELECT pid FROM pg_stat_activity WHERE backend_type = 'background writer'")),
    "SIGSTOP",
  );
  const writer = await first.connect();
  writer.on("error", () => {});
  await writer.query("BEGIN");
  const { rows } = await writer.query("SELECT pg_logical_emit_message(false, '', repeat('x', 1000000)) AS lsn");
  await last.waitForTrue(`'${rows[0].lsn}' - pg_last_wal_receive_lsn() <= ${pageBytes}`);
  await first.killAll();
  await first.startWith(settings);
  await expectResumed(first);
  assert.match(last.log(), /skipped missing contrecord/);

  await first.stop();
  await middle.local().promote(60_000);
  await middle.open();
  await expectResumed(middle);

  // A switch record of 24 bytes ends in its segment or in the next one. One that ends exactly between them is left out,
  // because PostgreSQL's WAL writer can then panic with "xlog write request is past end of log".
  for (const gap of [32, 16, 8, 0]) {
    await fillSegment(middle, gap);
    await middle.query("SELECT pg_switch_wal()");
    await caughtUp(middle, last);
    await reconnect(middle);
    await expectResumed(middle);
  }
  const long = await emit(middle, `repeat('x', ${2.5 * segmentBytes})`);
  await expectResumed(middle);
  await expectSameWal(middle, last, long);
  await (await group.standby("clone", middle)).stop();
  assert.doesNotMatch(middle.log(), refusal);
});
