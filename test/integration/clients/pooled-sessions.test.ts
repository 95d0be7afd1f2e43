// On the pooled address, a statement means what it means on a direct connection, or fails with a hint.
// @postgres 13 18

import assert from "node:assert/strict";
import { once } from "node:events";
import { appendFileSync, readFileSync } from "node:fs";
import { after } from "node:test";
import pg from "pg";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import { lookupPassword, poolerPaths } from "../../../src/features/proxy/cli/directory/files.js";
import { iniSetting } from "../../../src/features/proxy/cli/directory/ini.js";
import { TestPooler } from "../../clients/pooler.js";
import { queryValue, withTwoClients } from "../../clients/session-state.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask } from "../../support/checks.js";
import { debianProgram } from "../../support/debian-programs.js";

/** Debian 12's PgBouncer tracks five settings and no statements. */
let old: TestPooler;
let recent: TestPooler;
after(() => Promise.all([old?.stop(), recent?.stop()]));
const { scenario } = useCluster({ names: ["a"], failoverTimeoutMs: 10_000 });

const refusal = (message: RegExp, hint = /primary address/) => ({ code: "0A000", message, hint });

/** Runs `work` on each PgBouncer, with two clients that take turns on one server connection. */
async function onBoth(work: (first: pg.Client, second: pg.Client) => Promise<void>): Promise<void> {
  for (const { config } of [old, recent]) await withTwoClients(config, work);
}

/** Runs a query with some of the driver's steps replaced. */
function runWith(client: pg.Client, text: string, steps: object): Promise<void> {
  return new Promise((resolve, reject) => {
    const callback = (error: unknown) => (error ? reject(error) : resolve());
    client.query(Object.assign(new pg.Query(text), steps, { callback }));
  });
}

scenario("PgBouncer leaves the reset to a server that guards its sessions", async (cluster) => {
  await ask(cluster, "a", "CREATE TABLE notes (id serial PRIMARY KEY, parent int REFERENCES notes)");
  await ask(cluster, "a", "CREATE VIEW fixed AS SELECT 1 AS id");
  old = await TestPooler.start(cluster);
  recent = await TestPooler.startProgram(cluster, debianProgram("pgbouncer", { isUnstable: true }));
  for (const pooler of [old, recent]) {
    const { local, version } = poolerPaths(pooler.directory);
    appendFileSync(local, "default_pool_size = 1\n");
    await pooler.restartPgbouncer();
    assert.match(readFileSync(version, "utf8"), /^server_reset_query_always = 0$/m);
  }
});

scenario("state that would outlast a transaction is refused, also in a function, and none is left", async () => {
  const statements = [
    ["SET app.tenant = 'ann'", /"app.tenant"/, /SET LOCAL in each/],
    ["SET work_mem = '77MB'; SET LOCAL work_mem = '5MB'", /"work_mem"/, /ALTER ROLE/],
    ["SELECT set_config('row_security', 'off', false)", /"row_security"/],
    ["SET extra_float_digits = 0", /"extra_float_digits"/],
    ["SET ROLE pg_monitor", /"role"/, /SET LOCAL ROLE/],
    ["SET SESSION AUTHORIZATION pg_monitor", /"session_authorization"/],
    ["SELECT pg_advisory_lock(1)", /advisory locks/, /pg_advisory_xact_lock/],
    ["SELECT pg_try_advisory_lock_shared(1, 2)", /advisory locks/],
    ["SELECT setseed(0.5)", /setseed/],
    ["LISTEN news", /LISTEN/],
    ["PREPARE mine AS SELECT", /PREPARE/],
    ["DECLARE held CURSOR WITH HOLD FOR SELECT", /WITH HOLD/],
    ["CREATE TEMPORARY TABLE basket ()", /temporary table basket/, /ON COMMIT DROP/],
    ["CREATE TEMPORARY TABLE basket () ON COMMIT DELETE ROWS", /temporary table basket/],
    ["CREATE FUNCTION pg_temp.one() RETURNS int AS 'SELECT 1' LANGUAGE sql", /temporary function/],
  ] as const;
  const state = `SELECT concat_ws(' ', current_user, nullif(current_setting('app.tenant', true), ''), current_setting('work_mem'),
    to_regclass('pg_temp.basket'), (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'), pg_backend_pid())`;
  await onBoth(async (first, second) => {
    const before = await queryValue(second, state);
    for (const [sql, message, hint] of statements) {
      for (const text of [sql, `DO $do$BEGIN EXECUTE $$${sql}$$; END$do$`, `BEGIN; ${sql}; COMMIT`]) {
        await assert.rejects(first.query(text), refusal(message, hint), text);
        await first.query("ROLLBACK");
      }
    }
    await assert.rejects(first.query("SELECT set_config($1, 'ann', false)", ["app.tenant"]), refusal(/"app.tenant"/));
    assert.equal(await queryValue(second, state), before);
  });
});

scenario("state that ends with its transaction, or changes no result, is accepted", async () => {
  const statements = [
    "BEGIN; SET TRANSACTION ISOLATION LEVEL SERIALIZABLE, READ ONLY, DEFERRABLE; COMMIT",
    "BEGIN; SET LOCAL ROLE pg_monitor; SELECT set_config('app.tenant', 'ann', true), pg_advisory_xact_lock(1); COMMIT",
    "BEGIN; SET ROLE pg_monitor; SET app.tenant = 'ann'; RESET app.tenant; RESET ROLE; COMMIT",
    "BEGIN; SAVEPOINT s; SET work_mem = '77MB'; ROLLBACK TO s; DECLARE c CURSOR FOR SELECT; COMMIT",
    "CREATE TEMPORARY TABLE basket (item text PRIMARY KEY) ON COMMIT DROP; INSERT INTO basket VALUES ('tea')",
    "CREATE TEMPORARY TABLE basket (); DROP TABLE basket",
    "SELECT pg_advisory_unlock_all(); CLOSE ALL; UNLISTEN *; RESET ALL",
    "DISCARD ALL",
    "SET search_path = public; SET client_min_messages = error; SET extra_float_digits = 3; SET jit = off",
  ];
  await onBoth(async (first, second) => {
    const state = "SELECT string_agg(setting, ' ' ORDER BY name) FROM pg_settings WHERE context = 'user'";
    const before = await queryValue(second, state);
    for (const sql of statements) await first.query(sql);
    assert.equal(await queryValue(second, state), before);
  });
});

scenario("a client gets neither another's sequence value nor its statements", async () => {
  await onBoth(async (first, second) => {
    await first.query("INSERT INTO notes DEFAULT VALUES");
    await assert.rejects(second.query("SELECT lastval()"), { code: "55000", hint: /RETURNING/ });
    await first.query("SELECT $1::text", ["of the first"]);
    const submit = (connection: pg.Connection) => {
      connection.bind({ values: ["of the second"] }, false);
      connection.execute({}, false);
      connection.sync();
    };
    await assert.rejects(runWith(second, "", { submit }), { code: "26000", hint: /binary_parameters/ });
  });
  await withTwoClients(old.config, async (first, second) => {
    const own = (name: string) => ({ name: "own", text: `SELECT '${name}' AS name` });
    await first.query(own("first"));
    assert.deepEqual((await second.query(own("second"))).rows, [{ name: "second" }]);
    await assert.rejects(first.query(own("first")), { code: "26000", hint: /PgBouncer 1\.21/ });
  });
});

scenario("a shared prepared statement follows a change of its table", async () => {
  await withTwoClients(recent.config, async (first, second) => {
    const query = { name: "all", text: "SELECT * FROM shapes" };
    await first.query("CREATE TABLE shapes AS SELECT 1 AS a");
    for (const _ of [1, 2]) assert.deepEqual((await first.query(query)).rows, [{ a: 1 }]);
    await first.query("ALTER TABLE shapes ADD b int");
    assert.deepEqual((await second.query(query)).rows, [{ a: 1, b: null }]);
  });
});

scenario("each client keeps the settings that PgBouncer tracks, and no other client gets them", async () => {
  for (const { config } of [old, recent])
    await withClient({ ...config, application_name: "shop" }, async (first) => {
      await first.query("RESET ALL; SET TimeZone = 'Asia/Tokyo'");
      const state = "SELECT current_setting('application_name') || ' ' || current_setting('TimeZone')";
      assert.doesNotMatch(String(await withClient(config, (second) => queryValue(second, state))), /shop|Tokyo/);
      assert.equal(await queryValue(first, state), "shop Asia/Tokyo");
    });

  const serializable = "SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL SERIALIZABLE";
  await withClient(old.config, (client) => assert.rejects(client.query(serializable), refusal(/isolation/)));
  await withTwoClients(recent.config, async (first, second) => {
    const state = "SELECT current_setting('transaction_isolation') || ' ' || current_setting('lock_timeout')";
    await first.query(`${serializable}; SET lock_timeout = '5s'`);
    for (const _ of [1, 2]) {
      assert.equal(await queryValue(second, state), "read committed 0");
      assert.equal(await queryValue(first, state), "serializable 5s");
    }
  });
});

scenario("a search_path survives whatever its spelling, or is refused", async (cluster) => {
  const schemas = ["Ann", "ANN", "ann", "é; 'x\\", "select"];
  for (const name of schemas) await ask(cluster, "a", `CREATE SCHEMA "${name}"`);
  await withTwoClients(recent.config, async (first, second) => {
    const use = (client: pg.Client, path: string) =>
      client.query("SELECT set_config('search_path', $1, false)", [path]);
    await use(second, '"Ann"');
    for (const name of schemas) {
      await use(first, `$user, "${name}"`);
      assert.equal(await queryValue(second, "SELECT current_schema"), "Ann");
      assert.equal(await queryValue(first, "SELECT current_schema"), name);
    }
    await use(first, "");
    await second.query("SELECT");
    assert.equal(await queryValue(first, "SELECT current_schema"), null);
    await assert.rejects(use(first, Array(60).fill("ann").join()), { code: "0A000", detail: /too long/ });
  });
  await withClient({ ...recent.config, options: "-c search_path=ann" }, async (client) => {
    assert.equal(await withClient(recent.config, (other) => queryValue(other, "SELECT current_schema")), "public");
    // A direct connection would return to the value in its options.
    for (const sql of ["RESET search_path", "RESET ALL", "DISCARD ALL"])
      await assert.rejects(client.query(sql), refusal(/cannot reset "search_path"/));
    assert.equal(await queryValue(client, "SELECT current_schema"), "ann");
  });
  for (const path of ["ann", "not_yet_created, public"])
    await withClient(old.config, (client) =>
      assert.rejects(client.query(`SET search_path = ${path}`), refusal(/search_path/)),
    );
});

scenario("a client that has set nothing follows a change of the role's defaults", async (cluster) => {
  await withClient(recent.config, async (client) => {
    await ask(cluster, "a", `ALTER ROLE ${cluster.user} IN DATABASE postgres SET lock_timeout = '77s'`);
    const pid = await queryValue(client, "SELECT pg_backend_pid()");
    await ask(cluster, "a", `SELECT pg_terminate_backend(${pid})`);
    await waitFor("PgBouncer to notice", () => /got packet 'E'|server conn crashed/.test(recent.log));
    assert.equal(await queryValue(client, "SHOW lock_timeout"), "77s");
  });
});

scenario("a PgBouncer that cannot keep IntervalStyle refuses it once the database stores intervals", async () => {
  const rails = "SET intervalstyle = iso_8601";
  await withClient(old.config, async (client) => {
    await client.query(rails);
    await client.query("CREATE TABLE calls (length interval)");
    await assert.rejects(client.query(rails), refusal(/"IntervalStyle"/, /ALTER ROLE/));
  });
  await withClient(recent.config, async (client) => {
    await client.query(rails);
    assert.equal(await queryValue(client, "SELECT interval '1 day'::text"), "P1D");
  });
});

/** Sends `rows`, and then more and the end once the server has aborted. With `late` null, ends the COPY at once. */
async function copyIn(client: pg.Client, table: string, rows: string, late: (() => Promise<unknown>) | null, how = "") {
  const stream = client.connection as pg.Connection & { sendCopyFromChunk(chunk: Buffer): void; endCopyFrom(): void };
  const result = runWith(client, `COPY ${table} FROM STDIN ${how}`, { handleCopyInResponse: () => {} }).catch(
    ({ code }) => code,
  );
  await once(stream, "copyInResponse");
  stream.sendCopyFromChunk(Buffer.from(rows));
  if (late !== null) {
    await late();
    stream.sendCopyFromChunk(Buffer.from("1\n"));
  }
  stream.endCopyFrom();
  return result;
}

scenario("a failed COPY gives its server connection back, although its rows keep arriving", async (cluster) => {
  const aborted = "SELECT FROM pg_stat_activity WHERE starts_with(query, 'COPY') AND state = 'idle'";
  const late = () => waitFor("COPY to fail", async () => (await ask(cluster, "a", aborted)).length > 0);
  await onBoth(async (first, second) => {
    const copies = [
      ["notes (id)", `x\n${"1\n".repeat(40_000)}`, late, "22P02"],
      // These fail before the first row is read, and after the last.
      ["fixed", "1\n", late, "42809"],
      ["notes (parent)", "777\n", null, "23503"],
    ] as const;
    for (const [table, rows, pause, code] of copies) {
      assert.equal(await copyIn(first, table, rows, pause), code);
      await second.query("SELECT");
    }
    await first.query("SELECT");
  });
});

scenario("a COPY with a bad binary header gives its server connection back", async () => {
  await onBoth(async (first, second) => {
    const rows = "this is a text file, not a binary one\n";
    const failed = () => once(first.connection, "errorMessage");
    first.on("error", () => {});
    await first.query("BEGIN");
    assert.equal(await copyIn(first, "notes (id)", rows, failed, "BINARY"), "22P04");
    await first.query("ROLLBACK");
    assert.equal(await copyIn(first, "notes (id)", rows, failed, "BINARY"), "22P04");
    await waitFor("the connection to be closed", () => first.connection.stream.destroyed);
    await second.query("SELECT");
  });
});

scenario("the lookup role runs nothing but SET in a query that begins with one", async (cluster) => {
  const user = iniSetting(readFileSync(poolerPaths(recent.directory).config, "utf8"), "auth_user") ?? assert.fail();
  const password = lookupPassword(recent.directory, user) ?? assert.fail();
  await withClient({ ...recent.through(cluster.node("a").port), user, password }, async (client) => {
    await client.query("SET search_path=ann, public;SET TimeZone='UTC';");
    for (const sql of ["SELECT 1", "COMMIT", "DO 'BEGIN END'"])
      await assert.rejects(client.query(`SET search_path=public;${sql};`), { code: "42501", message: /lookup role/ });
  });
});

scenario("a role in session mode keeps its state, and that of the other roles is still refused", async (cluster) => {
  // The older PgBouncer does not look up the password of a role in [users].
  const { local, primary } = poolerPaths(recent.directory);
  const setMode = async (role: string) => {
    appendFileSync(local, `[users]\n${role} = pool_mode=session\n`);
    await waitFor("the controller to read local.ini", () => readFileSync(primary, "utf8").includes(`'${role}'`));
    await recent.restartPgbouncer();
  };
  await setMode("reports");
  await withClient(recent.config, (client) => assert.rejects(client.query("SET ROLE pg_monitor"), refusal(/"role"/)));
  await setMode(cluster.user);
  await withClient(recent.config, async (client) => {
    await client.query("SET ROLE pg_monitor");
    assert.equal(await queryValue(client, "SELECT current_user"), "pg_monitor");
  });
  // The pool has one connection, which PgBouncer resets between these clients.
  const shown = "SELECT current_setting('search_path') || ' ' || current_setting('statement_timeout')";
  const own = "-c search_path=ann -c statement_timeout=7s";
  for (const options of [own, own, "", own])
    assert.equal(
      await withClient({ ...recent.config, options }, (client) => queryValue(client, shown)),
      options === own ? "ann 7s" : '"$user", public 0',
    );
});
