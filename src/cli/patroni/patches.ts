/** The changes that a moving standby makes to the cluster configuration. */
import { type ConfigDocument, nodeConfig } from "../../control/state/config.js";
import { quorumRules, synchronousMode } from "./failover.js";
import { Entry } from "./source.js";
import type { Takeover } from "./takeover.js";

/**
 * Adds what only this node's own file says. In Patroni, a node's access rules replace the shared ones, whereas ours add to them.
 * The shared rules then become each other node's own.
 * @param members the data nodes that have moved
 */
export function ownPatch(current: ConfigDocument, takeover: Takeover, members: readonly string[]): object {
  const { self, others, document, ownRules } = takeover;
  const nodes: Record<string, object> = { [self.nodeId]: { parameters: document.nodes?.[self.nodeId]?.parameters } };
  const postgresql: Record<string, null> = {};
  for (const kind of ["pg_hba", "pg_ident"] as const) {
    if (ownRules[kind] === undefined) continue;
    for (const name of [...members, ...others.map(({ nodeId }) => nodeId)])
      nodes[name] = { ...nodes[name], [kind]: nodeConfig(current, name)[kind] };
    nodes[self.nodeId] = { ...nodes[self.nodeId], [kind]: ownRules[kind] };
    postgresql[kind] = null;
  }
  return JSON.parse(JSON.stringify({ postgresql, nodes }));
}

/**
 * Replaces the strict rules under which the cluster has moved with those of Patroni's configuration. Returns null if Patroni was
 * asynchronous.
 * @param members all data nodes
 */
export function quorumPatch(current: ConfigDocument, { synchronous }: Takeover, members: readonly string[]) {
  const dynamic = new Entry("", synchronous);
  const mode = synchronousMode(dynamic);
  const nodes = members.map((name) => nodeConfig(current, name).parameters);
  return mode === "off" ? null : { quorum: { acks: null, strict: null, ...quorumRules(dynamic, mode, nodes, []) } };
}
