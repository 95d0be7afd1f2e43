/**
 * Split-brain detection. Running force-quorum on two survivors that cannot reach each other creates two primaries of
 * one database, and neither lists the other as a member. The leader of such a cluster therefore polls the abandoned
 * nodes, and one of the two clusters steps down.
 */
import { isCompeting } from "../../control/index.js";
import type { AgentConfig, ControlState, NodeView } from "../../control/types.js";

export type Claim = Pick<NodeView, "clusterId" | "systemIdentifier"> & {
  readonly members: readonly unknown[];
  readonly self: Pick<NodeView["self"], "writable">;
};

export type Peer = AgentConfig["peers"][number];

export interface SplitBrainOptions {
  readonly state: () => ControlState;
  readonly isLeader: () => boolean;
  readonly peers: () => readonly Peer[];
  readonly view: () => Claim;
  /** Fetches the peer's view of its cluster. Rejects if the peer does not reply. */
  readonly ask: (peer: Peer) => Promise<Claim>;
  readonly stepDown: (text: string) => void;
}

export class SplitBrainDetector {
  readonly #options: SplitBrainOptions;
  readonly #asked = new Set<string>();

  constructor(options: SplitBrainOptions) {
    this.#options = options;
  }

  look(): void {
    const { state, isLeader, peers } = this.#options;
    const { superseded, members } = state();
    if (superseded.length === 0 || !isLeader()) return;
    for (const peer of peers()) {
      if (members.some(({ name }) => name === peer.name) || this.#asked.has(peer.name)) continue;
      this.#asked.add(peer.name);
      void this.#ask(peer).finally(() => this.#asked.delete(peer.name));
    }
  }

  async #ask(peer: Peer): Promise<void> {
    // Most abandoned nodes are permanently down. One with a different secret is unrelated to this cluster.
    const other = await this.#options.ask(peer).catch(() => null);
    if (other !== null) this.#compare(peer, other);
  }

  #compare({ name }: Peer, other: Claim): void {
    const { state, view, stepDown } = this.#options;
    const { clusterId, superseded } = state();
    if (!goesOnInstead(other, view(), superseded)) return;
    stepDown(
      `force-quorum has split the cluster in two: this node's cluster ${clusterId} is superseded by cluster ${other.clusterId} of node ${name}`,
    );
  }
}

/** The larger cluster wins, then the writable one, then the lower ID, so that both sides reach the same result. */
export function goesOnInstead(other: Claim, own: Claim, superseded: readonly string[]): boolean {
  const { clusterId } = other;
  // A node of the superseded cluster is notified when it connects.
  if (clusterId === null || own.clusterId === null || !isCompeting(other, own, superseded)) return false;
  const ahead = other.members.length - own.members.length || Number(other.self.writable) - Number(own.self.writable);
  return ahead === 0 ? clusterId < own.clusterId : ahead > 0;
}
