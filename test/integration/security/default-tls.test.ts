// A cluster with the TLS that init and join give it, through rewinds and re-clones.
import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { DemoNode } from "../../../src/cli/demo/demo-cluster.js";
import { createPlaceholder } from "../../../src/transport/pki.js";
import { asynchronous, useLabCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { isolation } from "../../lab/cuts.js";
import { inLab } from "../../lab/in-lab.js";
import { ask, names, standing } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";

const filesOf = ({ pgdata }: DemoNode) => ["server.crt", "server.key"].map((name) => join(pgdata, name));
const contentsOf = (node: DemoNode) => filesOf(node).map((file) => readFileSync(file, "utf8"));

inLab("the default TLS of init and join", () => {
  const { scenario, network } = useLabCluster({
    hasDefaultTls: true,
    failoverTimeoutMs: 6000,
    settings: asynchronous,
  });

  scenario("rewinds and re-clones work twice in a row, and leave each node its own key", async (cluster) => {
    for (const node of cluster.nodes) {
      const { cert, key } = await createPlaceholder();
      for (const [at, file] of filesOf(node).entries()) writeFileSync(file, at === 0 ? cert : key);
    }
    const before = cluster.nodes.map(contentsOf);
    for (const round of [1, 2]) {
      const { primary } = await standing(cluster);
      const standbys = names(cluster).filter((name) => name !== primary);
      const from = readFileSync(cluster.node(primary).logFile, "utf8").length;
      const heal = await network().cut(isolation(primary, names(cluster)));
      await ask(cluster, primary, `CREATE TABLE lost${round} ()`);
      await cluster.waitForPrimary(standbys);
      await heal();
      const isRewound = () => readFileSync(cluster.node(primary).logFile, "utf8").includes("rewound from", from);
      await waitFor(`${primary} to be rewound`, isRewound, 90_000);
      await cluster.waitForHealthy();

      const successor = (await standing(cluster)).primary;
      const { code, err } = await pgReplica(cluster, successor, "reinit", primary, "--wait", "--yes");
      assert.equal(code, 0, err);
      await cluster.waitForHealthy();
      const streams = await ask(cluster, successor, "SELECT ssl FROM pg_stat_replication JOIN pg_stat_ssl USING (pid)");
      assert.deepEqual(streams, [{ ssl: true }, { ssl: true }]);
      assert.deepEqual(cluster.nodes.map(contentsOf), before);
    }
  });
});
