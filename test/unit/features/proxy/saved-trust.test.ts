import assert from "node:assert/strict";
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { type ConnectionOptions, checkServerIdentity } from "node:tls";
import pg from "pg";
import { SavedSettings } from "../../../../src/features/proxy/cli/controller/saved-settings.js";
import {
  type ControllerSettings,
  poolerPaths,
  readControllerSettings,
  versionIni,
} from "../../../../src/features/proxy/cli/directory/files.js";
import { haproxyPaths } from "../../../../src/features/proxy/cli/directory/haproxy-files.js";
import { iniSetting } from "../../../../src/features/proxy/cli/directory/ini.js";
import { type KeyPair, selfSignedKeyPair } from "../../../../src/features/proxy/cli/directory/self-signed.js";
import {
  publicCaFile,
  publicDirectory,
  writePoolerTrust,
  writePublicCa,
  writeRefusalKeyPair,
} from "../../../../src/features/proxy/cli/directory/trust-files.js";
import { Refuser } from "../../../../src/features/proxy/cli/refusal/refuser.js";
import type { Route } from "../../../../src/features/proxy/state/route.js";
import { createAuthority, generateKey } from "../../../../src/transport/pki.js";

const trustOf = (name: string) => ({ ca: `-----BEGIN CERTIFICATE-----${name}`, members: ["a"], coversServers: true });
const plain = { port: 6432, key: "ab", agents: ["http://a:8008"] };
const route = (trust: Route["trust"]) => ({ status: "open", agents: plain.agents, trust }) as unknown as Route;

function proxyDirectory(t: TestContext) {
  const parent = mkdtempSync(join(tmpdir(), "pg_replica-trust-"));
  t.after(() => rmSync(parent, { recursive: true }));
  const directory = join(parent, "proxy");
  mkdirSync(directory);
  const paths = poolerPaths(directory);
  const write = (settings: ControllerSettings) => writeFileSync(paths.controller, JSON.stringify(settings));
  return { directory, paths, write, savedTrust: () => readControllerSettings(directory)?.trust };
}

test("a controller takes its first CA only when told to, and later ones from the route", (t) => {
  const { directory, write, savedTrust } = proxyDirectory(t);
  write(plain);
  const settings = new SavedSettings(directory, plain, () => {});
  settings.update(route(trustOf("first")));
  assert.equal(savedTrust(), undefined);
  settings.update(route(trustOf("first")), trustOf("first"));
  assert.deepEqual(savedTrust(), trustOf("first"));
  settings.update(route(trustOf("second")));
  assert.deepEqual([settings.current.trust, savedTrust()], [trustOf("second"), trustOf("second")]);
});

test("neither a route nor a rewritten file takes a controller back to plain HTTP", (t) => {
  const { directory, write, savedTrust } = proxyDirectory(t);
  const verifying = { ...plain, trust: trustOf("first") };
  write(verifying);
  const settings = new SavedSettings(directory, verifying, () => {});
  settings.update(route(undefined));
  write(plain);
  settings.update(undefined);
  assert.deepEqual([settings.current.trust, savedTrust()], [verifying.trust, verifying.trust]);
});

test("a controller leaves a file alone that has another key", (t) => {
  const { directory, write, savedTrust } = proxyDirectory(t);
  write({ ...plain, key: "cd" });
  const settings = new SavedSettings(directory, { ...plain, trust: trustOf("first") }, () => {});
  assert.equal(settings.update(route(trustOf("second"))), false);
  assert.equal(savedTrust(), undefined);
});

test("PgBouncer verifies the servers while the cluster's CA covers them, unless it has --server-ca", (t) => {
  const { directory, paths } = proxyDirectory(t);
  const read = () => readFileSync(paths.version, "utf8");
  const mode = () => iniSetting(read(), "server_tls_sslmode");
  writeFileSync(paths.version, versionIni());
  assert.deepEqual([writePoolerTrust(directory, trustOf("first")), mode()], [true, "verify-ca"]);
  writeFileSync(paths.version, versionIni("1.22.0", read()));
  assert.deepEqual([writePoolerTrust(directory, trustOf("first")), mode()], [false, "verify-ca"]);
  assert.equal(writePoolerTrust(directory, trustOf("second")), true);
  assert.equal(readFileSync(iniSetting(read(), "server_tls_ca_file") ?? "", "utf8"), trustOf("second").ca);
  assert.deepEqual([writePoolerTrust(directory, { ...trustOf("x"), coversServers: false }), mode()], [true, undefined]);
  writeFileSync(paths.config, `server_tls_ca_file = ${paths.serverCa}\n`);
  assert.deepEqual([writePoolerTrust(directory, trustOf("second")), mode()], [false, undefined]);
  assert.equal(iniSetting(read(), "max_prepared_statements"), "200");
});

test("every user can read the copy of the CA for applications", (t) => {
  const { directory } = proxyDirectory(t);
  mkdirSync(publicDirectory(directory));
  writePublicCa(directory, trustOf("first"));
  assert.equal(statSync(publicCaFile(directory)).mode & 0o777, 0o644);
});

test("a client with that copy is told why it is refused, also if PgBouncer has the operator's certificate", async (t) => {
  const { directory, paths } = proxyDirectory(t);
  mkdirSync(publicDirectory(directory));
  writeFileSync(join(directory, "ca.key"), generateKey());
  const trust = { ...trustOf(""), ca: await createAuthority(join(directory, "ca.key")) };
  // As `proxy setup` does, before the controller starts.
  writePublicCa(directory, trust);
  const runController = ({ cert, key }: KeyPair) => {
    writeFileSync(paths.cert, cert);
    writeFileSync(paths.key, key);
    writeRefusalKeyPair(directory, trust);
    writePublicCa(directory, trust);
    return readFileSync(publicCaFile(directory), "utf8");
  };
  const operators = selfSignedKeyPair("pool.example.com", "pool.example.com");
  const ca = runController(operators);
  assert.equal(runController(operators), ca);
  assert.doesNotMatch(ca, /PRIVATE KEY/);

  for (const server of new Refuser(directory, () => "the reason").listen(assert.fail)) t.after(() => server.close());
  symlinkSync(haproxyPaths(directory).refusal, join(directory, ".s.PGSQL.5000"));
  const ssl: ConnectionOptions = { ca, checkServerIdentity: (_, peer) => checkServerIdentity("127.0.0.1", peer) };
  const client = new pg.Client({ host: directory, port: 5000, user: "app", ssl });
  await assert.rejects(client.connect(), { code: "57P03" });

  runController(selfSignedKeyPair());
  assert.equal(existsSync(paths.refusalKeyPair), false);
});
