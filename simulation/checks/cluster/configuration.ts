/** No acknowledged change of the cluster configuration is lost, and no invalid one is committed. */

import { isDeepStrictEqual } from "node:util";
import { declaredSettings } from "../../../src/control/config/parameters.js";
import { nodeConfig } from "../../../src/control/state/config.js";
import { Violation } from "../../engine/violation.js";
import type { AgentHost } from "../../world/agent/host.js";
import type { Cluster } from "../../world/cluster/cluster.js";
import { configFilesOf, invalid } from "../../world/environment/configuration.js";

/** Returns null once every data node runs with the committed configuration. */
export function whyNotConverged({ truth, servers }: Cluster, acknowledged: readonly string[]): string | null {
  const document = truth.config?.document ?? {};
  const parameters = document.postgresql?.parameters ?? {};
  const lost = acknowledged.find((name) => !(name in parameters));
  if (lost !== undefined) throw new Violation("config-lost", `the acknowledged change ${lost} is gone`);
  if (Object.values(parameters).includes(invalid))
    throw new Violation("config-invalid", "an invalid value was committed");
  if ((declaredSettings(document).leaseMs ?? truth.leaseMs) !== truth.leaseMs)
    return "the declared lease is not in force";
  const behind = truth.members.find(({ id, name, kind }) => {
    const host = servers[id] as AgentHost;
    // A server whose promotion hangs forever needs an operator.
    if (kind !== "data" || host.phase === "promoting") return false;
    return !isDeepStrictEqual(configFilesOf(host).inForce, nodeConfig(document, name));
  });
  return behind === undefined
    ? null
    : `node ${behind.id} does not run with configuration version ${truth.config?.version}`;
}
