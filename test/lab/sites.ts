// Two data nodes in each of two sites, and a witness in a third.

import { join } from "node:path";
import type { DemoCluster, DemoHost } from "../../src/cli/demo/demo-cluster.js";
import { freePort } from "../../src/cli/demo/free-ports.js";
import { waitFor } from "../harness/wait.js";

export function siteOf(node: string): string {
  if ("ab".includes(node)) return "east";
  return "cd".includes(node) ? "west" : "north";
}

export const siteArguments = (node: string): string[] => ["--site", siteOf(node)];

/** Starts the witness "w", which stops with the cluster. Resolves when it votes. */
export async function addWitness(cluster: DemoCluster, host: DemoHost = { address: "127.0.0.1" }): Promise<void> {
  const own = { name: "w", address: host.address, raftPort: await freePort() };
  const peers = [...cluster.nodes, own].map(({ name, address, raftPort }) => `${name}=${address}:${raftPort}`);
  const args = [
    ...["witness", "--state-dir", join(cluster.directory, "w"), "--node-id", "w", ...siteArguments("w")],
    ...["--peers", peers.join(","), "--raft-port", String(own.raftPort), "--listen-addresses", own.address],
    ...["--http-port", "0", "--secret-file", cluster.secretFile],
  ];
  cluster.spawn(args, "ignore", host);
  await cluster.waitForHealthy(60_000, ["w"]);
}

/** Waits until the synchronous standbys are exactly the nodes outside the primary's site. */
export async function waitForSecondSite(cluster: DemoCluster): Promise<void> {
  const isInForce = async () => {
    const primary = await cluster.primary();
    if (primary === null) return "there is no primary";
    const { syncSet, members } = await primary.view();
    const inSet = members.filter(({ id }) => syncSet?.members.includes(id)).map(({ name }) => name);
    const wanted = cluster.nodes.filter((node) => node === primary || siteOf(node.name) !== siteOf(primary.name));
    return String(inSet.sort()) === String(wanted.map(({ name }) => name)) || `the set is ${inSet}`;
  };
  await waitFor("commits to wait for the second site", isInForce, 60_000);
}

export async function preferSecondSite(cluster: DemoCluster): Promise<void> {
  await cluster.run([
    "config",
    "set",
    "quorum.second_site=preferred",
    "--yes",
    "--socket",
    cluster.node("a").socketPath,
  ]);
  await waitForSecondSite(cluster);
}
