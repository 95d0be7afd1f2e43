/** Three nodes under pg_replica or Patroni, with the default settings, each on a host of its own. They end with the lab. */
import assert from "node:assert/strict";
import type pg from "pg";
import type { DemoCluster, DemoHost } from "../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../src/cli/demo/demo-failover.js";
import { type ClusterOptions, createCluster } from "../../test/harness/cluster.js";
import { Network } from "../../test/lab/network.js";
import { defaultTimes, PatroniCluster, type PatroniOptions } from "../failover/patroni-cluster.js";
import { ReplicaSubject, type SubjectNode } from "../failover/subject.js";

export interface Node {
  /** Also the name of its host. */
  readonly name: string;
  readonly config: pg.ClientConfig;
  /** Of pg_replica's agent, or of Patroni. */
  agentPid(): number;
  /** It is restarted as by a service manager. */
  killAgent(): void;
  killHost(): Promise<void>;
  startHost(): void;
}

export interface Trio {
  readonly network: Network;
  readonly hosts: readonly string[];
  readonly nodes: readonly Node[];
  /** Waits until both standbys have replayed everything, and the manager is idle. @returns the primary */
  steady(): Promise<SubjectNode>;
}

export interface TrioOptions {
  readonly directory: string;
  readonly bindir: string;
}

type AdaptHost = (host: DemoHost, name: string) => DemoHost;

export const replicaHosts = ["a", "b", "c"];
export const patroniHosts = ["patroni1", "patroni2", "patroni3"];

export async function startReplicaTrio(
  { directory, bindir }: TrioOptions,
  more: Pick<ClusterOptions, "settings" | "moreArguments" | "afterInit"> = {},
  adaptHost: AdaptHost = (host) => host,
): Promise<Trio & { readonly cluster: DemoCluster }> {
  const hosts = replicaHosts;
  const network = await Network.create(hosts);
  const cluster = await createCluster({
    directory,
    bindir,
    ...more,
    host: (name) => adaptHost(network.host(name), name),
  });
  await cluster.start();
  const nodes = cluster.nodes.map((node) => ({
    name: node.name,
    config: serverConfig(cluster, node),
    agentPid: () => node.agentPid() ?? assert.fail(`${node.name} has no agent`),
    killAgent: () => node.killAgent(),
    killHost: () => node.killHost(),
    startHost: () => node.startHost(),
  }));
  return { cluster, network, hosts, nodes, steady: () => new ReplicaSubject(cluster).steady() };
}

export async function startPatroniTrio(
  { directory, bindir }: TrioOptions,
  more: Partial<Pick<PatroniOptions, "settings" | "synchronousMode" | "walDirectory">> = {},
  adaptHost: AdaptHost = (host) => host,
): Promise<Trio & { readonly cluster: PatroniCluster }> {
  const hosts = [...patroniHosts, "etcd"];
  const network = await Network.create(hosts);
  const cluster = await PatroniCluster.prepare({
    directory,
    bindir,
    settings: {},
    ...more,
    times: defaultTimes,
    network: { etcd: network.host("etcd"), hosts: patroniHosts.map((name) => adaptHost(network.host(name), name)) },
  });
  await cluster.start();
  const nodes = cluster.servers.map(({ name, config }) => {
    const { killHost, startHost } = cluster.node(name);
    const agentPid = () => cluster.pidOf(name);
    const killAgent = () => {
      process.kill(agentPid(), "SIGKILL");
      startHost();
    };
    return { name, config, agentPid, killAgent, killHost, startHost };
  });
  return { cluster, network, hosts, nodes, steady: () => cluster.steady() };
}

export function nodeNamed({ nodes }: Trio, name: string): Node {
  return nodes.find((node) => node.name === name) ?? assert.fail(`unknown node ${name}`);
}
