// What the agent reads from the WAL and writes into slots, through the workers of a real server.
// @postgres 13 18 19
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { after, before, test } from "node:test";
import { parseLsn } from "../../../src/control/values/lsn.js";
import { memberSlotName } from "../../../src/postgres/replication/slots.js";
import type { SlotAccess } from "../../../src/postgres/retention/slot-access-types.js";
import type { LocalServer } from "../../../src/postgres/types.js";
import { storedSlots } from "../../../src/postgres/wal/room-to-start.js";
import { waitFor } from "../../harness/wait.js";
import { withLibrary } from "./library.js";
import { type ControlledServer, ServerGroup } from "./servers.js";

const cluster = new ServerGroup();
const token = { term: 1, index: 1 };
let server: ControlledServer;
let local: LocalServer;
let access: SlotAccess;
/** A position on the timeline before the promotion. */
let firstLsn: string;

before(async () => {
  server = await cluster.primary([...withLibrary("a", cluster), "wal_level=logical", "wal_keep_size=256MB"]);
  const { markerKey } = server;
  firstLsn = await server.text("SELECT redo_lsn FROM pg_control_checkpoint()");
  local = server.local();
  assert(local.slotAccess);
  access = local.slotAccess;
  await local.promote(10_000);
  await local.writeMarker({ token, parent: null, node: "a", markerKey });
  await server.open();
});
after(() => cluster.close());

test("a search across a timeline switch finds removed catalog rows, and ignores those of other tables", async () => {
  const database = Number(await server.text("SELECT oid FROM pg_database WHERE datname = current_database()"));
  const search = async (doneLsn = firstLsn) => {
    await server.query("SELECT pg_switch_wal()");
    await server.query("CHECKPOINT");
    const removals = await access.removedCatalogRows(await access.list(), firstLsn, doneLsn);
    const own = removals.filter((one) => one.database === database && parseLsn(one.lsn) >= parseLsn(doneLsn));
    return Math.max(0, ...own.map(({ xid }) => xid));
  };
  const xidOf = async (statement: string) =>
    Number(await server.text(`WITH done AS (${statement} RETURNING 1) SELECT txid_current() FROM done`));
  await server.query("CREATE TABLE t AS SELECT 1 AS i; COMMENT ON TABLE t IS 'old'");
  const deleter = await xidOf("DELETE FROM t");
  await server.query("VACUUM t");
  assert((await search()) < deleter);
  const { lsn } = await access.list();
  const updater = await xidOf("UPDATE pg_description SET description = 'new' WHERE objoid = 't'::regclass");
  await server.query("VACUUM pg_description");
  assert.deepEqual([await search(), await search(lsn)], [updater, updater]);
});

test("snapshots are read back from the WAL, also across segments, and other content is rejected", async () => {
  const segmentOf = (lsn: string) => parseLsn(lsn) >> 24n;
  for (let hasCrossed = false; !hasCrossed;) {
    const snapshot = randomBytes(1024 * 1024 - 3).toString("hex");
    const logged = await access.logSnapshot(snapshot);
    const listing = await access.list();
    assert((await access.readSnapshot(listing, logged)) === snapshot, `at ${logged.startLsn}`);
    assert.equal(await access.readSnapshot(listing, { ...logged, digest: "00" }), null);
    hasCrossed = segmentOf(logged.startLsn) < segmentOf(logged.endLsn);
  }
  const absent = { startLsn: "F/0", endLsn: "F/1000", bytes: 600, digest: "00" };
  assert.equal(await access.readSnapshot(await access.list(), absent), null);
});

test("an absent member's slot releases its rows after a checkpoint too, and keeps its WAL", async () => {
  const name = memberSlotName(2, token);
  const slot = (what: string) => server.text(`SELECT ${what} FROM pg_replication_slots WHERE slot_name = '${name}'`);
  const maintain = (wish: object) => local.maintainSlots({ token, members: [{ id: 2, confirmedLsn: null, ...wish }] });
  await maintain({});
  const standby = await cluster.standby("standby", server, [`primary_slot_name=${name}`, "hot_standby_feedback=on"]);
  await waitFor("the slot to have an xmin", async () => (await slot("xmin IS NOT NULL")) === "true");
  await standby.terminate();
  await waitFor("the slot to be inactive", async () => (await slot("active")) === "false");
  await server.query("INSERT INTO t VALUES (2)");
  await server.query("CHECKPOINT");
  const restartLsn = await slot("restart_lsn");
  await maintain({ hasNoReaders: true });
  assert.deepEqual([await slot("xmin"), await slot("restart_lsn")], ["null", restartLsn]);

  const catalogXmin = Number(await server.text("SELECT txid_current()"));
  await access.write({ name, restartLsn, catalogXmin });
  await maintain({ hasNoReaders: true });
  const { decodesOnStandby } = await access.list();
  assert.equal(await slot("catalog_xmin"), decodesOnStandby ? String(catalogXmin) : "null");
  await maintain({ hasNoClaim: true });
  assert.deepEqual([await slot("catalog_xmin"), await slot("restart_lsn")], ["null", restartLsn]);
});

test("the slots' files show the positions that the server reports", async () => {
  await server.query("SELECT pg_create_physical_replication_slot('stored', true)");
  await server.query("SELECT pg_create_physical_replication_slot('stored_unused')");
  const restartLsn = await server.text("SELECT restart_lsn FROM pg_replication_slots WHERE slot_name = 'stored'");
  const found = storedSlots(await server.text("SHOW data_directory")).filter(({ name }) => name.startsWith("stored"));
  assert.deepEqual(found, [{ name: "stored", restartLsn, isSynced: false }]);
});

test("a server that has left recovery keeps all its WAL", async () => {
  const { segmentBytes, lsn } = await access.list();
  assert.equal((await access.standbyWal.usage(segmentBytes)).ownLsn, "0/0");
  assert.equal(await access.standbyWal.remove({ segmentBytes, beforeLsn: lsn, keepsUnarchived: false }), 0);
});
