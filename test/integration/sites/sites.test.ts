// One cluster across sites: quorum policies, the loss of a site, cascading and read replicas.

import assert from "node:assert/strict";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { addWitness, siteArguments, siteOf, waitForSecondSite } from "../../lab/sites.js";
import { followAdvice } from "../../support/advice.js";
import { ask, settle, standing } from "../../support/checks.js";
import { pgReplica } from "../../support/commands.js";
import { configure } from "../../support/settings.js";

const { scenario, underLoad } = useCluster({
  names: ["a", "b", "c", "d"],
  failoverTimeoutMs: 3000,
  settings: { "pg_replica.synchronous": "quorum" },
  moreArguments: siteArguments,
});

const set = (cluster: DemoCluster, ...rules: string[]) => pgReplica(cluster, "a", "config", "set", ...rules, "--yes");

function streamsFrom(cluster: DemoCluster, node: string, upstream: string) {
  const query = "SELECT sender_port FROM pg_stat_wal_receiver WHERE status = 'streaming'";
  const isStreaming = async () => (await ask(cluster, node, query))[0]?.sender_port === cluster.node(upstream).port;
  return waitFor(`${node} to stream from ${upstream}`, isStreaming, 60_000);
}

scenario(
  "a policy that the members cannot satisfy is rejected, and doctor predicts the loss of each site",
  async (cluster) => {
    await addWitness(cluster);
    assert.match((await set(cluster, "quorum.acks=4")).err, /quorum\.acks: .* can list only 3/);
    assert.match((await set(cluster, "sites.preferred=north")).err, /no node that can be promoted is in this site/);
    const accepted = await set(cluster, "quorum.second_site=preferred", "sites.preferred=east");
    assert.equal(accepted.code, 0, accepted.err);
    await waitForSecondSite(cluster);
    const { out } = await pgReplica(cluster, "a", "doctor");
    assert.match(out, /If site "east" is lost, writes fail over to c or d; no acknowledged commit is lost/);
    assert.match(out, /If site "west" is lost, writes continue on a/);
  },
);

underLoad("a switchover can stay in the site, and the loss of that site loses no commit", async (cluster, load) => {
  const switched = await pgReplica(cluster, "c", "switchover", "--candidate", "b", "--yes");
  assert.equal(switched.code, 0, switched.err);
  await load.waitForClient(performance.now(), "a");
  await waitForSecondSite(cluster);
  const east = [cluster.node("a"), cluster.node("b")];
  await Promise.all(east.map((node) => node.killHost()));
  await load.waitForClient(performance.now());
  assert.equal(siteOf((await standing(cluster)).primary), "west");
  for (const node of east) node.startHost();
  await settle(load, "none");
  await waitForSecondSite(cluster);
});

underLoad("doctor's first command restores writes after the loss of a required site", async (cluster, load) => {
  const { primary } = await standing(cluster);
  assert.equal((await set(cluster, "quorum.second_site=required")).code, 0);
  const remote = ["a", "b", "c", "d"]
    .filter((name) => siteOf(name) !== siteOf(primary))
    .map((name) => cluster.node(name));
  await Promise.all(remote.map((node) => node.killHost()));
  await followAdvice(cluster, primary, "config unset");
  await load.waitForClient(performance.now());
  for (const node of remote) node.startHost();
  await settle(load, "none");
  assert.equal((await set(cluster, "quorum.second_site=preferred")).code, 0);
  await waitForSecondSite(cluster);
});

scenario("a cascaded read replica neither votes nor confirms commits, and survives its upstream", async (cluster) => {
  const { primary } = await standing(cluster);
  await configure(cluster, ["b"], { "pg_replica.tags": "novote, replicatefrom=a, tag_rack=r1" });
  await streamsFrom(cluster, "b", "a");
  const isShown = async () => {
    const { out } = await pgReplica(cluster, primary, "topology");
    return /\| \+ a .*\n\| {3}\+ b +\| east .* Replica +\| streaming \| a .* learner/.test(out) || out;
  };
  await waitFor("topology to show the cascade", isShown, 60_000);
  const get = (path: string) => fetch(`http://127.0.0.1:${cluster.node("b").httpPort}${path}`);
  assert.equal((await get("/replica?tag_rack=r1&tag_site=east")).status, 200);
  assert.equal((await get("/replica?tag_rack=r2")).status, 503);
  assert.match(await (await get("/metrics")).text(), /member_info\{.*member="b",site="east",upstream="a"\} 1/);
  await cluster.node("a").killHost();
  await streamsFrom(cluster, "b", primary);
  cluster.node("a").startHost();
  await streamsFrom(cluster, "b", "a");
});
