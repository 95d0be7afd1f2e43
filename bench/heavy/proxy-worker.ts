/**
 * Polls the agents as the controllers of many proxies do, each with a connection of its own to each agent. Real controllers would
 * need more CPU time than the cluster, so these ignore the route. They are always drained in time, and pass every check.
 */

import { setTimeout as sleep } from "node:timers/promises";
import type { ControllerSettings } from "../../src/features/proxy/cli/directory/files.js";
import { pollRoute } from "../../src/features/proxy/cli/nodes/route-client.js";
import { outdatedRevision, type PoolerReport, routeExpiryMs } from "../../src/features/proxy/state/route.js";
import type { ProxyJob } from "./proxies.js";

const { keys, trust, agents } = JSON.parse(process.argv[2] ?? "") as ProxyJob;
/** As in a controller. */
const retryMs = 250;

function firstReport(index: number): PoolerReport {
  const address = `10.78.${Math.floor(index / 250)}.${1 + (index % 250)}`;
  const sources = Object.fromEntries(agents.map(({ name }) => [name, address]));
  const ports = { primaryPort: 5000, readPort: 5001, pooledPort: 6432 };
  return {
    name: `application${index}:6432`,
    revision: "",
    state: "serving",
    usesLookup: true,
    canCheck: true,
    addresses: { host: "127.0.0.1", isLocal: true, ...ports, poolMode: "transaction", pgbouncerVersion: "1.24.1" },
    access: { sources, admit: [], isLocal: true, hasHaproxy: true, filtersPool: true },
  };
}

async function follow({ host, port }: ProxyJob["agents"][number], key: string, index: number): Promise<never> {
  const agent = `http://${host}:${port}`;
  // Each copy of the trust has its own connections.
  const settings: ControllerSettings = { port: 6432, key, agents: [agent], trust: trust && { ...trust } };
  let report = firstReport(index);
  // Real proxies do not start at the same moment.
  await sleep(Math.random() * routeExpiryMs);
  for (;;) {
    try {
      const { revision, status, check } = await pollRoute(agent, settings, report, () => {});
      const checked = check && { id: check.id, problems: [] };
      report = { ...report, revision, state: status === "open" ? "serving" : "drained", checked };
    } catch {
      report = { ...report, revision: outdatedRevision(report.revision) };
      await sleep(retryMs);
    }
  }
}

for (const agent of agents) for (const [index, key] of keys.entries()) void follow(agent, key, index);
