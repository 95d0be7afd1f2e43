/** The two systems that have a manager. Both adopt copies of the database. */
import assert from "node:assert/strict";
import { join } from "node:path";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../src/cli/demo/demo-failover.js";
import { startLocalProxy } from "../../test/clients/local-proxy.js";
import { createCluster } from "../../test/harness/cluster.js";
import { outside } from "../../test/lab/network.js";
import { fastestTimes, PatroniCluster } from "../failover/patroni-cluster.js";
import { ReplicaSubject, type SubjectNode } from "../failover/subject.js";
import { hosts, type Node, type Primary, type Stage, type System } from "./system.js";

/** The default of `pg_replica.failover_timeout_ms`. */
export const leaseMs = 3000;

export async function startReplica({ directory, network, template, options }: Stage): Promise<System> {
  const { password, settings } = template;
  const cluster: DemoCluster = await createCluster({
    directory: join(directory, "logs"),
    bindir: options.bindir,
    password,
    settings,
    failoverTimeoutMs: leaseMs,
    host: (name) => ({ ...network.host(name), pgdata: join(directory, name) }),
    moreArguments: (name) => ["--yes", "--set", `port=${cluster.node(name).port}`],
  });
  await template.copyTo(cluster.nodes.map(({ pgdata }) => pgdata));
  await cluster.start();
  const nodes = cluster.nodes.map((node) => ({
    name: node.name,
    pgdata: node.pgdata,
    config: serverConfig(cluster, node),
  }));
  const subject = new ReplicaSubject(cluster);
  const proxy = options.route === "direct" ? null : await startLocalProxy(cluster);
  return {
    nodes,
    proxy: (options.route === "pooled" ? proxy?.pooled : proxy?.config) ?? null,
    steady: async () => {
      const primary = await subject.steady();
      const node = cluster.node(primary.name);
      return asPrimary(nodes, primary.name, primary, [node.agentPid() ?? [], node.supervisorPid ?? []].flat());
    },
    stop: async () => {
      await proxy?.stop();
      for (const node of cluster.nodes) await node.killHost();
    },
  };
}

export async function startPatroni({ directory, network, template, options }: Stage): Promise<System> {
  const { password, settings } = template;
  const cluster = await PatroniCluster.prepare({
    directory,
    bindir: options.bindir,
    password,
    settings,
    times: fastestTimes,
    // This is faster than "quorum", in which a new primary's first commit waits for a standby.
    synchronousMode: true,
    network: { etcd: { address: network.host(outside).address }, hosts: hosts.map((name) => network.host(name)) },
  });
  const members = cluster.servers.map(({ name }) => name);
  const nodes = members.map((member, at) => ({
    name: hosts[at] ?? member,
    pgdata: join(directory, member),
    config: cluster.config(member),
  }));
  await template.copyTo(nodes.map(({ pgdata }) => pgdata));
  await cluster.start();
  return {
    nodes,
    proxy: null,
    steady: async () => {
      const primary = await cluster.steady();
      return asPrimary(nodes, hosts[members.indexOf(primary.name)], primary, [cluster.pidOf(primary.name)]);
    },
    stop: () => cluster.stop(),
  };
}

function asPrimary(
  nodes: readonly Node[],
  host: string | undefined,
  subject: SubjectNode,
  managerPids: number[],
): Primary {
  const node = nodes.find(({ name }) => name === host) ?? assert.fail(`unknown primary ${subject.name}`);
  const { killHost, startHost, switchOver } = subject;
  return { ...node, successors: nodes.filter((one) => one !== node), managerPids, killHost, startHost, switchOver };
}
