// Copying a crashed primary's WAL into a running standby's pg_wal.
// @postgres 13 18 19
import assert from "node:assert/strict";
import {
  closeSync,
  constants,
  mkdirSync,
  openSync,
  readFileSync,
  readlinkSync,
  rmSync,
  statSync,
  writeSync,
} from "node:fs";
import { type FileHandle, open } from "node:fs/promises";
import { basename, join } from "node:path";
import { type TestContext, test } from "node:test";
import { compareLsn, formatLsn, parseLsn } from "../../../src/control/values/lsn.js";
import { segmentName } from "../../../src/postgres/formats/wal-chain.js";
import type { LocalServer } from "../../../src/postgres/types.js";
import { findWalEnd, readWal, streamWal } from "../../../src/postgres/wal/wal-end.js";
import { own } from "../../harness/installation.js";
import { childPids } from "../../harness/server.js";
import { waitFor } from "../../harness/wait.js";
import { signal } from "../../signal.js";
import { damages, damageWal, pageBytes } from "../../support/damaged-wal.js";
import { type ControlledServer, caughtUp, ServerGroup } from "./servers.js";

const segmentBytes = 16n * 1024n * 1024n;
const pledge = { waitLsn: null, waitMs: 0, deadlineMs: 30_000 };

/** A primary, and a standby that gets no more of its WAL. */
async function pair(t: TestContext, settings: readonly string[] = []) {
  const group = new ServerGroup();
  t.after(() => group.close());
  const primary = await group.primary(["wal_keep_size=1GB", "max_wal_size=1GB", "wal_buffers=1MB"]);
  await primary.query("CREATE TABLE t (pad text)");
  const standby = await group.standbyNode("standby", primary, settings);
  await caughtUp(primary, standby);
  mkdirSync(join(standby.pgdata, "pg_replica"), { recursive: true });
  own(join(standby.pgdata, "pg_replica"));
  const local = standby.local();
  const { lsn: from } = await local.pledge(pledge);
  return { primary, standby, local, from };
}

async function sendWal(primary: ControlledServer, local: LocalServer, from: string, pieces = Number.POSITIVE_INFINITY) {
  const { endLsn } = await findWalEnd(primary.pgdata, 1, from);
  for (let fromLsn = from, count = 0; compareLsn(fromLsn, endLsn) < 0 && count < pieces; count++) {
    const bytes = await readWal(primary.pgdata, 1, fromLsn, endLsn);
    // The agent runs as the server's user, which must be able to open the files that it creates.
    const user = process.geteuid?.() ?? 0;
    process.seteuid?.(statSync(primary.pgdata).uid);
    await local.handedWal.write({ timeline: 1, fromLsn, bytes, endLsn }).finally(() => process.seteuid?.(user));
    fromLsn = formatLsn(parseLsn(fromLsn) + BigInt(bytes.length));
  }
  return endLsn;
}

const nameAt = (lsn: string) => segmentName(1, parseLsn(lsn) / segmentBytes, segmentBytes);

for (const [mode, status] of [
  ["on", "done"],
  ["always", "ready"],
] as const) {
  test(`handed WAL is replayed across a segment switch, and with archive_mode = ${mode} a complete segment is .${status}`, async (t) => {
    const { primary, standby, local, from } = await pair(t, [`archive_mode=${mode}`, "archive_command=false"]);
    await primary.query("INSERT INTO t SELECT repeat('x', 1000) FROM generate_series(1, 1000)");
    await primary.query("SELECT pg_switch_wal()");
    await primary.query("INSERT INTO t VALUES ('last')");
    await primary.killAll();
    await standby.query("SELECT pg_wal_replay_pause()");
    const endLsn = await sendWal(primary, local, from);
    const next = standby.local();
    assert.equal((await next.observe()).hasHandedWal, true, "the next agent knows of unread WAL");
    assert.equal((await next.pledge(pledge)).lsn, endLsn);
    assert.equal((await standby.local().observe()).hasHandedWal, undefined);
    assert.equal(await standby.text("SELECT count(*) FROM t"), "1001");
    assert(standby.has(`pg_wal/archive_status/${nameAt(from)}.${status}`));
    assert(!standby.has(`pg_wal/archive_status/${nameAt(endLsn)}.${status}`));
  });
}

test("an unfinished WAL handover ends with a pledge, and none is accepted once a later timeline is known", async (t) => {
  const { primary, standby, local, from } = await pair(t);
  await primary.query("INSERT INTO t SELECT repeat('x', 1000) FROM generate_series(1, 1000)");
  await primary.killAll();
  await sendWal(primary, local, from, 1);
  await local.handedWal.wake();
  await standby.waitForTrue(`pg_last_wal_replay_lsn() > '${from}'`);
  assert.equal((await local.observe()).hasHandedWal, true);
  const { lsn } = await local.pledge(pledge);
  assert.equal((await local.observe()).hasHandedWal, undefined);

  standby.write("pg_wal/00000002.history", `1\t${lsn}\tno recovery target specified\n`);
  await assert.rejects(sendWal(primary, local, lsn), /already knows of a timeline after 1/);
  rmSync(join(standby.pgdata, "pg_wal/00000002.history"));
  await sendWal(primary, local, lsn);
  await local.handedWal.wake();
  await standby.waitForTrue("(SELECT count(*) FROM t) = 1000");
});

/** Lists this process's completed flushes, and its writes with or without O_DSYNC. */
async function watchFiles(t: TestContext): Promise<string[]> {
  const events: string[] = [];
  const sample = await open("/dev/null");
  const prototype = Object.getPrototypeOf(sample);
  await sample.close();
  for (const method of ["sync", "datasync", "write"]) {
    const original = prototype[method];
    t.mock.method(prototype, method, async function (this: FileHandle, ...args: unknown[]) {
      const name = basename(readlinkSync(`/proc/self/fd/${this.fd}`));
      const [, flags = ""] = /flags:\s*(\d+)/.exec(readFileSync(`/proc/self/fdinfo/${this.fd}`, "utf8")) ?? [];
      const write = Number.parseInt(flags, 8) & constants.O_DSYNC ? "durable write" : "write";
      const result = await original.apply(this, args);
      events.push(`${method === "write" ? write : "flush"} ${name}`);
      return result;
    });
  }
  return events;
}

test("WAL is flushed before it is sent and as it is written, and so are a new segment and its name", async (t) => {
  const { primary, standby, local, from } = await pair(t);
  await primary.query("INSERT INTO t VALUES ('first'); SELECT pg_switch_wal()");
  await primary.query("INSERT INTO t VALUES ('second')");
  await primary.killAll();
  const { endLsn } = await findWalEnd(primary.pgdata, 1, from);
  const [first, second] = [nameAt(from), nameAt(endLsn)];
  // The server's user may be unable to open the new files.
  signal(Number(await standby.text("SELECT pid FROM pg_stat_activity WHERE backend_type = 'startup'")), "SIGSTOP");
  for (const name of [first, second]) rmSync(join(standby.pgdata, "pg_wal", name), { force: true });
  const events = await watchFiles(t);
  await readWal(primary.pgdata, 1, from, endLsn);
  assert.deepEqual(events.splice(0), [`flush ${first}`]);
  const pieces: Buffer[] = [];
  let at = parseLsn(from);
  for await (const piece of streamWal(primary.pgdata, 1, from, endLsn)) {
    assert.equal(events.at(-1), `flush ${nameAt(formatLsn(at))}`);
    at += BigInt(piece.length);
    pieces.push(Buffer.from(piece));
  }
  events.length = 0;
  await local.handedWal.write({ timeline: 1, fromLsn: from, bytes: Buffer.concat(pieces), endLsn });
  await standby.killAll();
  const creation = ["flush xlogtemp.pg_replica", "flush pg_wal"];
  assert.deepEqual(events, [...creation, `durable write ${first}`, ...creation, `durable write ${second}`]);
});

test("a record in a half-written page is not offered", async (t) => {
  const { primary, local, from } = await pair(t);
  await primary.query("INSERT INTO t VALUES ('kept')");
  await primary.query("INSERT INTO t VALUES ('torn')");
  await primary.killAll();
  const whole = await findWalEnd(primary.pgdata, 1, from);
  const last = parseLsn(whole.commitLsn) - 8n;
  const file = openSync(join(primary.pgdata, "pg_wal", nameAt(formatLsn(last))), "r+");
  writeSync(file, Buffer.alloc(8, 0xee), 0, 8, Number(last % segmentBytes));
  closeSync(file);
  const torn = await findWalEnd(primary.pgdata, 1, from);
  assert(compareLsn(from, torn.commitLsn) < 0 && compareLsn(torn.endLsn, whole.commitLsn) < 0);
  assert.equal(await sendWal(primary, local, from), torn.endLsn);
  assert.equal((await local.pledge(pledge)).lsn, torn.endLsn);
});

test("a primary that crashed within a record of several segments follows its successor", async (t) => {
  const { primary, standby, local, from } = await pair(t);
  await primary.query("INSERT INTO t VALUES ('kept')");
  const client = await primary.connect();
  client.on("error", () => undefined);
  await client.query("BEGIN; SELECT txid_current()");
  // From PostgreSQL 18 on, the session may need an I/O worker to read a catalog.
  const { rows } = await client.query(
    "SELECT pid FROM pg_stat_activity WHERE backend_type NOT IN ('client backend', 'io worker')",
  );
  const children = childPids(primary.postmasterPid());
  for (const { pid } of rows) if (children.includes(pid)) signal(pid, "SIGSTOP");
  await client.query("SELECT pg_logical_emit_message(true, 'p', repeat('x', 45 << 20))");
  const last = await primary.text("SELECT pg_walfile_name(pg_current_wal_lsn())");
  await primary.killAll();
  // Only at the start of a segment does recovery keep waiting for the rest.
  rmSync(join(primary.pgdata, "pg_wal", last));

  const endLsn = await sendWal(primary, local, from);
  assert.equal((await local.pledge(pledge)).lsn, endLsn);
  await local.promote(60_000);
  await standby.open();

  await standby.query("ALTER SYSTEM SET wal_keep_size = '1GB'");
  await standby.query("SELECT pg_reload_conf()");
  for (let count = 0; count < 4; count++) await standby.query("INSERT INTO t VALUES ('new'); SELECT pg_switch_wal()");
  const former = (await primary.startAsNode()).local();
  await waitFor("the end of replay", async () => (await former.observe()).replayDone);
  const target = { token: { term: 1, index: 1 }, dsn: standby.dsn, applicationName: "old", slotName: "" };
  await former.follow({ ...target, forks: [{ lsn: endLsn, from: 1, to: 2 }] });
  await primary.waitForTrue("(SELECT count(*) FROM t) = 5");
  assert.doesNotMatch(primary.log(), /PANIC/);
});

test("handed WAL does not replace a valid record, but does replace a damaged one", async (t) => {
  const { primary, standby, local, from } = await pair(t);
  await primary.query("INSERT INTO t SELECT 'a row' FROM generate_series(1, 1000)");
  await primary.killAll();
  await sendWal(primary, local, from);
  const pathOn = ({ pgdata }: ControlledServer) => join(pgdata, "pg_wal", nameAt(from));
  const sound = readFileSync(pathOn(standby));
  const lastRow = sound.lastIndexOf("a row", sound.indexOf("a row") + 3 * pageBytes);
  for (const kind of Object.keys(damages) as Array<keyof typeof damages>) {
    const bytes = Buffer.from(sound);
    const damage = damages[kind](bytes, lastRow);
    damage.bytes.copy(bytes, damage.offset);
    const piece = bytes.subarray(Number(parseLsn(from) % segmentBytes), lastRow + pageBytes);
    const endLsn = formatLsn(parseLsn(from) + BigInt(piece.length));
    const writing = local.handedWal.write({ timeline: 1, fromLsn: from, bytes: piece, endLsn });
    await assert.rejects(writing, /the WAL that arrived is damaged/, kind);
    assert(readFileSync(pathOn(standby)).equals(sound), kind);

    damageWal(pathOn(standby), lastRow, kind);
    await sendWal(primary, local, from);
    assert(readFileSync(pathOn(standby)).equals(sound), `${kind} on the standby`);
  }
});
