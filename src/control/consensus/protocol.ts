/**
 * The peer protocol that a cluster uses. A node halts at an entry that it cannot decode, so the cluster moves to a new protocol
 * by an entry, once every member has announced it. Members that speak only an older one are refused from then on.
 */

import type { Configuration, NodeId } from "../../raft/types.js";
import type { ControlState } from "../state/control-state.js";
import type { CommandBody } from "../state/entries.js";
import { type Applied, accept, type CommandOf, note, type Place, refuse } from "../state/outcome.js";

/** The versions that this release speaks. Release 0.10.0 speaks 5 and 6. */
export const protocols = { oldest: 6, newest: 7 } as const;

/** The version that every member speaks. */
export function protocolOf({ protocol = 0 }: Pick<ControlState, "protocol">): number {
  return Math.max(protocol, protocols.oldest);
}

/**
 * Completes a sentence that begins with a node, or returns null if a node that speaks `spoken` may be a member.
 * Enforces invariant entries-are-understood.
 */
export function whyTooOld(state: ControlState, spoken: number): string | null {
  if (spoken >= protocolOf(state)) return null;
  const versions = `speaks version ${spoken} of the peer protocol, but the cluster has moved to version ${protocolOf(state)}`;
  return `${versions}, which cannot be undone: upgrade pg_replica on that node`;
}

/**
 * Returns the entry that moves the cluster to the newest protocol, or null while a node may be unable to decode it. That includes
 * a removed member, which receives entries until it has left the Raft configuration.
 *
 * @param spokenBy the newest version of a connected node, and otherwise undefined
 */
export function protocolChange(
  state: ControlState,
  { voters, votersOutgoing, learners }: Configuration,
  spokenBy: (id: NodeId) => number | undefined,
): CommandBody | null {
  const protocol = protocols.newest;
  if (protocolOf(state) >= protocol) return null;
  const members = state.members.map(({ id }) => id);
  const nodes = [...members, ...voters, ...votersOutgoing, ...learners];
  return nodes.every((id) => (spokenBy(id) ?? 0) >= protocol) ? { type: "raiseProtocol", protocol, members } : null;
}

export function raiseProtocol(state: ControlState, command: CommandOf<"raiseProtocol">, place: Place): Applied {
  const { protocol, members } = command;
  // Not `protocolOf`, whose result depends on the release.
  if (protocol <= (state.protocol ?? 0)) return accept(state);
  const joined = state.members.find(({ id }) => !members.includes(id));
  if (joined !== undefined) return refuse(state, "old-member", `node ${joined.name} has not announced its version yet`);
  const text = `Every member speaks version ${protocol} of the peer protocol. Nodes of an earlier release are refused from now on.`;
  return accept(note({ ...state, protocol }, command, place, null, null, text));
}
