import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import pg from "pg";
import { AdminConsole } from "../../../../src/features/proxy/cli/pgbouncer/console.js";

test("a PgBouncer that does not answer fails the request after 2 s, with an error that names it", async (t) => {
  const directory = mkdtempSync(join(tmpdir(), "pgr-"));
  const silent = createServer((socket) => socket.resume()).listen(join(directory, ".s.PGSQL.6432"));
  t.after(() => {
    silent.close();
    rmSync(directory, { recursive: true, force: true });
  });
  await once(silent, "listening");
  await assert.rejects(new AdminConsole(directory, 6432).connect(), {
    message: "its console did not answer a login within 2 s",
  });
});

test("with a recent PgBouncer, busy connections end without query_timeout, which would fail the waiting clients", async (t) => {
  let busy = 1;
  t.mock.method(pg.Client.prototype, "connect", async () => {});
  t.mock.method(pg.Client.prototype, "query", async (command: string) => {
    assert.doesNotMatch(command, /query_timeout/);
    if (command === "SHOW CONFIG") return { rows: [{ key: "transaction_timeout", value: "0" }] };
    if (Number(/^SET transaction_timeout = '(.*)'$/.exec(command)?.[1]) > 0) busy = 0;
    return { rows: command === "SHOW POOLS" ? [{ database: "app", sv_active: busy }] : [] };
  });
  const console = new AdminConsole("/proxy", 6432);
  await console.connect();
  assert.equal(await console.closeBusyServers(performance.now()), 1);
  assert.equal(busy, 0);
});
