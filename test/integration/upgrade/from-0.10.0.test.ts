// A rolling upgrade from release 0.10.0 on a cluster with TLS, with failovers between the releases. The old release sets up two
// proxies. One is upgraded before the nodes, and the other after them.
// @common
// @postgres installed
// @long

import assert from "node:assert/strict";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { after } from "node:test";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { type ControllerSettings, readControllerSettings } from "../../../src/features/proxy/cli/directory/files.js";
import { migrateUnits } from "../../../src/features/proxy/cli/migration/migrate.js";
import { TestPooler } from "../../clients/pooler.js";
import { assertNoSharedState } from "../../clients/session-state.js";
import { waitFor } from "../../harness/wait.js";
import { standing } from "../../support/checks.js";
import { collect, pgReplica } from "../../support/commands.js";
import { deadlineMs } from "../../support/slots.js";
import { buildRelease, currentBuild, Installation } from "./installation.js";
import { lastUpgradedHost, testUpgradeFrom } from "./release-upgrade.js";

const commit = "33a57233ce642fed96b569933f0423d126ee8085";

interface OldProxy {
  readonly installation: Installation;
  readonly proxy: TestPooler;
  /** As the old release has stored them. */
  readonly settings: ControllerSettings;
}

/** The first is upgraded before the nodes. */
const proxies: OldProxy[] = [];
after(() => Promise.all(proxies.map(({ proxy }) => proxy.stop())));

const { scenario } = testUpgradeFrom({
  version: "0.10.0",
  commit,
  prepare: async (cluster) => {
    for (const name of ["early", "late"]) proxies.push(await startOldProxy(cluster, name));
    await upgrade(proxies[0]!);
  },
  afterFailover: expectAllAddresses,
});

async function startOldProxy(cluster: DemoCluster, name: string): Promise<OldProxy> {
  const command = ["proxy", "token", "--user", cluster.user, "--socket", cluster.node("a").socketPath];
  const { code, out, err } = await collect(cluster.spawn(command, "pipe", lastUpgradedHost()));
  assert.equal(code, 0, err);
  const tokenFile = join(cluster.directory, `${name}.token`);
  await writeFile(tokenFile, out);
  const installation = new Installation(join(cluster.directory, name));
  await installation.create();
  await installation.install(await buildRelease(commit));
  const host = { address: "127.0.0.1", bindir: installation.bindir };
  const proxy = await TestPooler.startProxiesOn(cluster, host, "--token-file", tokenFile);
  return { installation, proxy, settings: readControllerSettings(proxy.directory) ?? assert.fail("no settings") };
}

/** As in a package update, the units change, and only the controller restarts. */
async function upgrade({ installation, proxy }: OldProxy): Promise<void> {
  await installation.install(currentBuild);
  migrateUnits(proxy.directory, () => true);
  await proxy.kill("controller");
  await proxy.ensureRunning();
}

/** Waits until the primary and pooled addresses lead to the primary, and the read address to a standby. Either release must reset pooled sessions. */
async function expectAddresses(proxies: TestPooler): Promise<void> {
  const { cluster } = proxies;
  const { port } = cluster.node((await standing(cluster)).primary);
  const ports = { primary: proxies.through(proxies.primaryPort), pooled: proxies.config };
  for (const [name, config] of Object.entries(ports))
    await waitFor(`the ${name} address`, async () => (await proxies.serverPort(config)) === port, deadlineMs);
  await assertNoSharedState(proxies.config);
  const readsStandby = async () => (await proxies.serverPort(proxies.through(proxies.readPort))) !== port;
  await waitFor("the read address", readsStandby, deadlineMs);
}

async function expectAllAddresses(): Promise<void> {
  for (const { proxy } of proxies) await expectAddresses(proxy);
}

scenario("a proxy of either release has followed the rolling restart", expectAllAddresses);

scenario("a proxy that is upgraded after the nodes follows a switchover", async (cluster) => {
  await upgrade(proxies[1]!);
  const { code, err } = await pgReplica(cluster, (await standing(cluster)).primary, "switchover", "--yes");
  assert.equal(code, 0, err);
  await expectAllAddresses();
});

scenario("both proxies keep their key, and still verify the members", async () => {
  for (const { proxy, settings } of proxies) {
    assert.deepEqual(settings.trust?.members, ["a", "b", "c"]);
    const { key, trust } = readControllerSettings(proxy.directory) ?? {};
    assert.deepEqual({ key, trust }, { key: settings.key, trust: settings.trust });
  }
});
