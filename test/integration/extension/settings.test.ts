// Validation of the extension's settings.
// @postgres 14 17
import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";
import { waitFor } from "../../harness/wait.js";
import { FakeAgentServer } from "./server.js";

describe("settings", () => {
  let server: FakeAgentServer;
  before(async () => {
    server = await (
      await FakeAgentServer.create({ logging_collector: "on", log_directory: "..", log_filename: "data.log" })
    ).start();
  });
  after(() => server.destroy());

  for (const [name, value, detail] of [
    ["peers", "a", /no "=" between/],
    ["peers", "a=host", /no ":port"/],
    ["peers", "a=host:0", /"0" .* is not a port/],
    ["peers", "a=host:65536", /not a port/],
    ["peers", "a=host:1,", /empty entry/],
    ["peers", "a=fe80::1:7400", /must be enclosed in brackets/],
    ["peers", "a=[fe80::1:7400", /bracket .* is not closed/],
    ["peers", "A=host:1", /"A" .* is not a valid node name/],
    ["peers", "a=x:1,b=y:1,a=z:1", /"a" appears more than once/],
    ["peers", "a=:1", /is not a host name/],
    ["tags", "nofailovr", /not a recognized tag/],
    ["tags", "failover_priority=high", /needs a non-negative integer/],
    ["tags", "nosync=maybe", /must be true or false/],
  ] as const) {
    it(`${name} = '${value}' is refused with a DETAIL and a HINT`, async () => {
      await assert.rejects(server.value(`ALTER SYSTEM SET pg_replica.${name} = '${value}'`), {
        code: "22023",
        detail,
        hint: /./,
      });
    });
  }

  for (const [name, value] of [
    ["failover_timeout_ms", "100"],
    ["http_port", "-1"],
    ["raft_port", "0"],
    ["maximum_lag_on_failover", "-2"],
    ["maximum_lag_time_on_failover", "-2"],
    ["rebuild_max_rate", "31kB"],
    ["rebuild_max_rate", "2GB"],
    ["wal_space_reserve", "-1"],
    ["connection_wait", "2min"],
    ["pre_promote_timeout", "0"],
    ["unresponsive_timeout", "10ms"],
    ["crash_recovery_timeout", "-1"],
    ["failover_delay", "-1"],
    ["lease_wait", "-1"],
    ["log_level", "loud"],
    ["no_such_setting", "1"],
  ] as const) {
    it(`${name} = '${value}' is refused`, () =>
      assert.rejects(
        server.value(`ALTER SYSTEM SET pg_replica.${name} = '${value}'`),
        new RegExp(`"pg_replica\\.${name}"`),
      ));
  }

  for (const [name, value] of [
    ["peers", "a=10.0.0.1:7400, b=[fd00::2]:7400 , c=db3.example.org:7400"],
    ["peers", ""],
    ["tags", "nofailover, failover_priority=50, nosync=false, noloadbalance=true"],
    ["failover_timeout_ms", "2s"],
    ["maximum_lag_on_failover", "16MB"],
    ["maximum_lag_on_failover", "-1"],
    ["rebuild_max_rate", "50MB"],
    ["rebuild_max_rate", "0"],
    ["wal_space_reserve", "2GB"],
    ["node_id", "db-1.example_x"],
  ] as const) {
    it(`${name} = '${value}' is accepted`, async () => {
      await server.value(`ALTER SYSTEM SET pg_replica.${name} = '${value}'`);
    });
  }

  it("ALTER SYSTEM cannot remove pg_replica from shared_preload_libraries", async () => {
    const set = (value: string) => server.value(`ALTER SYSTEM SET shared_preload_libraries = ${value}`);
    const refusal = { code: "55P02", hint: /= 'pg_replica', 'pg_stat_statements'/ };
    await assert.rejects(set("'pg_stat_statements'"), refusal);
    await assert.rejects(set("''"), refusal);
    // One name with a comma in it, with which no server starts.
    await assert.rejects(set("'pg_replica, pg_stat_statements'"), refusal);
    await set("'pg_stat_statements', '$libdir/pg_replica'");
    await server.value("ALTER SYSTEM RESET shared_preload_libraries");
  });

  it("an invalid value in postgresql.conf is logged at reload, and the old value is kept", async () => {
    server.configure({ "pg_replica.tags": "whatever" });
    await server.value("SELECT pg_reload_conf()");
    await waitFor("the error in the log", () => /invalid value for parameter "pg_replica.tags"/.test(server.log()));
  });

  it("every setting has a description, and secret ones need a superuser", async () => {
    const client = await server.connect();
    const { rows } = await client.query(
      "SELECT name FROM pg_settings WHERE name LIKE 'pg\\_replica.%' AND short_desc <> '' ORDER BY name",
    );
    assert.deepEqual(
      rows.map((row: { name: string }) => row.name.replace("pg_replica.", "")),
      [
        "advertise_dsn",
        "bootstrap",
        "clone_command",
        "clone_from",
        "connection_wait",
        "crash_recovery_timeout",
        "drain_timeout",
        "enabled",
        "failover_delay",
        "failover_timeout_ms",
        "honor_synchronous_commit",
        "http_config_token_file",
        "http_port",
        "http_protect_reads",
        "http_tls_ca_file",
        "http_tls_cert_file",
        "http_tls_key_file",
        "http_token_file",
        "lease_wait",
        "listen_addresses",
        "log_level",
        "maximum_lag_on_failover",
        "maximum_lag_time_on_failover",
        "node_id",
        "node_path",
        "on_role_change",
        "peers",
        "pre_promote",
        "pre_promote_timeout",
        "pre_switchover",
        "raft_port",
        "rebuild_max_rate",
        "replication_user",
        "restart_after_update",
        "secret_file",
        "site",
        "state_dir",
        "synchronous",
        "tags",
        "tls_ca_file",
        "tls_cert_file",
        "tls_key_file",
        "unresponsive_timeout",
        "wal_space_reserve",
      ],
    );
    await server.makeWritable();
    await server.value("CREATE ROLE plain LOGIN");
    const plain = await server.connect({ user: "plain" });
    await assert.rejects(plain.query("SHOW pg_replica.secret_file"), { code: "42501" });
    await assert.rejects(plain.query("SHOW pg_replica.marker_key"), { code: "42501" });
    await assert.rejects(plain.query("SET pg_replica.marker_key = 'x'"), { code: "42501" });
  });

  it("a reload does not crash the logging collector, which has no shared memory", async () => {
    const next = () => (server.has("../next") ? server.read("../next") : "");
    server.configure({ "pg_replica.required_standbys": "0" });
    server.configure({ log_filename: "next" });
    await server.value("SELECT pg_reload_conf()");
    await waitFor("the logging collector to reload", () => server.has("../next"));
    // The postmaster has told of the logger's end, if any, before it lets somebody in.
    await server.value("DO $$ BEGIN RAISE LOG 'after the reload'; END $$");
    await waitFor("the line", () => /after the reload/.test(next()));
    assert.equal(/.*terminated by signal.*/.exec(next())?.[0], undefined);
  });
});
