/** An agent's connections to its peers and to their servers. */

import type { Network } from "../../../src/agent/environment.js";
import { sleep, withTimeout } from "../../../src/agent/runtime/clock.js";
import { protocols } from "../../../src/control/consensus/protocol.js";
import type { RpcResponse, Transport, TransportEvents } from "../../../src/transport/types.js";
import type { AgentProcess } from "../agent/agent-process.js";
import type { Cluster } from "../cluster/cluster.js";
import { hostOf } from "../conditions/addresses.js";
import { system } from "../conditions/initial-state.js";
import { modelStreams } from "./wal-handover.js";

/** The view of a lost node on which force-quorum was also run. The simulated cluster must win against it. */
const competingCluster = { clusterId: "a", ...system, members: [{}], self: { writable: true } };

function timedOut(): never {
  throw new Error("timed out");
}

export function modelNetwork(cluster: Cluster, process: AgentProcess): Network {
  const { world, host, id } = process;
  const oneWayMs = 1 + process.knobs.roundTripMs / 2;
  const whyNoPrimary = (dsn: string) =>
    process.call(2 * oneWayMs, "ask the primary", () => {
      const other = cluster.servers[hostOf(dsn)];
      if (other?.phase !== "primary" || !host.reaches(other)) return "no primary answers";
      return cluster.admitsLogin(id, other.id) ? null : "password authentication failed";
    });
  return {
    hostname: () => `n${id}`,
    createTransport: ({ events }) => modelTransport(cluster, process, events),
    request: async (address, request, timeoutMs) => {
      const peer = cluster.processes[hostOf(address)];
      // A cluster that has shrunk to one member would rightly yield to the competing one.
      const isCompetitor = !world.nodes[hostOf(address)] && process.state.members.length > 1;
      if (request.kind === "command" && request.command === "view" && isCompetitor) {
        return process.call(2 * oneWayMs, "competing cluster", () => ({ ok: true, result: competingCluster }));
      }
      const events = peer?.events;
      if (!events || !process.isAlive || !world.linked(id, peer.id)) throw new Error("connection refused");
      if (!world.firewall.admits("raft", id, peer.id)) await sleep(process.clock, timeoutMs).then(timedOut);
      const answer = new Promise<RpcResponse>((resolve) =>
        peer.later(oneWayMs, request.kind, async () => {
          const response = await events.onRpc(request, { name: "guest", address, certifies: () => true });
          if (peer.isAlive && world.linked(peer.id, id)) process.later(oneWayMs, "response", () => resolve(response));
        }),
      );
      return (await withTimeout(process.clock, timeoutMs, answer)) ?? timedOut();
    },
    addressesOf: async () => [],
    whyNoConnection: (dsn, timeoutMs) => {
      const other = cluster.servers[hostOf(dsn)];
      if (other === undefined || !host.reaches(other)) return process.call(timeoutMs, "connect", () => "no answer");
      return process.call(2 * oneWayMs, "connect", () => (other.alive ? null : "connection refused"));
    },
    refusesConnections: ({ dsn }, timeoutMs) => {
      const other = cluster.servers[hostOf(dsn)];
      const answers = other && host.reaches(other) && world.linked(id, other.id) && other.offUntilMs <= world.nowMs;
      if (!answers) return process.call(timeoutMs, "connect", () => false);
      return process.call(4 * oneWayMs, "connect", () => !other.alive && !other.machine.running);
    },
    whyNoPrimary,
    whyNotClonable: whyNoPrimary,
    isAuthenticated: () => true,
    encodePayload: (_subject, data) => Buffer.from(data).toString("base64"),
    decodePayload: (_subject, text) => Buffer.from(text, "base64"),
    certificateEndMs: () => null,
  };
}

function modelTransport(cluster: Cluster, process: AgentProcess, events: TransportEvents): Transport {
  const { world, id } = process;
  let peers: number[] = [];
  // An old agent also takes its peers for old, so that it never raises the protocol.
  const isOld = (node: number) => cluster.knobs.oldAgents.includes(node);
  return {
    streams: modelStreams(cluster, process),
    start: async () => {
      process.events = events;
      for (const peer of cluster.processes)
        if (peer !== process) peer?.later(1, "connect", () => peer.events?.onConnect?.(id));
    },
    setPeers(list) {
      peers = list.map((peer) => peer.id);
    },
    sendRaft: (message) => {
      try {
        if (process.isAlive) world.sendRaft(message, process.machine);
      } catch (error) {
        world.fail(error);
      }
    },
    sendApp: (to, message) => {
      if (!process.isAlive) return;
      world.send(id, to, message);
      if (message.kind === "propose") cluster.faults.proposed(process.machine);
    },
    connected: () => peers.filter((peer) => cluster.processes[peer]?.events && world.linked(id, peer)),
    failure: (peer) => (world.firewall.admits("raft", id, peer) ? null : "no answer"),
    credentialsDiffer: () => false,
    roundTripMs: () => process.knobs.roundTripMs,
    spoken: () => new Map(peers.map((peer) => [peer, isOld(peer) || isOld(id) ? protocols.oldest : protocols.newest])),
    credentialsChanged: () => undefined,
    stop: async () => undefined,
  };
}
