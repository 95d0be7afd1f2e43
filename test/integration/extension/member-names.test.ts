// A role for backups can not stream as a member of the cluster, whose confirmations let commits be acknowledged.
import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";
import { Server } from "./server.js";

const denied = { code: "42501", message: /may not replicate as/ };

describe("the names of members in replication", () => {
  let server: Server;
  before(async () => {
    server = await (await Server.create({ "pg_replica.replication_user": "replicator" })).start();
    await server.makeWritable();
    await server.value("CREATE ROLE replicator LOGIN REPLICATION");
    await server.value("CREATE ROLE backup LOGIN REPLICATION");
  });
  after(() => server.destroy());

  for (const replication of ["true", "database"]) {
    it(`are for superusers and the role of the members (replication=${replication})`, async () => {
      for (const name of ["pg_replica_2", "PG_Replica_2"]) {
        await assert.rejects(server.walsender("backup", name, replication), denied);
      }
      for (const [user, name] of [
        ["backup", "nightly"],
        ["backup", "pg_replica clone"],
        ["replicator", "pg_replica_2"],
        ["postgres", "pg_replica_2"],
      ] as const) {
        await (await server.walsender(user, name, replication)).end();
      }
    });
  }

  it("cannot be taken later by a session that began under another name", async () => {
    for (const change of [
      "SET application_name = 'pg_replica_2'",
      "SELECT set_config('application_name', 'pg_replica_2', false)",
      "BEGIN; SET application_name = 'pg_replica_2'; COMMIT",
      "BEGIN; SET application_name = 'pg_replica_2'; SET LOCAL application_name = 'x'; COMMIT",
    ]) {
      const client = await server.walsender("backup", "nightly", "database");
      await assert.rejects(client.query(change), denied, change);
      await assert.rejects(client.query("SELECT 1"), "the session has ended");
    }
  });

  it("are no matter for sessions that do not replicate", async () => {
    const client = await server.connect("backup");
    await client.query("SET application_name = 'pg_replica_2'");
  });
});
