// What a standby cluster can learn about the promotion of a server without pg_replica.

import assert from "node:assert/strict";
import { test } from "node:test";
import { inspectServer } from "../../../src/postgres/standby/remote.js";
import { findPlace, Server } from "../../harness/server.js";

test("a promoted standby counts as a failover, but a server that has replayed only older commits does not", async (t) => {
  const create = async () => {
    const server = new Server(await findPlace());
    t.after(() => server.destroy());
    return server;
  };
  const [primary, standby, restored] = [await create(), await create(), await create()];
  await primary.init({ wal_keep_size: "128MB", autovacuum: "off" });
  await primary.start();
  for (const copy of [standby, restored]) await copy.initFromBackup(primary, ["-R"]);
  await standby.start();
  await primary.query("CREATE TABLE t ()");
  await restored.start();
  for (const copy of [standby, restored]) {
    await copy.waitForTrue("to_regclass('t') IS NOT NULL");
    await copy.query("SELECT pg_promote()");
  }
  const { failedOverAt, history } = await inspectServer(standby.dsn);
  assert.deepEqual([failedOverAt], history.ancestors);
  assert.equal((await inspectServer(restored.dsn)).failedOverAt, undefined);
});
