import assert from "node:assert/strict";
import { test } from "node:test";
import { proxyCaFile } from "../../../src/cli/routing/tls.js";
import { clientUri } from "../../../src/cli/routing/uri.js";
import { addressNames, driverNames, type UriOptions } from "../../../src/cli/routing/uri-options.js";
import type { ProxyView } from "../../../src/control/view/node-view.js";
import { proxyDirectory } from "../../../src/features/proxy/cli/directory/default.js";
import { publicCaFile } from "../../../src/features/proxy/cli/directory/trust-files.js";
import { fakeMember, primaryView } from "../http/fake-view.js";

const members = ["a", "b"].map((host, at) => fakeMember(at + 1, host, { host, port: at + 1, dsn: "sslmode=require" }));

function pooler(host: string): ProxyView {
  return {
    name: host,
    host,
    isConnected: true,
    isLocal: false,
    pooledPort: 30,
    poolMode: "transaction",
    pgbouncerVersion: "1.24.1",
  };
}

const proxy = (host: string, changes: Partial<ProxyView> = {}) => ({
  ...pooler(host),
  primaryPort: 10,
  readPort: 20,
  ...changes,
});
const local = proxy("127.0.0.1", { isLocal: true });

function print(options: Partial<UriOptions>, proxies: readonly ProxyView[] = [proxy("p"), proxy("q")]) {
  const notes: string[] = [];
  const view = primaryView({ members, proxies, primary: "b" });
  const uri = clientUri(view, { dbname: "d", user: "u", ...options }, (text) => notes.push(text));
  return { uri: uri.replaceAll(/&keepalives_\w+=\d+/g, ""), notes: notes.join("\n") };
}

test("each driver gets the primary address in its own form", () => {
  const libpq = "target_session_attrs=read-write&connect_timeout=20&sslmode=require";
  for (const [driver, expected] of [
    ["libpq", `postgresql://u@p:10,q:10/d?${libpq}`],
    ["sqlalchemy", `postgresql://u@/d?host=p,q&port=10,10&${libpq}`],
    ["django", `postgresql://u@/d?host=p,q&port=10,10&${libpq}`],
    ["rails", `postgresql:d?host=p,q&port=10,10&username=u&${libpq}`],
    ["asyncpg", "postgresql://u@/d?host=p,q&port=10,10&sslmode=require"],
    ["node-postgres", "postgresql://u@p:10/d?sslmode=no-verify"],
    ["postgres.js", "postgresql://u@p:10,q:10/d?target_session_attrs=primary&connect_timeout=20&sslmode=require"],
  ] as const) {
    assert.equal(print({ address: "primary", driver }).uri, expected);
  }
});

test("the URI of one proxy has no parameter but those for TLS, and those that an option asks for", () => {
  for (const [address, port] of [
    ["primary", 10],
    ["read", 20],
    ["pooled", 30],
  ] as const) {
    for (const driver of ["libpq", "sqlalchemy", "django", "rails", "asyncpg", "postgres.js"] as const) {
      const view = primaryView({ members, proxies: [local] });
      const uri = clientUri(view, { dbname: "d", user: "u", address, driver });
      assert.equal(uri, `postgresql://u@127.0.0.1:${port}/d?sslmode=require`);
    }
  }
  const one = { address: "primary", proxy: ["p"] } as const;
  assert.equal(
    print({ ...one, driver: "jdbc" }).uri,
    "jdbc:postgresql://p:10/d?user=u&sslResponseTimeout=20000&sslmode=require",
  );
  assert.match(
    print({ ...one, connectTimeout: 3, socketTimeout: 9 }).uri,
    /\?connect_timeout=3&tcp_user_timeout=9000&ssl/,
  );
});

test("every URI of a proxy on another host comes with a warning, and that of a local one does not", () => {
  const warning = /machine is lost.*never try a second host.*application's host/s;
  for (const driver of driverNames) {
    for (const address of addressNames) {
      assert.match(print({ address, driver }).notes, warning);
      assert.match(print({ address, driver, proxy: ["unknown"] }, [local]).notes, warning);
      assert.doesNotMatch(print({ address, driver }, [local]).notes, warning);
      assert.doesNotMatch(print({ address, driver, proxy: ["::1"] }).notes, warning);
    }
  }
  assert.match(print({ address: "primary" }, [local, proxy("p")]).notes, /add --proxy 127.0.0.1:10/);
});

test("of local proxies with different ports, a URI names one, and a note names the others", () => {
  const { uri, notes } = print({ address: "primary" }, [local, { ...local, name: "other", primaryPort: 11 }]);
  assert.equal(uri, "postgresql://u@127.0.0.1:10/d?sslmode=require");
  assert.match(notes, /for proxy "other", add --proxy 127.0.0.1:11/);
});

test("the read and pooled addresses do not ask for a writable server", () => {
  for (const driver of ["libpq", "jdbc", "postgres.js"] as const) {
    assert.match(print({ address: "read", driver }).uri, /p:20,q:20\/(?!.*target)/);
    assert.match(print({ address: "pooled", driver }).uri, /p:30,q:30\/(?!.*target)/);
  }
});

test("a URI lists the proxies that serve its address to other hosts, connected ones first", () => {
  const proxies = [local, proxy("p", { isConnected: false }), proxy("q"), pooler("r")];
  assert.match(print({ address: "primary" }, proxies).uri, /@q:10,p:10\//);
  assert.match(print({ address: "pooled" }, proxies).uri, /@q:30,r:30,p:30\//);
  assert.match(print({ address: "read" }, [local, local]).uri, /@127.0.0.1:20\//);
  assert.throws(() => print({ address: "read" }, [pooler("r")]), /no proxy that serves the read address/);
});

test("--proxy takes names and IP addresses, with or without a port", () => {
  const { uri } = print({ address: "primary", proxy: ["p", "x", "y:7", "::1", "[::2]:8"] });
  assert.match(uri, /@p:10,x:5000,y:7,\[::1\]:5000,\[::2\]:8\//);
  for (const text of ["", "a:0", "a:65536", "a:b", "a/b", "[a]"]) {
    assert.throws(() => print({ address: "primary", proxy: [text] }), /invalid --proxy/);
  }
  assert.throws(() => print({ proxy: ["p"] }), /needs --address/);
});

test("a pooled address comes with the limits of its oldest PgBouncer", () => {
  const proxies = [proxy("p"), proxy("q", { pgbouncerVersion: "1.18.0" })];
  assert.match(print({ address: "pooled" }, proxies).notes, /^.*prepared.*1\.18.*\n.*--address primary$/m);
  assert.doesNotMatch(print({ address: "pooled", proxy: ["p"] }, proxies).notes, /prepared/);
});

test("a CA certificate verifies the host name, except through HAProxy", () => {
  assert.match(print({ address: "pooled", sslrootcert: "c" }).uri, /sslmode=verify-full/);
  const { uri } = print({ address: "read", driver: "node-postgres", sslrootcert: "c" });
  assert.match(uri, /\?uselibpqcompat=true&sslmode=verify-ca&sslrootcert=c$/);
});

test("if the nodes verify one another, a URI verifies the server on every route, and says which file the client needs", () => {
  const tlsOf = (options: Partial<UriOptions>, dsn = "sslmode=verify-full sslrootcert=/n.crt") => {
    const view = primaryView({ members: members.map((member) => ({ ...member, dsn })), proxies: [proxy("p"), local] });
    const notes: string[] = [];
    const uri = clientUri(view, { dbname: "d", coversLoopback: true, ...options }, (text) => notes.push(text));
    const parameters = new URLSearchParams(uri.split("?")[1]);
    const note = /^(copy|put|this URL does not verify)/m.exec(notes.join("\n"))?.[0];
    return [parameters.get("sslmode"), parameters.get("sslrootcert"), note];
  };
  assert.equal(proxyCaFile, publicCaFile(proxyDirectory));
  assert.deepEqual(tlsOf({}), ["verify-full", "/n.crt", "copy"]);
  assert.deepEqual(tlsOf({}, "sslmode=verify-ca"), ["verify-ca", null, "copy"]);
  assert.deepEqual(tlsOf({ address: "pooled" }), ["verify-full", proxyCaFile, "put"]);
  for (const driver of driverNames) {
    assert.deepEqual(tlsOf({ address: "primary", driver }), ["verify-ca", "/n.crt", "copy"]);
    for (const address of addressNames)
      assert.deepEqual(tlsOf({ address, driver, proxy: ["127.0.0.1"] }), ["verify-full", proxyCaFile, undefined]);
  }
  const foreignCa = { address: "read", proxy: ["127.0.0.1"], coversLoopback: false } as const;
  assert.deepEqual(tlsOf(foreignCa), ["verify-ca", proxyCaFile, undefined]);
  assert.deepEqual(tlsOf({ sslmode: "require" }), ["require", null, undefined]);
  assert.deepEqual(tlsOf({}, "sslmode=require"), ["require", null, "this URL does not verify"]);
});

test("what a driver cannot express is an error or a warning", () => {
  const nodePostgres = { driver: "node-postgres", address: "primary" } as const;
  assert.throws(() => print({ driver: "node-postgres" }), /takes one host/);
  assert.match(print(nodePostgres).notes, /fails while p:10 is down.*--proxy 127.0.0.1/);
  assert.throws(() => print({ ...nodePostgres, sslmode: "prefer" }), /no TLS mode/);
  assert.throws(() => print({ ...nodePostgres, dbname: "a?" }), /database name/);
  assert.throws(() => print({ driver: "asyncpg", connectTimeout: 3 }), /cannot express --connect-timeout/);
  assert.match(print({ driver: "asyncpg" }).uri, /host=b,a&port=2,1/);
  assert.match(print({ driver: "asyncpg" }).notes, /standby; use --address primary/);
  assert.match(print({ driver: "postgres.js", sslrootcert: "c" }).notes, /Postgres.js 3 cannot read sslrootcert/);
});
