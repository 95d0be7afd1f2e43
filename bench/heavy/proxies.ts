/** Registers the imitated proxies, and runs them in a process of their own. */
import "../../test/support/features.js";
import { randomBytes } from "node:crypto";
import { findAgent } from "../../src/cli/client/agent-client.js";
import type { DemoCluster, DemoNode } from "../../src/cli/demo/demo-cluster.js";
import { register } from "../../src/features/proxy/cli/setup/credentials.js";
import type { ClusterTrust } from "../../src/features/proxy/state/trust.js";
import { waitFor } from "../../test/harness/wait.js";
import { Worker } from "../lib/workers.js";
import type { Conditions } from "./options.js";

export interface ImitatedProxy {
  readonly key: string;
  readonly trust: ClusterTrust | undefined;
}

export interface ProxyJob {
  readonly keys: readonly string[];
  readonly trust: ClusterTrust | undefined;
  readonly agents: ReadonlyArray<{ readonly name: string; readonly host: string; readonly port: number }>;
}

/** Each key serves one of the roles, as far as there are enough, and otherwise the superuser. */
export async function registerProxies(cluster: DemoCluster, { proxies, rules }: Conditions): Promise<ImitatedProxy[]> {
  const agent = await findAgent({ socket: cluster.node("a").socketPath });
  const registered: ImitatedProxy[] = [];
  for (let index = 0; index < proxies; index++) {
    const key = randomBytes(32).toString("hex");
    const users = [index < rules ? `t${index + 1}` : cluster.user];
    registered.push({ key, trust: await register(agent, { key, password: key, users }) });
  }
  return registered;
}

/** They end with the lab. */
export function startProxies(cluster: DemoCluster, proxies: readonly ImitatedProxy[]): Worker {
  const agents = cluster.nodes.map(({ name, address, httpPort }) => ({ name, host: address, port: httpPort }));
  return new Worker(new URL("proxy-worker.js", import.meta.url), {
    keys: proxies.map(({ key }) => key),
    trust: proxies[0]?.trust,
    agents,
  } satisfies ProxyJob);
}

export async function waitForProxies(node: DemoNode, count: number): Promise<void> {
  const areConnected = async () => ((await node.view()).poolers?.length ?? 0) === count;
  await waitFor(`${count} proxies to follow node ${node.name}`, areConnected, 60_000, 500);
}
