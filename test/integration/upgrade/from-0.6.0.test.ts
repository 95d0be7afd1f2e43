// A rolling upgrade from release 0.6.0, with failovers between the releases, under proxies that the old release has set up.
// @postgres installed
// @long

import assert from "node:assert/strict";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { after } from "node:test";
import pg from "pg";
import type { Location } from "../../../src/control/membership/location.js";
import { readLocation } from "../../../src/storage/location.js";
import { TestPooler } from "../../clients/pooler.js";
import { waitFor } from "../../harness/wait.js";
import { collect } from "../../support/commands.js";
import { deadlineMs } from "../../support/slots.js";
import { expectAddresses } from "./addresses.js";
import { lastUpgradedHost, testUpgradeFrom } from "./release-upgrade.js";

let proxy: TestPooler;
let tokenFile: string;
let location: Location | null;
after(() => proxy?.stop());

const { scenario } = testUpgradeFrom({
  version: "0.6.0",
  commit: "1139a1c4cc74cc7afc3b53c7dc70f20f51e6cb7e",
  protocol: 4,
  prepare: async (cluster) => {
    const { socketPath, pgdata } = cluster.node("a");
    const command = ["proxy", "token", "--user", cluster.user, "--socket", socketPath];
    const { code, out, err } = await collect(cluster.spawn(command, "pipe", lastUpgradedHost()));
    assert.equal(code, 0, err);
    tokenFile = join(cluster.directory, "proxy.token");
    await writeFile(tokenFile, out);
    proxy = await TestPooler.startProxiesOn(cluster, lastUpgradedHost(), "--token-file", tokenFile);
    location = await readLocation(join(pgdata, "pg_replica"));
  },
});

scenario("the old controller has followed the upgraded nodes", () => expectAddresses(proxy));

scenario("the new controller takes over the old directory and units without ending a session", async () => {
  const sessions = [proxy.through(proxy.primaryPort), proxy.config].map((config) => new pg.Client(config));
  try {
    for (const session of sessions) await session.on("error", () => {}).connect();
    await proxy.kill("controller");
    const logged = proxy.log.length;
    await proxy.ensureRunning();
    await waitFor("HAProxy's new configuration", () => proxy.log.includes("reloaded HAProxy", logged), deadlineMs);
    await expectAddresses(proxy);
    for (const session of sessions) assert.equal((await session.query("SELECT 1")).rowCount, 1);
  } finally {
    for (const session of sessions) await session.end();
  }
});

scenario("the old token sets up proxies with the new release", async (cluster) => {
  const second = await TestPooler.startProxies(cluster, "--token-file", tokenFile);
  await expectAddresses(second).finally(() => second.stop());
});

scenario("the record of a node's place is kept", async (cluster) => {
  assert.equal(location?.host, "127.0.0.1");
  assert.deepEqual(await readLocation(join(cluster.node("a").pgdata, "pg_replica")), location);
});
