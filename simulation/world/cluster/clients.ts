/** Clients of the modelled servers. They keep running after the faults have ended. */
import type { Cluster } from "./cluster.js";

export function startClients(cluster: Cluster): void {
  const { world, knobs, marks, observer } = cluster;
  world.repeat("write", knobs.writeEveryMs, () => world.injects("write") && cluster.somePrimary()?.write());
  world.repeat("read", knobs.readEveryMs, () => {
    const server = cluster.somePrimary();
    if (!server?.mayWrite() || !world.injects("read")) return;
    marks.clientRead++;
    observer.read(server);
  });
  // Background processes write WAL even without a lease.
  world.repeat("noise", knobs.noiseEveryMs, () => {
    const server = cluster.somePrimary();
    if (server?.phase !== "primary" || !world.injects("noise")) return;
    server.append();
    server.flush(() => {});
  });
}
