// The physical replication slots that each node keeps for the other members.
// @postgres 13 17 19
import assert from "node:assert/strict";
import { rmSync } from "node:fs";
import { after, before, describe, it, type TestContext } from "node:test";
import { memberSlotName } from "../../../src/postgres/replication/slots.js";
import type { LocalServer } from "../../../src/postgres/types.js";
import { waitFor } from "../../harness/wait.js";
import { type ControlledServer, caughtUp, ServerGroup } from "./servers.js";

const slotsSql = "SELECT slot_name, restart_lsn::text AS lsn, wal_status FROM pg_replication_slots ORDER BY 1";
interface SlotRow {
  slot_name: string;
  lsn: string | null;
  wal_status: string | null;
}

const token = { term: 4, index: 81 };
/** Members, and what each confirmed. */
const wish = (members: Readonly<Record<number, string | null>>, of = token) => ({
  token: of,
  members: Object.entries(members).map(([id, confirmedLsn]) => ({ id: Number(id), confirmedLsn })),
});
const slotsOf = async (server: ControlledServer) => (await server.query<SlotRow>(slotsSql)).map((row) => row.slot_name);

describe("member slots", () => {
  const cluster = new ServerGroup();
  let primary: ControlledServer;
  let standby: ControlledServer;
  let onPrimary: LocalServer;
  let onStandby: LocalServer;
  before(async () => {
    primary = await cluster.primaryNode(["max_slot_wal_keep_size=32MB"]);
    await primary.query("CREATE TABLE t (i int)");
    standby = await cluster.standbyNode("standby", primary);
    onPrimary = primary.local();
    onStandby = standby.local();
  });
  after(() => cluster.close());

  /** Replay then stays there until the test ends, although the primary's background writer logs a record every 15 s. */
  async function replayNewRowsAndPause(t: TestContext): Promise<void> {
    await primary.query("INSERT INTO t SELECT generate_series(1, 1000)");
    await caughtUp(primary, standby);
    await standby.query("SELECT pg_wal_replay_pause()");
    t.after(() => standby.query("SELECT pg_wal_replay_resume()"));
  }

  it("are created with WAL reserved, also on a standby", async () => {
    await onStandby.maintainSlots(wish({ 1: null, 3: null }));
    const rows = await standby.query<SlotRow>(slotsSql);
    assert.deepEqual(
      rows.map((row) => row.slot_name),
      ["pg_replica_1_4_81", "pg_replica_3_4_81"],
    );
    assert.ok(rows.every((row) => row.lsn !== null && row.wal_status === "reserved"));
  });

  it("F21: advance to the member's confirmed position, never past local replay and never backwards", async (t) => {
    await replayNewRowsAndPause(t);
    const replay = await standby.text("SELECT pg_last_wal_replay_lsn()");
    await onStandby.maintainSlots(wish({ 1: "0/2000100", 3: "FFFF/0" }));
    const advanced = await standby.query<SlotRow>(slotsSql);
    assert.equal(advanced[1]?.lsn, replay);
    // For idle_replication_slot_timeout. Before PostgreSQL 17 nobody counts that.
    const unusedSince = `SELECT coalesce(to_jsonb(s) ->> 'inactive_since', clock_timestamp()::text)
      FROM pg_replication_slots s WHERE slot_name = 'pg_replica_3_4_81'`;
    const since = await standby.text(unusedSince);
    await onStandby.maintainSlots(wish({ 1: null, 3: "FFFF/0" }));
    assert.notEqual(await standby.text(unusedSince), since, "one that stays where it is counts as used");
    await onStandby.maintainSlots(wish({ 1: null, 3: "0/2000100" }));
    assert.deepEqual(await standby.query<SlotRow>(slotsSql), advanced);
  });

  it("are renamed for the next promotion, and retain the WAL from the last restartpoint on", async () => {
    const lsn = await standby.text("SELECT redo_lsn FROM pg_control_checkpoint()");
    const before = (await standby.query<SlotRow>(slotsSql)).map((row) => ({ ...row, lsn }));
    await onStandby.maintainSlots(wish({ 1: null, 3: null }, { term: 5, index: 1 }));
    assert.deepEqual(await slotsOf(standby), ["pg_replica_1_5_1", "pg_replica_3_5_1"]);
    await onStandby.maintainSlots(wish({ 1: null, 3: null }));
    assert.deepEqual(await standby.query<SlotRow>(slotsSql), before);
  });

  it("are dropped with their member, while other slots are kept", async () => {
    await standby.query("SELECT pg_create_physical_replication_slot('backup_tool', true)");
    await onStandby.maintainSlots(wish({ 3: null }));
    assert.deepEqual(await slotsOf(standby), ["backup_tool", "pg_replica_3_4_81"]);
  });

  it("are neither dropped nor advanced while active", async () => {
    await onPrimary.maintainSlots(wish({ 2: null }));
    const name = memberSlotName(2, token);
    await onStandby.follow({ token, dsn: primary.dsn, applicationName: "b", slotName: name });
    await waitFor(
      "the slot to be active",
      async () =>
        (await primary.text(`SELECT active FROM pg_replication_slots WHERE slot_name = '${name}'`)) === "true",
    );
    await onPrimary.maintainSlots(wish({ 2: "0/1000000" }));
    await onPrimary.maintainSlots(wish({}));
    assert.deepEqual(await slotsOf(primary), [name]);
    await onPrimary.maintainSlots(wish({ 2: null }, { term: 5, index: 1 }));
    assert.deepEqual(await slotsOf(primary), [name, "pg_replica_2_5_1"], "its successor is made beside it");
  });

  it("are released from a member's stale connection", async () => {
    const name = memberSlotName(2, token);
    const holder = () => primary.text(`SELECT active_pid FROM pg_replication_slots WHERE slot_name = '${name}'`);
    const before = await holder();
    const free = (noReceiverForMs: number) =>
      onPrimary.maintainSlots({ token, members: [{ id: 2, confirmedLsn: null, noReceiverForMs }] });
    await free(3_600_000);
    assert.equal(await holder(), before, "it is back already, and has not reported that yet");
    await free(0);
    await waitFor("the WAL sender to exit", async () => (await holder()) !== before);
  });

  it("are renamed and advanced even if max_replication_slots is exhausted", async (t) => {
    await onStandby.maintainSlots(wish({ 1: null, 3: null }));
    const spare = "current_setting('max_replication_slots')::int - (SELECT count(*) FROM pg_replication_slots)";
    await standby.query(`SELECT pg_create_physical_replication_slot('own_' || i) FROM generate_series(1, ${spare}) i`);
    const next = { term: 6, index: 1 };
    await onStandby.maintainSlots(wish({ 1: null, 3: null }, next));
    const isMembers = (name: string) => name.startsWith("pg_replica_");
    assert.deepEqual((await slotsOf(standby)).filter(isMembers), ["pg_replica_1_6_1", "pg_replica_3_6_1"]);

    await replayNewRowsAndPause(t);
    await assert.rejects(onStandby.maintainSlots(wish({ 1: "FFFF/0", 2: null, 3: "FFFF/0" }, next)), /in use/);
    const held =
      "SELECT count(*) FROM pg_replication_slots WHERE slot_name LIKE 'pg_replica_%' AND restart_lsn < pg_last_wal_replay_lsn()";
    assert.equal(await standby.text(held), "0", "one that can not be made keeps no other from moving on");
  });

  it("F21: are re-created after losing their WAL", async () => {
    await onPrimary.maintainSlots(wish({ 9: null }));
    for (let round = 0; round < 8; round += 1) {
      await primary.query("INSERT INTO t SELECT generate_series(1, 1000)");
      await primary.query("SELECT pg_switch_wal()");
      // A standby that is behind would lose its slot too, also by the checkpoints that max_wal_size causes.
      const isLevel = `SELECT restart_lsn >= '${await primary.text("SELECT pg_current_wal_flush_lsn()")}'
        FROM pg_replication_slots WHERE slot_name = '${memberSlotName(2, token)}'`;
      await waitFor("the standby's slot to advance", async () => (await primary.text(isLevel)) === "true");
    }
    await primary.query("CHECKPOINT");
    const status = "SELECT wal_status FROM pg_replication_slots WHERE slot_name LIKE 'pg_replica_9_%'";
    assert.equal(await primary.text(status), "lost");
    await onPrimary.maintainSlots(wish({ 9: null }));
    assert.equal(await primary.text(status), "reserved");
  });

  it("release an absent member's WAL only when the volume is nearly full", async () => {
    await caughtUp(primary, standby);
    // A slot begins where the last checkpoint does.
    await standby.query("CHECKPOINT");
    const away = wish({ 1: null, 3: null }, { term: 6, index: 1 });
    const kept = "SELECT min(restart_lsn) FROM pg_replication_slots WHERE slot_name LIKE 'pg_replica_%_6_1'";
    const before = await standby.text(kept);
    await onStandby.maintainSlots(away);
    assert.equal(await standby.text(kept), before);
    const full = { ...away, members: away.members.map((member) => ({ ...member, letGo: true })) };
    await onStandby.maintainSlots(full);
    const after = await standby.text(kept);
    assert.equal(await standby.text(`SELECT '${after}'::pg_lsn - '${before}' > 64 * 1024 * 1024`), "true");
    await onStandby.maintainSlots(full);
    assert.equal(await standby.text(kept), after, "what they hold now is no more than the server has anyway");
  });

  it("release an absent standby's xmin but keep its WAL", async () => {
    const name = memberSlotName(2, token);
    const slot = (what: string) => primary.text(`SELECT ${what} FROM pg_replication_slots WHERE slot_name = '${name}'`);
    await standby.query("ALTER SYSTEM SET hot_standby_feedback = on");
    await standby.query("SELECT pg_reload_conf()");
    await waitFor("the slot to have an xmin", async () => (await slot("xmin IS NOT NULL")) === "true");
    await standby.terminate();
    await waitFor("the slot to be inactive", async () => (await slot("active")) === "false");
    await onPrimary.maintainSlots(wish({ 2: null }));
    assert.equal(await slot("xmin IS NOT NULL"), "true", "it may be back in a moment");
    const held = await slot("restart_lsn");
    const gone = { token, members: [{ id: 2, confirmedLsn: null, hasNoReaders: true }] };
    await onPrimary.maintainSlots(gone);
    assert.equal(await slot("xmin IS NULL"), "true");
    assert.equal(await slot(`restart_lsn <= '${held}'`), "true");
    assert.deepEqual(await slotsOf(primary), [name]);
  });

  it("are taken from a removed member that still streams", async () => {
    const slotName = memberSlotName(7, token);
    await onPrimary.maintainSlots(wish({ 7: null }));
    const former = await cluster.standbyNode("former", primary);
    await former.local().follow({ token, dsn: primary.dsn, applicationName: "pg_replica_7", slotName });
    await primary.waitForTrue(`EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = '${slotName}' AND active)`);
    await onPrimary.maintainSlots(wish({}));
    assert.ok((await slotsOf(primary)).includes(slotName), "a member that is merely unknown keeps streaming");
    await onPrimary.maintainSlots({ ...wish({}), removed: [7] });
    assert.ok(!(await slotsOf(primary)).includes(slotName));
  });
});

describe("a standby without an agent, whose upstream was rebuilt on another branch with the same timeline ID", () => {
  const cluster = new ServerGroup();
  after(() => cluster.close());
  const first = { term: 2, index: 1 };
  const deadlineMs = 10_000;

  it("finds no slot there, and so receives no WAL from that branch", async () => {
    const old = await cluster.primary();
    await old.query("CREATE TABLE t (branch text)");
    const [a, b, c] = [
      await cluster.standbyNode("a", old),
      await cluster.standbyNode("b", old),
      await cluster.standbyNode("c", old),
    ];
    for (const standby of [a, b, c]) await caughtUp(old, standby);
    await old.killAll();

    assert.equal((await a.local().promote(deadlineMs)).timeline, 2);
    await a.open();
    await a.local().maintainSlots(wish({ 2: null }, first));
    const slotName = memberSlotName(2, first);
    await b.local().follow({ token: first, dsn: a.dsn, applicationName: "pg_replica_2", slotName });
    await a.query("INSERT INTO t VALUES ('a')");
    await caughtUp(a, b);

    assert.equal((await c.local().promote(deadlineMs)).timeline, 2, "the same number");
    await c.open();
    await c.query("INSERT INTO t SELECT 'c' FROM generate_series(1, 1000)");
    await a.terminate();
    rmSync(a.pgdata, { recursive: true });
    const logStart = a.log().length;
    await a.initFromBackup(c, ["-R"]);
    await a.startAsNode();
    // Its agent: the marker in its data is that of the promotion of c.
    await a.local().maintainSlots(wish({ 2: null }, { term: 3, index: 1 }));

    const before = await b.text("SELECT pg_last_wal_replay_lsn()");
    await waitFor("b to be refused", () =>
      a.log().slice(logStart).includes(`replication slot "${slotName}" does not exist`),
    );
    assert.equal(await b.text("SELECT pg_last_wal_replay_lsn()"), before);
    assert.equal(await b.text("SELECT string_agg(DISTINCT branch, '') FROM t"), "a");

    // PostgreSQL itself would let it in: both say timeline 2. Such a stream ends too soon for a query to see it.
    const refusedUpTo = b.log().length;
    await a.query(`SELECT pg_create_physical_replication_slot('${slotName}', true)`);
    await waitFor("b to start streaming", () => b.log().slice(refusedUpTo).includes("started streaming WAL"));
  });
});

describe("slots that are renamed after a promotion", () => {
  const cluster = new ServerGroup();
  after(() => cluster.close());

  it("retain the last checkpoint of the old timeline, which a rewind needs", async () => {
    const primary = await cluster.primary();
    const standby = await cluster.standbyNode("standby", primary);
    const local = standby.local();
    await primary.query("CREATE TABLE t (i int)");
    await caughtUp(primary, standby);
    await local.maintainSlots(wish({ 1: "FFFF/0", 3: "FFFF/0" }));
    const redoLsn = await standby.text("SELECT redo_lsn FROM pg_control_checkpoint()");
    const retaining = `SELECT count(*) FROM pg_replication_slots WHERE restart_lsn <= '${redoLsn}'`;
    assert.equal(await standby.text(retaining), "0");

    const next = { ...wish({ 1: null, 3: null }, { term: 5, index: 1 }), predecessor: 3 };
    await local.maintainSlots({ ...next, renamesOnlyPredecessor: true });
    assert.deepEqual(await slotsOf(standby), [memberSlotName(1, token), memberSlotName(3, next.token)]);
    await local.promote(60_000);
    await standby.open();
    await standby.query("CHECKPOINT");
    await local.maintainSlots(next);
    assert.deepEqual(await slotsOf(standby), [memberSlotName(1, next.token), memberSlotName(3, next.token)]);
    assert.equal(await standby.text(retaining), "2");
  });
});
