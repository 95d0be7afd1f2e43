/** Upgrades of the operating system, after which a machine sorts text differently. */
import { Random } from "../../engine/random.js";
import type { AgentProcess } from "../../world/agent/agent-process.js";
import type { AgentHost } from "../../world/agent/host.js";
import type { Cluster } from "../../world/cluster/cluster.js";

const eventStream = 191;

export function startSystemUpgrades(cluster: Cluster): void {
  const { world, knobs } = cluster;
  if (!knobs.upgradesSystems || world.isScripted) return;
  const random = new Random(world.seed, eventStream);
  const { leaseMs } = world.knobs;
  const act = () => {
    if (world.healed) return;
    world.after(random.exponential(3 * leaseMs), "system upgrade", act);
    const host = random.pick(cluster.servers.filter((one) => one?.alive && !one.absent));
    // No machine is upgraded in the first second of a cluster's life.
    const isEstablished = cluster.truth.collations !== undefined;
    if (host !== undefined && isEstablished && !world.faultsPaused && world.injects("system upgrade"))
      upgradeSystem(cluster, host);
  };
  world.after(random.between(0.5, 2) * leaseMs, "system upgrade", act);
}

/** A real upgrade takes longer than any switchover that was checked before it. */
export function upgradeSystem(cluster: Cluster, host: AgentHost): void {
  const { world } = cluster;
  const downMs = 1.5 * cluster.truth.leaseMs;
  host.offUntilMs = Math.max(host.offUntilMs, world.nowMs + downMs + 1);
  cluster.crashHost(host.id);
  world.after(downMs, "new system", () => {
    const { handover, phase } = cluster.truth;
    const isChosen = "holder" in phase && phase.holder === host.id;
    if (host.alive || isChosen || handover !== null || (phase.kind === "recruit" && phase.reason === "switchover"))
      return;
    host.libc = "2.41";
    world.marks.count("systemUpgraded");
  });
}

/** After the faults, runs the command that the leader advises if it waits for a node that sorts text as the indexes do. */
export function acceptOtherOrder({ processes }: Cluster, agent: AgentProcess): void {
  const waitingFor = processes.find((one) => one?.machine.leads)?.agent.components?.leader.waitingFor ?? "";
  const target = /indexes on text may then be wrong, run "pg_replica failover --candidate (\S+)"/.exec(waitingFor)?.[1];
  const { phase } = agent.state;
  const isLossAccepted = phase.kind === "recruit" && phase.allowDataLoss;
  if (target !== undefined) agent.command("failover", { target, planned: false, allow_data_loss: isLossAccepted });
}
