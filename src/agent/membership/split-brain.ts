/**
 * Two survivors of one cluster that were each made a new one (force-quorum), neither seeing the other, would be two primaries of
 * one database. Neither has the other as a member: so the leader of such a cluster asks those who were given up, and of two such
 * clusters one does not go on.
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
  /** What that node knows; rejects when it does not tell. */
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
    // Off for good, as most of them are; or it has another secret, and is no part of this.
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

/** The larger one, then the one that takes writes, then any: both clusters come to the same answer. */
export function goesOnInstead(other: Claim, own: Claim, superseded: readonly string[]): boolean {
  const { clusterId } = other;
  // A node of the cluster that was given up is told so when it connects.
  if (clusterId === null || own.clusterId === null || !isCompeting(other, own, superseded)) return false;
  const ahead = other.members.length - own.members.length || Number(other.self.writable) - Number(own.self.writable);
  return ahead === 0 ? clusterId < own.clusterId : ahead > 0;
}
