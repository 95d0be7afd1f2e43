// Sessions of a standby that share a snapshot, as those of pg_dump --jobs do.
// No release of 13 has the fix.
// @postgres 13
import assert from "node:assert/strict";
import { after, it } from "node:test";
import { caughtUp, ServerGroup } from "../postgres/servers.js";

const group = new ServerGroup();
after(() => group.close());

it("a shared snapshot never hides committed rows on a standby, and only an unsafe one is refused", async () => {
  const primary = await group.primaryNode();
  const standby = await group.standbyNode("standby", primary);
  await primary.query("CREATE TABLE orders (n int); CREATE TABLE other (n int)");
  const [writer, exporter, importer] = [await primary.connect(), await standby.connect(), await standby.connect()];
  const insertInSubtransactions = (count: number) =>
    writer.query(`DO $$ BEGIN FOR n IN 1..${count} LOOP
      BEGIN INSERT INTO orders VALUES (n); EXCEPTION WHEN unique_violation THEN END; END LOOP; END $$`);
  const readShared = async () => {
    // This commit flushes the open transaction's WAL, and puts that transaction below the snapshot's xmax.
    await primary.query("INSERT INTO other VALUES (1)");
    await caughtUp(primary, standby);
    await exporter.query("BEGIN ISOLATION LEVEL REPEATABLE READ");
    const [{ id }] = (await exporter.query("SELECT pg_export_snapshot() AS id")).rows;
    try {
      await importer.query(`BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '${id}'`);
      return (await importer.query("SELECT count(*) FROM orders")).rows[0].count;
    } finally {
      for (const client of [importer, exporter]) await client.query("ROLLBACK");
    }
  };

  await writer.query("BEGIN");
  await insertInSubtransactions(10);
  assert.equal(await readShared(), "0");

  await insertInSubtransactions(90);
  // A release with the fix imports this snapshot too.
  await readShared().then(
    (count) => assert.equal(count, "0"),
    (error) => assert.match(`${error.code} ${error.hint}`, /^55000 Run pg_dump without --jobs/),
  );

  await writer.query("COMMIT");
  assert.equal(await readShared(), "100");
  for (const client of [writer, exporter, importer]) await client.end();
});
