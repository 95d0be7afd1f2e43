// Lasting faults of a host and its firewall. They need no login, so they can follow any accident.

import type { DemoNode } from "../../../src/cli/demo/demo-cluster.js";
import { isolation } from "../../lab/cuts.js";
import { type Dial, outside } from "../../lab/network.js";
import { names } from "../../support/checks.js";
import { freeze, freezeHost } from "../../support/freeze.js";
import type { Hit, Lasting, LastingFault } from "./lasting.js";
import type { HostFaultName } from "./plan.js";

const services = {
  Raft: ({ raftPort }: DemoNode) => [raftPort],
  PostgreSQL: ({ port }: DemoNode) => [port],
  every: ({ port, raftPort, httpPort }: DemoNode) => [port, raftPort, httpPort],
};
type Service = keyof typeof services;

export const hostFaults: Record<HostFaultName, LastingFault> = {
  agentFreezes: async ({ node }) => {
    const pid = node.agentPid();
    if (pid === null) throw new Error(`node ${node.name} has no agent to freeze`);
    return { description: `the agent of ${node.name} is frozen`, undo: freeze(pid) };
  },
  hostFreezes: async ({ node }) => ({ description: `the host of ${node.name} is frozen`, undo: freezeHost(node) }),
  hostDown: async ({ node }) => {
    await node.killHost();
    return {
      description: `the host of ${node.name} is down`,
      undo: () => {
        if (node.supervisorPid === null) node.startHost();
      },
    };
  },
  partition: async ({ cluster, node, lab }) => ({
    description: `${node.name} is cut off from the other nodes`,
    undo: await lab.network.cut(isolation(node.name, names(cluster))),
  }),
  undialable: (hit) => block(hit, "every", [...othersOf(hit).map(({ name }) => name), outside], [hit.node]),
  cannotDial: (hit) => block(hit, "every", [hit.node.name], othersOf(hit)),
  raftPortClosed: (hit) => closePort(hit, "Raft"),
  postgresPortClosed: (hit) => closePort(hit, "PostgreSQL"),
  raftWithPrimary: (hit) => blockPair(hit, "Raft", hit.primary),
  postgresWithPrimary: (hit) => blockPair(hit, "PostgreSQL", hit.primary),
  raftBetweenStandbys: (hit) => blockPair(hit, "Raft", otherStandby(hit)),
  postgresBetweenStandbys: (hit) => blockPair(hit, "PostgreSQL", otherStandby(hit)),
};

function othersOf({ cluster, node }: Hit): DemoNode[] {
  return cluster.nodes.filter((other) => other !== node);
}

function otherStandby(hit: Hit): DemoNode {
  return hit.random.pick(othersOf(hit).filter((other) => other !== hit.primary));
}

/** Clients still get through. */
function closePort(hit: Hit, service: Service): Promise<Lasting> {
  const from = othersOf(hit).map(({ name }) => name);
  return block(hit, service, from, [hit.node]);
}

/** In both directions, or in only one. */
function blockPair(hit: Hit, service: Service, peer: DemoNode): Promise<Lasting> {
  const from = hit.random.pick([[hit.node, peer], [hit.node, peer], [hit.node], [peer]]).map(({ name }) => name);
  return block(hit, service, from, [hit.node, peer]);
}

/** A quarter of the firewalls are stateful, so that the fault stays hidden until somebody has to reconnect. */
async function block(
  { lab, random }: Hit,
  service: Service,
  from: readonly string[],
  to: readonly DemoNode[],
): Promise<Lasting> {
  const pairs = from.flatMap((one) => to.filter(({ name }) => name !== one).map((other) => [one, other] as const));
  const dials = pairs.flatMap(([one, other]) => services[service](other).map((port): Dial => [one, other.name, port]));
  const sparesEstablished = random.chance(0.25);
  const ways = pairs.map(([one, { name }]) => `${one} to ${name}`).join(", ");
  return {
    description: `${service} port blocked${sparesEstablished ? " for new connections" : ""}: ${ways}`,
    undo: await lab.network.block(dials, sparesEstablished),
  };
}
