/** Compares the local server's workers, slots and WAL senders with what the cluster needs of them. */

import type { AgentConfig } from "../../control/config/agent-config.js";
import type { ControlState } from "../../control/state/control-state.js";
import type { Finding } from "../../control/values/findings.js";
import { checkResources, readResourceUse } from "../../postgres/checks/resources.js";
import type { LocalServer } from "../../postgres/types.js";

export function createResourceProbe(
  config: () => AgentConfig,
  server: Pick<LocalServer, "inspect">,
  state: () => ControlState | null,
): () => Promise<readonly Finding[]> {
  let findings: readonly Finding[] = [];
  return async () => {
    const cluster = state();
    // While a catalog is locked, the last result stands.
    const use = await readResourceUse((text, values) => server.inspect(text, values)).catch(() => undefined);
    if (cluster === null || use === undefined) return findings;
    const { nodeId, tags } = config();
    const otherNodes = cluster.members.filter(({ kind, name }) => kind === "data" && name !== nodeId).length;
    const carriedSlots = cluster.slots?.slots.map(({ name }) => name) ?? [];
    const isSpare = tags.nofailover || cluster.members.some((member) => member.name === nodeId && member.tags.delayed);
    findings = use.inRecovery && isSpare ? [] : checkResources(use, { otherNodes, carriedSlots });
    return findings;
  };
}
