/** Which peers this node connects to, at which addresses, and which it accepts. */

import { whyTooOld } from "../../control/consensus/protocol.js";
import { bracketed } from "../../control/diagnosis/view.js";
import type { ControlState } from "../../control/state/control-state.js";
import type { Member } from "../../control/state/member.js";
import { memberById } from "../../control/state/queries.js";
import type { NodeId } from "../../raft/types.js";
import type { PeerIdentity, Transport } from "../../transport/types.js";
import type { NodeContext } from "../context.js";
import type { GossipTable } from "./gossip.js";

interface PeerListOptions extends NodeContext {
  readonly transport: Pick<Transport, "setPeers">;
  readonly gossipTable: GossipTable;
  readonly onPeersChanged: () => void;
}

export class PeerList {
  readonly #options: PeerListOptions;
  #peersKey = "";

  constructor(options: PeerListOptions) {
    this.#options = options;
  }

  /** Connects to the members, or to `known` until this node has replayed the membership. */
  connect(known: readonly Pick<Member, "id" | "address">[]): void {
    const { selfId, state, transport, gossipTable, onPeersChanged } = this.#options;
    const { members } = state();
    const peers = (members.length > 0 ? members : known)
      .filter((peer) => peer.id !== selfId)
      .map((peer) => ({ id: peer.id, address: peer.address }));
    const key = JSON.stringify(peers);
    if ((peers.length === 0 && members.length === 0) || key === this.#peersKey) return;
    this.#peersKey = key;
    transport.setPeers(peers);
    onPeersChanged();
    gossipTable.keepOnly(new Set(peers.map((peer) => peer.id)));
  }

  /**
   * Looks a member up in pg_replica.peers. If several members move at once, there is no leader to record their
   * addresses.
   */
  configuredAddress(id: NodeId): string | null {
    const name = memberById(this.#options.state(), id)?.name;
    const peer = this.#options.config().peers.find((peer) => peer.name === name);
    return peer === undefined ? null : `${bracketed(peer.host)}:${peer.port}`;
  }
}

/** Checks the identity and the protocol version of a peer that has presented the cluster's ID and secret. Pure. */
export function acceptPeer(
  state: ControlState,
  peer: PeerIdentity,
  protocol: number,
): { readonly ok: true } | { readonly ok: false; readonly why: string } {
  const { members } = state;
  const tooOld = whyTooOld(state, protocol);
  if (tooOld !== null) return { ok: false, why: `it ${tooOld}` };
  // A node that has just joined has not replayed the membership yet, and can check only the cluster ID.
  if (members.length === 0) return { ok: true };
  const member = members.find((candidate) => candidate.id === peer.id);
  if (member !== undefined && member.name !== peer.name) {
    return { ok: false, why: `member ${peer.id} is ${member.name}, not ${peer.name}` };
  }
  // An unknown peer may still be a member, because this node may be behind. The Raft node handles such peers safely.
  if (member === undefined || member.incarnation === peer.incarnation) return { ok: true };
  return {
    ok: false,
    why: `member ${peer.id} (${member.name}) has state directory ${peer.incarnation} instead of ${member.incarnation}, so the directory was copied or replaced`,
  };
}
