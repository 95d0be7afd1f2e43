// A quorum rule that only tagged standbys can satisfy.

import assert from "node:assert/strict";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { siteArguments, waitForSecondSite } from "../../lab/sites.js";
import { ask } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";
import { configure } from "../../support/settings.js";

const names = ["a", "b", "c"];
const { scenario } = useCluster({
  names,
  failoverTimeoutMs: 10_000,
  settings: { "pg_replica.synchronous": "quorum" },
  moreArguments: siteArguments,
});

scenario("commits wait for a required second site whose only standby is tagged nosync", async (cluster) => {
  const waitsFor = (wanted: string) =>
    waitFor(
      `the synchronous standbys to be "${wanted}"`,
      async () => {
        const { syncSet, members } = await cluster.node("a").view();
        const rows = await ask(cluster, "a", "SELECT 1 FROM pg_stat_replication WHERE sync_state = 'quorum'");
        const found = members.filter(({ id, name }) => name !== "a" && syncSet?.members.includes(id));
        return (
          (String(found.map(({ name }) => name)) === wanted && rows.length === found.length) ||
          JSON.stringify(syncSet ?? null)
        );
      },
      60_000,
    );
  const accepted = await pgReplica(cluster, "a", "config", "set", "quorum.second_site=required", "--yes");
  assert.equal(accepted.code, 0, accepted.err);
  await waitForSecondSite(cluster);
  const statuses = async (node: string) => {
    const paths = [
      "/sync",
      "/synchronous",
      "/quorum",
      "/read-only-sync",
      "/read-only-synchronous",
      "/read-only-quorum",
    ];
    const get = async (path: string) => (await fetch(`http://127.0.0.1:${cluster.node(node).httpPort}${path}`)).status;
    return [...new Set(await Promise.all(paths.map(get)))].join();
  };
  await waitFor("only c to pass the health checks for synchronous standbys", async () => {
    const found = `b: ${await statuses("b")}, c: ${await statuses("c")}`;
    return found === "b: 503, c: 200" || found;
  });

  await configure(cluster, names, { "pg_replica.synchronous": "async" });
  await waitsFor("");
  await configure(cluster, ["c"], { "pg_replica.tags": "nosync" });
  const isTagged = async () => (await cluster.node("a").view()).members.some(({ tags }) => tags.nosync) || "no tag yet";
  await waitFor("the tag to be committed", isTagged, 60_000);
  await configure(cluster, names, { "pg_replica.synchronous": "quorum" });
  await waitsFor("c");

  const { out } = await pgReplica(cluster, "a", "doctor");
  assert.match(out, /could list no standby in another site/);
});
