// When the controller lets PgBouncer do without its own reset.
import assert from "node:assert/strict";
import { mkdtempDisposableSync, readFileSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { poolerPaths, versionIni } from "../../../../src/features/proxy/cli/directory/files.js";
import { iniSetting } from "../../../../src/features/proxy/cli/directory/ini.js";
import { AdminConsole } from "../../../../src/features/proxy/cli/pgbouncer/console.js";
import { Pooler } from "../../../../src/features/proxy/cli/pgbouncer/pgbouncer.js";
import { Watchdog } from "../../../../src/features/proxy/cli/processes/watchdog.js";
import { readInputs, writeDirectory } from "../../../../src/features/proxy/cli/setup/generate.js";
import type { PoolerGoal, RouteNode } from "../../../../src/features/proxy/state/route.js";

test("a PgBouncer that has tracked more than an earlier library reports keeps its reset until it restarts", async (t) => {
  using directory = mkdtempDisposableSync(join(tmpdir(), "pooler-"));
  const paths = poolerPaths(directory.path);
  let tracked = "";
  for (const method of ["connect", "finishLogins", "pause", "resume", "isPointedAt", "closeBusyServers"] as const)
    t.mock.method(AdminConsole.prototype, method, async () => {});
  t.mock.method(AdminConsole.prototype, "version", async () => "1.24.1");
  t.mock.method(AdminConsole.prototype, "settings", async () => ({ track_extra_parameters: tracked }));
  t.mock.method(Watchdog.prototype, "arm", async () => {});
  writeFileSync(paths.version, versionIni());

  /** Starts a controller, and returns server_reset_query_always once that serves the primary. */
  async function resetAfterStart(pgbouncerPid: number, guardsPools: boolean, isUpgraded = false) {
    writeFileSync(paths.pid, `${pgbouncerPid}\n`);
    const primary = { name: "a", host: "db1", port: 5432 };
    const pooler = new Pooler(directory.path, 6432, () => {});
    pooler.heard({ node: { name: "a", ...(guardsPools && { guardsPools }) } as RouteNode, isUpgraded });
    await pooler.converge({ primary, paused: false, isConfirmed: true } as PoolerGoal, primary);
    return iniSetting(readFileSync(paths.version, "utf8"), "server_reset_query_always");
  }

  tracked = "IntervalStyle";
  assert.equal(await resetAfterStart(100, false), "1");
  assert.equal(await resetAfterStart(100, true), "0");

  tracked = "IntervalStyle, search_path";
  assert.equal(await resetAfterStart(200, false), "1");
  for (const _ of [1, 2]) assert.equal(await resetAfterStart(200, true), "1");
  assert.equal(await resetAfterStart(300, true), "0");

  // A failover could still lead to the earlier library.
  assert.doesNotMatch(readFileSync(paths.version, "utf8"), /search_path/);
  await resetAfterStart(300, true, true);
  assert.match(readFileSync(paths.version, "utf8"), /search_path/);
});

test("a new proxy tracks search_path only once no member has the earlier library", (t) => {
  using root = mkdtempDisposableSync(join(tmpdir(), "pooler-"));
  writeFileSync(join(root.path, "pgbouncer"), "#!/bin/sh\necho PgBouncer 1.24.1\n", { mode: 0o755 });
  const { PATH } = process.env;
  t.after(() => Object.assign(process.env, { PATH }));
  process.env.PATH = `${root.path}:${PATH}`;
  for (const isUpgraded of [false, true]) {
    const directory = join(root.path, String(isUpgraded));
    const inputs = readInputs({ directory, bind: "127.0.0.1", port: 6432, poolMode: "transaction" });
    const cluster = { primary: { name: "a", host: "a", port: 5432 }, agents: ["http://a:8008"], isUpgraded };
    writeDirectory(inputs, { key: "pgrp_0123456789abcdef_secret", password: "secret" }, cluster);
    assert.equal(readFileSync(poolerPaths(directory).version, "utf8").includes("search_path"), isUpgraded);
  }
});
