/**
 * `setup` cannot list nodes that join later in pg_replica.peers. The list is kept current because a node needs it when
 * the Raft state cannot help: after losing its state directory, and to detect a second cluster after force-quorum.
 */

import type { AgentConfig } from "../../../control/config/agent-config.js";
import { bracketed } from "../../../control/diagnosis/view.js";
import type { ControlState } from "../../../control/state/control-state.js";

/** Returns the new value of pg_replica.peers, or null. Existing addresses are kept, because the operator sets them to move nodes. */
export function updatedPeerList(
  { peers, nodeId }: Pick<AgentConfig, "peers" | "nodeId">,
  { members, superseded }: Pick<ControlState, "members" | "superseded">,
): string | null {
  const addresses = new Map(members.map(({ name, address }) => [name, address]));
  if (!addresses.has(nodeId)) return null;
  const kept = peers.filter(({ name }) => addresses.has(name) || superseded.length > 0);
  for (const { name, host, port } of kept) addresses.set(name, `${bracketed(host)}:${port}`);
  if (kept.length === peers.length && addresses.size === peers.length) return null;
  return [...addresses].map(([name, address]) => `${name}=${address}`).join(",");
}
