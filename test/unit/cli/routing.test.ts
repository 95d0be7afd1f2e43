import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import type { Terminal } from "../../../src/cli/output/terminal.js";
import { buildProgram } from "../../../src/cli/program.js";
import { type HaproxyOptions, haproxyConfig } from "../../../src/cli/routing/haproxy.js";
import { tcpTimeouts } from "../../../src/cli/routing/timeouts.js";
import { clientUri, proxyAdvice } from "../../../src/cli/routing/uri.js";
import {
  pgbouncerIni,
  poolerPaths,
  primaryIni,
  readControllerSettings,
  versionIni,
} from "../../../src/features/proxy/cli/directory/files.js";
import { iniSetting } from "../../../src/features/proxy/cli/directory/ini.js";
import { extraParameters, sessionPolicy } from "../../../src/features/proxy/cli/directory/sessions.js";
import { fakeMember, primaryView } from "../http/fake-view.js";
import { temporaryDir } from "../storage/helpers.js";

test("no generated setting limits a slow peer by default", () => {
  const view = primaryView({ leaseMs: 3000 });
  for (const driver of ["libpq", "jdbc"] as const)
    assert.doesNotMatch(clientUri(view, { dbname: "d", driver }), /tcp_user_timeout|socketTimeout|connectTimeout/);
  const layout = { ...view, directory: "/p", bind: "*", port: 1, poolMode: "session", verifiesServers: false } as const;
  assert.match(pgbouncerIni(layout, "r"), /^query_wait_timeout = 0$.*^tcp_user_timeout = 0$/ms);
  assert.match(pgbouncerIni({ ...layout, socketTimeout: 4 }, "r"), /^tcp_user_timeout = 4000$/m);
});

test("keepalives outlast a network outage of one lease", () => {
  for (const leaseMs of [500, 3000, 10_001, 600_000]) {
    const { intervalSeconds, count } = tcpTimeouts(leaseMs);
    assert((count - 1) * intervalSeconds * 1000 >= leaseMs);
  }
});

test("with a socket timeout of 10 s or more, keepalives outlast an outage of 5 s", () => {
  for (const seconds of [10, 60, 3600]) {
    const { idleSeconds, intervalSeconds, count } = tcpTimeouts(3000, seconds);
    assert((count - 1) * intervalSeconds > 5);
    assert.equal(idleSeconds + count * intervalSeconds, seconds);
  }
});

test("a JDBC URI waits at least 10 s for the answer to its TLS request", () => {
  const uri = (options = {}) => clientUri(primaryView(), { dbname: "d", driver: "jdbc", ...options });
  assert.match(uri(), /&sslResponseTimeout=10000&/);
  assert.match(uri({ connectTimeout: 30 }), /&sslResponseTimeout=30000&/);
});

test("the example HAProxy file is what the command prints", () => {
  const members = ["a", "b", "c"].map((name, at) => fakeMember(at + 1, name, { host: `10.0.0.${at + 1}`, port: 5432 }));
  const defaults = buildProgram({} as Terminal)
    .commands.find((command) => command.name() === "haproxy")
    ?.opts<HaproxyOptions>();
  const printed = haproxyConfig(primaryView({ members, leaseMs: 3000 }), defaults ?? assert.fail());
  assert.deepEqual(printed.match(/bind .*:500\d$/gm), ["bind 127.0.0.1:5000", "bind 127.0.0.1:5001"]);
  const body = (text: string) => text.slice(text.indexOf("global")).trim();
  assert.equal(body(readFileSync("packaging/haproxy/haproxy.cfg", "utf8")), body(printed));
});

test("a URI has the timeouts that are asked for, in whole seconds", () => {
  const view = primaryView();
  assert.match(
    clientUri(view, { dbname: "d", socketTimeout: 10, connectTimeout: 1.5 }),
    /connect_timeout=2&keepalives_idle=1&keepalives_interval=1&keepalives_count=9&tcp_user_timeout=10000$/,
  );
  assert.match(
    clientUri(view, { dbname: "d", user: "a&b", driver: "jdbc", socketTimeout: 60 }),
    /^jdbc:postgresql:\/\/10.*\/d\?user=a%26b&targetServerType=primary&.*socketTimeout=60&/,
  );
});

test("the advice to use a proxy is one line, with the wait of the printed URI", () => {
  assert.match(proxyAdvice({}), /^a new connection waits 20 s for a lost host; .*"pg_replica proxy setup".*$/);
  assert.match(proxyAdvice({ driver: "jdbc" }), /waits 10 s/);
  assert.match(proxyAdvice({ connectTimeout: 2.5 }), /waits 3 s/);
  assert.match(proxyAdvice({ connectTimeout: 0 }), /waits for minutes/);
});

test("max_prepared_statements is set only for a PgBouncer that has it off by default", () => {
  for (const version of ["1.21.0", "1.23.1"]) assert.match(versionIni(version), /^max_prepared_statements = 200$/m);
  for (const version of ["", "1.20.1", "1.24.0"]) assert.doesNotMatch(versionIni(version), /max_prepared_statements/);
});

test("every PgBouncer can reset after each transaction, and only 1.21 does so without DISCARD ALL", () => {
  for (const version of ["", "1.18.0", "1.21.0", "1.22.0", "2.0.0"]) {
    const query = iniSetting(versionIni(version), "server_reset_query") ?? assert.fail();
    assert.equal(iniSetting(versionIni(version), "server_reset_query_always"), "1");
    assert.equal(query.endsWith("DISCARD ALL"), version !== "1.21.0");
    assert(query.length <= 500, "the query must fit into PgBouncer's buffer");
  }
});

test("PgBouncer's own reset is off only where the library is known to guard every pool", () => {
  const running = { version: "1.24.1", extraParameters: "search_path" };
  const policy = (local: string, isGuarded = true) => {
    const { connectQuery, resetsAlways } = sessionPolicy(
      `[databases]\npool_mode = transaction\n${local}`,
      running,
      isGuarded,
    );
    return [!connectQuery.includes("= 'session,"), resetsAlways];
  };
  assert.deepEqual(policy("; pool_mode = session"), [true, false]);
  assert.deepEqual(policy("", false), [true, true]);
  assert.deepEqual(policy("[databases]\nother = host=db"), [true, true]);
  assert.deepEqual(policy("pool_mode = session"), [false, true]);
  assert.deepEqual(policy("[users]\nreports = pool_mode=session"), [true, true]);
  for (const role of ["'it''s'", "x".repeat(500)])
    assert.deepEqual(policy(`[users]\n${role} = pool_mode=session`), [false, true]);
  assert.equal(sessionPolicy("", null, true).resetsAlways, true);
});

test("the connect_query names only what the running PgBouncer keeps, and fits into its buffer", () => {
  const query = (version: string, extraParameters: string, ini = "") =>
    sessionPolicy(ini, { version, extraParameters }, true).connectQuery;
  assert.doesNotMatch(query("1.18.0", "", "track_extra_parameters = search_path"), /statements|search_path/);
  assert.doesNotMatch(query("1.24.1", "it's", "max_prepared_statements = 0"), /statements|it's/);
  assert.match(query("1.26.1", extraParameters.join()), /statements,.*,search_path,.*,statement_timeout'/);
  const many = Array.from({ length: 99 }, (_, at) => `name${at}`).join();
  assert(query("1.21.0", many).length <= 500);
});

test("more parameters are tracked only by a PgBouncer that can, and once the server reports them", () => {
  const tracking = versionIni("1.20.0", "", { tracksMore: true });
  assert.match(tracking, /^track_extra_parameters = .*search_path/m);
  assert.equal(versionIni("1.20.0", tracking), tracking);
  for (const ini of [versionIni("1.20.0"), versionIni("1.18.0", tracking, { tracksMore: true })])
    assert.doesNotMatch(ini, /track_extra_parameters/);
});

test("names and addresses cannot add settings to PgBouncer's files", () => {
  const layout = {
    directory: "/p",
    bind: "*",
    port: 1,
    poolMode: "transaction",
    verifiesServers: true,
    leaseMs: 1,
  } as const;
  assert.match(pgbouncerIni(layout, "r"), /^server_tls_sslmode = verify-full$/m);
  assert.throws(() => pgbouncerIni({ ...layout, bind: "*\nauth_type = any" }, "r"), /cannot use listen address/);
  assert.throws(() => pgbouncerIni({ ...layout, directory: "/a %i" }, "r"), /cannot use directory/);
  assert.throws(() => primaryIni({ host: "a user=postgres", port: 1 }), /cannot use host/);
});

test("missing or damaged controller settings are rejected", async (t) => {
  const directory = await temporaryDir(t);
  assert.equal(readControllerSettings(directory), null);
  for (const text of ["{", '{"port":1,"key":"00","agents":[]}']) {
    writeFileSync(poolerPaths(directory).controller, text);
    assert.equal(readControllerSettings(directory), null);
  }
});

test("a URI requires TLS if every data node does", () => {
  const modesOf = (modes: readonly string[], options = {}) => {
    const nodes = modes.map((mode, at) => fakeMember(at + 1, `n${at}`, { dsn: `host=h${at} sslmode=${mode}` }));
    const view = primaryView({ members: [...nodes, fakeMember(9, "w", { role: "witness", dsn: "" })] });
    const uris = (["libpq", "jdbc"] as const).map((driver) => clientUri(view, { dbname: "d", driver, ...options }));
    return [...new Set(uris.map((uri) => /&ssl[a-z].*/.exec(uri)?.[0] ?? ""))];
  };
  assert.deepEqual(modesOf(["verify-full", "verify-ca", "require"]), ["&sslmode=require"]);
  assert.deepEqual(modesOf(["verify-full", "prefer"]), [""]);
  assert.deepEqual(modesOf(["require"], { sslmode: "disable" }), ["&sslmode=disable"]);
  assert.deepEqual(modesOf(["prefer"], { sslrootcert: "/a&b.crt" }), ["&sslmode=verify-full&sslrootcert=/a%26b.crt"]);
});
