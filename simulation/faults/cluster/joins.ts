/** The ways in which a new node finds its cluster, and the mistakes that an operator makes while adding it. */

import type { CandidateAccess } from "../../../src/agent/requests/host.js";
import type { AgentConfig } from "../../../src/control/config/agent-config.js";
import type { Candidate } from "../../../src/postgres/client/remote-server.js";
import type { AgentProcess } from "../../world/agent/agent-process.js";
import type { AgentHost } from "../../world/agent/host.js";
import type { Cluster } from "../../world/cluster/cluster.js";
import { hostOf } from "../../world/conditions/addresses.js";

/** No major upgrade leads to either of these. */
const foreign = { versionNum: 140_000, systemIdentifier: "999" };

/** Each of these makes a server unfit for `add_node`. */
const defects: ReadonlyArray<Partial<Candidate>> = [
  { versionNum: foreign.versionNum },
  { systemIdentifier: foreign.systemIdentifier },
  { inRecovery: false },
  { isLoaded: false },
  { nodeId: "" },
  { isSuperuser: false },
  { hasExtension: false },
];

/** By default, `pg_replica join` has formatted the state directory and listed the peers. */
export function chooseJoinMethod(cluster: Cluster, host: AgentHost): void {
  const { config } = host;
  if (host.absent || !cluster.chance(0.8)) return;
  host.meta = null;
  if (cluster.random.chance(0.5)) {
    host.config = { ...config, peers: config.peers.filter(({ name }) => name === config.nodeId) };
    invite(cluster, host, config.peers);
  } else if (host.rejoin !== null && cluster.knobs.rejectConnectionsChance === 0) {
    // The first node's configuration file was copied with its data. The agent then joins only once it can read the marker.
    host.config = { ...config, bootstrap: cluster.random.chance(0.5) };
  }
}

/** Repeats `add_node` until the node has joined or the faults have ended, and then lists its peers. */
function invite(cluster: Cluster, host: AgentHost, peers: AgentConfig["peers"]): void {
  const { world, processes, random } = cluster;
  world.after(world.knobs.leaseMs / 4, "invite", () => {
    const { id } = host;
    const mistyped = ["", "port=5432", `host=n${id},n1`, `host=n${id} password=x`, `host='n${id}`, "host=n1"];
    cluster.someAgent()?.command("add", { dsn: random.chance(0.2) ? random.pick(mistyped) : `host=n${id}` });
    if (!world.healed && !processes[id]?.agent.components) return invite(cluster, host, peers);
    host.config = { ...host.config, peers };
    processes[id]?.reload({});
  });
}

/** Settings with which an agent must refuse to join, or null if this start has the right ones. */
export function drawWrongSettings({ cluster, config, meta, id }: AgentHost): Partial<AgentConfig> | null {
  if (meta !== null || id === 1 || !cluster.chance(0.3)) return null;
  return cluster.random.pick([
    { server: { ...config.server, systemIdentifier: foreign.systemIdentifier } },
    { server: { ...config.server, versionNum: foreign.versionNum } },
    { advertiseDsn: "host='" },
  ]);
}

/** A model of the SQL connection that one `add` command makes to the new server. */
export function modelCandidateAccess(cluster: Cluster, process: AgentProcess): CandidateAccess {
  const defect = cluster.chance(0.4) ? cluster.random.pick(defects) : null;
  const connect = (dsn: string) =>
    process.call(1, "connect", () => {
      const other = cluster.processes[hostOf(dsn)];
      if (!other?.host.reachable || !process.host.reaches(other.host)) throw new Error("connection refused");
      return other;
    });
  return {
    async inspect(dsn) {
      const { agent, host } = await connect(dsn);
      const { server, nodeId } = agent.config();
      const session = { role: "postgres", isSuperuser: true, isLoaded: true, hasExtension: true };
      const tls = { advertiseDsn: dsn, hasSsl: false };
      return { ...server, ...session, ...tls, nodeId, inRecovery: host.phase !== "primary", ...defect };
    },
    async ask(dsn, name, request) {
      const other = await connect(dsn);
      process.require(defect === null || "dry_run" in request, "wrong-member", "invites an unfit server");
      return new Promise((resolve) => {
        other.later(1, name, async () => {
          const answer = other.agent.command({ kind: "socket" }, name, { ...request });
          await Promise.allSettled([answer]);
          process.later(1, "response", () => resolve(answer));
        });
      });
    },
  };
}
