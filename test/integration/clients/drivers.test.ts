// libpq, JDBC, node-postgres, HAProxy and PgBouncer find the next primary. bench/clients.sh measures how fast.
import assert from "node:assert/strict";
import { Fleet, faults } from "../../clients/fleet.js";
import { scramIterations } from "../../clients/jdbc.js";
import { useLabCluster } from "../../harness/scenario.js";
import { inLab } from "../../lab/in-lab.js";

inLab("client drivers", () => {
  // The clients must move, but a crashed primary would be chosen again for its last commit.
  const settings = { "pg_replica.crash_recovery_timeout": "0" };
  const { scenario, network } = useLabCluster({ failoverTimeoutMs: 3000, settings, scramIterations });
  scenario("every client writes again after a switchover, a crash and a silent host loss", async (cluster) => {
    const fleet = new Fleet(cluster, network());
    try {
      await fleet.start();
      for (const fault of faults) {
        const recovered = Object.keys(await fleet.survive(fault));
        assert.deepEqual(recovered, ["libpq", "haproxy", "pgbouncer", "jdbc", "node-postgres"]);
      }
    } finally {
      await fleet.stop();
    }
  });
});
