// Settings that a database owner makes with ALTER DATABASE do not affect the agent's logins. workers.test.ts has the same
// test for the workers.
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { withConnection } from "../../../src/postgres/client/connection.js";
import { waitFor } from "../../harness/wait.js";
import { type ControlledServer, ServerGroup } from "./servers.js";

const question = `SELECT current_user::text AS name, current_setting('is_superuser') AS super,
  current_setting('search_path') AS path, current_setting('statement_timeout') AS timeout,
  current_setting('transaction_isolation') AS isolation`;
const wanted = { name: "postgres", super: "on", path: "pg_catalog", timeout: "0", isolation: "read committed" };

const limited = "SELECT name FROM pg_settings WHERE name ~ '^(idle_session|transaction)_timeout$' AND setting <> '0'";

const cluster = new ServerGroup();
let server: ControlledServer;
before(async () => {
  server = await cluster.primary();
  await server.query("CREATE ROLE low");
  await server.query("CREATE ROLE owner LOGIN");
  await server.query("ALTER DATABASE postgres OWNER TO owner");
  const owner = await server.connect({ user: "owner" });
  for (const setting of [
    "role = low",
    "search_path = public, pg_catalog",
    "log_parameter_max_length_on_error = -1",
    "statement_timeout = '1 h'",
    "timezone = 'Asia/Tokyo'",
    "datestyle = German",
    "default_transaction_isolation = serializable",
    ...(await timeouts()),
    // Nobody gets in any more, superusers neither.
    "local_preload_libraries = 'not there'",
  ]) {
    await owner.query(`ALTER DATABASE postgres SET ${setting}`);
  }
  await owner.end();
  await assert.rejects(server.connect(), /could not access file/);
});
after(() => cluster.close());

/** Those that end sessions, as far as this PostgreSQL has them. */
async function timeouts(): Promise<string[]> {
  const names = "'idle_session_timeout', 'transaction_timeout'";
  const rows = await server.query(`SELECT name FROM pg_settings WHERE name IN (${names})`);
  return rows.map(({ name }) => `${name} = '1 h'`);
}

const ask = (text: string, values: unknown[] = []) =>
  withConnection(server.dsn, {}, async (client) => (await client.query(text, values)).rows);

test("a connection ignores the database's settings", async () => {
  assert.deepEqual(await ask(question), [wanted]);
  assert.deepEqual(await ask(limited), []);
  const time = "2026-01-02 03:04:05+00";
  assert.deepEqual(await ask(`SELECT '${time}'::timestamptz::text AS time`), [{ time }]);
  // Verifiers are parameters.
  await assert.rejects(ask("SELECT 1 / length($1::text) - length($1::text) / 0", ["a-verifier"]), /division by zero/);
  await ask("DO $$ BEGIN RAISE LOG 'after the error'; END $$");
  await waitFor("the next log line", () => /after the error/.test(server.log()));
  assert.doesNotMatch(server.log(), /a-verifier/);
});

test("the agent connects although its role's session_preload_libraries is missing", async () => {
  await ask("ALTER ROLE current_user SET session_preload_libraries = 'not there'");
  assert.deepEqual(await ask(question), [wanted]);
});
