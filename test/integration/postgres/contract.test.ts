import { test } from "node:test";
import { checkContract } from "../../unit/simulation/local-server-contract.js";
import { markerKeyOf, withLibrary } from "./library.js";
import { TestCluster, until } from "./servers.js";

test("PostgreSQL meets the LocalServer contract that the simulator models", async (t) => {
  const cluster = new TestCluster();
  t.after(() => cluster.close());
  const first = await cluster.primary(withLibrary("a", cluster));
  const markerKey = await markerKeyOf(cluster);
  await checkContract({
    first: first.local({}, markerKey),
    firstDsn: first.dsn,
    markerKey,
    until,
    startSecond: async () => (await cluster.standby("b", first, withLibrary("b", cluster))).local(),
    killFirst: () => first.killAll(),
  });
});
