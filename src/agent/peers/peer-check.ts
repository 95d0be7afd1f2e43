import type { Member } from "../../control/state/member.js";
import type { PeerIdentity } from "../../transport/types.js";

/** Checks the identity of a peer that has presented the cluster's ID and secret. Pure. */
export function acceptPeer(
  members: readonly Member[],
  peer: PeerIdentity,
): { readonly ok: true } | { readonly ok: false; readonly why: string } {
  // A node that has just joined has not replayed the membership yet, and can check only the cluster ID.
  if (members.length === 0) return { ok: true };
  const member = members.find((candidate) => candidate.id === peer.id);
  if (member !== undefined && member.name !== peer.name) {
    return { ok: false, why: `member ${peer.id} is ${member.name}, not ${peer.name}` };
  }
  // An unknown peer may still be a member, because this node may be behind. The Raft core handles such peers safely.
  if (member === undefined || member.incarnation === peer.incarnation) return { ok: true };
  return {
    ok: false,
    why: `member ${peer.id} (${member.name}) has state directory ${peer.incarnation} instead of ${member.incarnation}, so the directory was copied or replaced`,
  };
}
