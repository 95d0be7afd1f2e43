// What the owner of a database, who is no superuser, sets for all who come into it does not reach the agents' sessions.
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import pg from "pg";
import { LoginSession } from "../../../src/postgres/access/login-session.js";
import { withConnection } from "../../../src/postgres/client/connection.js";
import { createLocalServer } from "../../../src/postgres/local-server.js";
import { bindir, osUser, TestCluster, type TestServer, until } from "./servers.js";

const question = `SELECT current_user::text AS name, current_setting('is_superuser') AS super,
  current_setting('search_path') AS path, current_setting('statement_timeout') AS timeout,
  current_setting('transaction_isolation') AS isolation`;
const wanted = { name: osUser, super: "on", path: "pg_catalog", timeout: "0", isolation: "read committed" };

const limited = "SELECT name FROM pg_settings WHERE name ~ '^(idle_session|transaction)_timeout$' AND setting <> '0'";

const cluster = new TestCluster();
let server: TestServer;
before(async () => {
  server = await cluster.primary();
  await server.sql("CREATE ROLE low");
  await server.sql("CREATE ROLE owner LOGIN");
  await server.sql("ALTER DATABASE postgres OWNER TO owner");
  const owner = new pg.Client({ host: server.directory, port: server.port, user: "owner", database: "postgres" });
  await owner.connect();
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
  await assert.rejects(server.client(), /could not access file/);
});
after(() => cluster.close());

/** Those that end sessions, as far as this PostgreSQL has them. */
async function timeouts(): Promise<string[]> {
  const names = "'idle_session_timeout', 'transaction_timeout'";
  const rows = await server.sql(`SELECT name FROM pg_settings WHERE name IN (${names})`);
  return rows.map(({ name }) => `${name} = '1 h'`);
}

function agentSession(): LoginSession {
  return new LoginSession({
    purpose: "test",
    socketDirectory: server.directory,
    port: server.port,
    dsn: () => server.dsn,
    markerKey: "",
    connectDeadlineMs: 10_000,
    queryDeadlineMs: 10_000,
  });
}

test("the agent's session with its own server", async () => {
  const session = agentSession();
  try {
    assert.deepEqual(await session.query(question), [wanted]);
    assert.deepEqual(await session.query(limited), []);
    const time = "2026-01-02 03:04:05+00";
    assert.deepEqual(await session.query(`SELECT '${time}'::timestamptz::text AS time`), [{ time }]);
    // Keys and verifiers are parameters.
    await assert.rejects(session.query("SELECT 1 / length($1::text) - length($1::text) / 0", ["the-marker-key"]));
    // What belongs to the error is written with it, the statement last.
    await until("the log tells of the error", () => /ERROR: +division by zero/.test(server.logLines.join("")));
    await session.query("DO $$ BEGIN RAISE LOG 'after the error'; END $$");
    await until("the log goes on", () => /after the error/.test(server.logLines.join("")));
    assert.doesNotMatch(server.logLines.join(""), /the-marker-key|STATEMENT: +SELECT 1 \//);
  } finally {
    session.close();
  }
});

test("the agent gets in where a library that is to be loaded for its role is missing", async () => {
  const [before, after] = [agentSession(), agentSession()];
  try {
    await before.query("ALTER ROLE current_user SET session_preload_libraries = 'not there'");
    assert.deepEqual(await after.query(question), [wanted]);
    assert.deepEqual((await withConnection(server.dsn, {}, (peer) => peer.query(question))).rows, [wanted]);
  } finally {
    await before.query("ALTER ROLE current_user RESET session_preload_libraries");
    before.close();
    after.close();
  }
});

test("a look at another node's server", async () => {
  await withConnection(server.dsn, {}, async (client) => {
    assert.deepEqual((await client.query(question)).rows, [wanted]);
    assert.deepEqual((await client.query(limited)).rows, []);
  });
});

test("the agent comes as another role as soon as its connection string names one, and the old one can go", async () => {
  const admin = agentSession();
  const options = {
    ...{ socketDirectory: server.directory, port: server.port, pgdata: server.pgdata, bindir, markerKey: "" },
    dsn: "user=first",
    log: () => undefined,
    askReplay: () => Promise.reject(new Error("no agent, no supervisor")),
  };
  const local = createLocalServer(options);
  const look = async () => {
    const { reachable, why } = await local.observe();
    assert.ok(reachable, why ?? "");
  };
  try {
    await admin.query("CREATE ROLE first SUPERUSER LOGIN");
    await look();
    await admin.query("CREATE ROLE second SUPERUSER LOGIN");
    options.dsn = "user=second";
    await look();
    await admin.query("DROP ROLE first");
    await look();
  } finally {
    await local.close();
    admin.close();
  }
});
