/** An operator who sets up backups, with a schedule that makes several due during the faults. */
import type { Cluster } from "../../world/cluster/cluster.js";

export function startBackups(cluster: Cluster): void {
  const { world, knobs } = cluster;
  if (!knobs.takesBackups) return;
  const { leaseMs } = world.knobs;
  const every = (leases: number) => `${Math.ceil((leases * leaseMs) / 1000)}s`;
  const backup = { full_every: every(6), incremental_every: every(3), verify_every: every(8) };
  const setUp = () => {
    const { backups, config } = cluster.truth;
    if (backups !== undefined) return;
    const process = cluster.processes[cluster.writable?.id ?? 0];
    if (config?.document.backup === undefined) process?.command("configChange", { patch: { backup } });
    else process?.command("setRepository", { settings: { location: "/backups", stanza: "main", options: {} } });
    world.after(leaseMs / 4, "backup setup", setUp);
  };
  world.after(0, "backup setup", setUp);
}
