// The first node loses its disk, and its original commands are run again.

import assert from "node:assert/strict";
import { existsSync, rmSync } from "node:fs";
import { join } from "node:path";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { ask } from "../../support/checks.js";
import { command } from "../../support/commands.js";

const { scenario } = useCluster();

const init = (cluster: DemoCluster) =>
  command(
    cluster,
    "init",
    ...cluster.nodeArguments(cluster.node("a")),
    "--pwfile",
    join(cluster.directory, "password"),
  );

scenario("a first node that lost its disk cannot keep a second cluster running", async (cluster) => {
  const [a, b, c] = [cluster.node("a"), cluster.node("b"), cluster.node("c")];
  const savedFile = `${a.pgdata}.node`;
  await waitFor("the saved node", () => existsSync(savedFile), 30_000);
  await a.wipe();
  const survivor = await cluster.waitForPrimary(["b", "c"]);
  await ask(cluster, survivor.name, "CREATE TABLE orders AS SELECT 1 AS id");

  const refused = await init(cluster);
  assert.equal(refused.code, 2);
  assert.match(refused.err, /node "b" at .* already belongs to a cluster\nhint: .*pg_replica join --from/);
  assert.equal(existsSync(a.pgdata), false);

  await Promise.all([b.killHost(), c.killHost()]);
  const remembered = await init(cluster);
  assert.equal(remembered.code, 2);
  assert.match(remembered.err, /belonged to node "a" of a cluster .*\nhint: .* rm \S+\.node/);

  // Without that file, init cannot tell this from a first start.
  rmSync(savedFile);
  const second = await init(cluster);
  assert.equal(second.code, 0, second.err);
  a.startHost();
  await cluster.waitForPrimary(["a"]);
  b.startHost();
  c.startHost();
  await cluster.waitForPrimary(["b", "c"]);
  const write = () => ask(cluster, "a", "CREATE TABLE IF NOT EXISTS stray(); INSERT INTO stray DEFAULT VALUES");
  await waitFor(
    "a to fence itself",
    async () => /created a second cluster while its peers were unreachable/.test(await a.logTail(500)),
    30_000,
  );
  const isRefused = () =>
    write().then(
      () => false,
      (error: { code?: string }) => error.code === "25006" || String(error),
    );
  await waitFor("a to refuse writes", isRefused, 30_000);

  await a.wipe();
  await cluster.join("a", "b");
  await cluster.waitForHealthy();
  assert.deepEqual(await ask(cluster, "a", "TABLE orders"), [{ id: 1 }]);
});
