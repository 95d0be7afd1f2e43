import type { TestPooler } from "../../clients/pooler.js";
import { waitFor } from "../../harness/wait.js";
import { standing } from "../../support/checks.js";
import { deadlineMs } from "../../support/slots.js";

/** Waits until the primary and pooled addresses lead to the primary, and the read address to a standby. */
export async function expectAddresses(proxies: TestPooler): Promise<void> {
  const { cluster } = proxies;
  const { port } = cluster.node((await standing(cluster)).primary);
  const ports = { primary: proxies.through(proxies.primaryPort), pooled: proxies.config };
  for (const [name, config] of Object.entries(ports))
    await waitFor(`the ${name} address`, async () => (await proxies.serverPort(config)) === port, deadlineMs);
  const readsStandby = async () => (await proxies.serverPort(proxies.through(proxies.readPort))) !== port;
  await waitFor("the read address", readsStandby, deadlineMs);
}
