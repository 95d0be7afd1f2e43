import type { Member } from "../../control/types.js";
import type { PeerIdentity } from "../../transport/types.js";

/** Whether a node that knows the cluster's id and secret is who it says. Pure. */
export function acceptPeer(
  members: readonly Member[],
  peer: PeerIdentity,
): { readonly ok: true } | { readonly ok: false; readonly why: string } {
  // A node that has not replayed the membership yet (just joined) knows nobody: the cluster id is what it has.
  if (members.length === 0) return { ok: true };
  const member = members.find((candidate) => candidate.id === peer.id);
  if (member !== undefined && member.name !== peer.name) {
    return { ok: false, why: `member ${peer.id} is ${member.name}, not ${peer.name}` };
  }
  // Not known here does not mean not a member: this node may be behind. The Raft core answers such peers safely.
  if (member === undefined || member.incarnation === peer.incarnation) return { ok: true };
  return {
    ok: false,
    why: `member ${peer.id} is known here as ${member.name} with another state directory (${member.incarnation}, not ${peer.incarnation}): its state directory was copied or replaced`,
  };
}
