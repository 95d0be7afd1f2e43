import assert from "node:assert/strict";
import { test } from "node:test";
import { parseFollowerSettings, pgbouncerIni, primaryIni, userList } from "../../../src/cli/routing/pgbouncer/files.js";
import { clientUri } from "../../../src/cli/routing/uri.js";
import { primaryView } from "../http/fake-view.js";

test("the timeouts in a URI follow the lease unless they are given", () => {
  const view = primaryView({ leaseMs: 10_000 });
  assert.match(
    clientUri(view, { dbname: "d" }),
    /keepalives_idle=7&keepalives_interval=1&keepalives_count=3&tcp_user_timeout=10000$/,
  );
  assert.match(
    clientUri(view, { dbname: "d", user: "a&b", driver: "jdbc", socketTimeout: 60 }),
    /^jdbc:postgresql:\/\/10.*\/d\?user=a%26b&targetServerType=primary&.*socketTimeout=60&/,
  );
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
  assert.match(pgbouncerIni(layout), /^server_tls_sslmode = verify-full$/m);
  assert.throws(() => pgbouncerIni({ ...layout, bind: "*\nauth_type = any" }), /cannot use listen address/);
  assert.throws(() => pgbouncerIni({ ...layout, directory: "/a %i" }), /cannot use directory/);
  assert.throws(() => primaryIni({ host: "a user=postgres", port: 1 }), /cannot use host/);
  assert.throws(() => userList([{ name: "a\nb", secret: "s" }]), /cannot use role name/);
  assert.equal(userList([{ name: 'a" "b', secret: "s" }]), '"a"" ""b" "s"\n');
});

test("damaged follower settings are rejected", () => {
  for (const text of [null, "{", '{"port":1,"key":"00","agents":[]}']) assert.equal(parseFollowerSettings(text), null);
});
