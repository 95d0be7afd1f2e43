import type { AgentProcess } from "../../world/agent/agent-process.js";
import type { Cluster } from "../../world/cluster/cluster.js";

export function startRestarts(cluster: Cluster): void {
  const { knobs, world, random } = cluster;
  cluster.repeatFault("restartRequest", knobs.restartInPlaceEveryMs, () => {
    const primary = cluster.writable;
    const timeoutMs = world.knobs.leaseMs * random.pick([0.5, 3, 10]);
    cluster.processes[primary?.id ?? 0]?.command("restart", { node: primary?.config.nodeId, inPlace: true, timeoutMs });
  });
  // Losing the disk of one of the remaining voters would take force-quorum, which is not modelled.
  if (!knobs.diskFaults) cluster.repeatFault("nodeMaintenance", knobs.nodeMaintenanceEveryMs, () => maintain(cluster));
}

function maintain(cluster: Cluster): void {
  const { random, world, truth } = cluster;
  if (truth.members.length === 0) return;
  const { id, name, maintenance } = random.pick(truth.members);
  const host = cluster.servers[id];
  if (cluster.processes[cluster.writable?.id ?? 0]?.machine.raft?.status().config.voters.length === 1) {
    world.marks.count("writableAsOnlyVoter");
  }
  if (maintenance === undefined || random.chance(0.15)) {
    cluster.someAgent()?.command("maintenance", { node: name, on: maintenance === undefined });
  } else if (host?.absent) {
    const witness = cluster.processes[id];
    witness?.later(0, "stop", () => witness.agent.terminate());
  } else if (host?.alive) {
    host.offUntilMs = world.nowMs + random.between(1, 10) * world.knobs.leaseMs;
    host.stop("fast");
  }
}

export function endMaintenance(agent: AgentProcess): void {
  for (const { id, maintenance } of agent.state.members) {
    if (maintenance !== undefined) agent.propose({ type: "maintenance", id, on: false });
  }
}
