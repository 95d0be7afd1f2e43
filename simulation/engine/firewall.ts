/** Rules that stay in place until they are cleared, whatever the random faults of the network do. */
import type { NodeId } from "../../src/raft/types.js";

/** "raft" and "postgres" keep one node from dialing that port of another. "messages" drops what one agent sends to another. */
export type Rule = "raft" | "postgres" | "messages";

export class Firewall {
  readonly #rules = new Set<string>();
  /** The nodes whose address leads nowhere, even from their own machine. They can still dial the others. */
  readonly lostAddresses = new Set<NodeId>();

  block(rule: Rule, from: NodeId, to: NodeId): void {
    this.#rules.add(`${rule} ${from} ${to}`);
  }

  admits(rule: Rule, from: NodeId, to: NodeId): boolean {
    if (rule !== "messages" && this.lostAddresses.has(to)) return false;
    return this.#rules.size === 0 || !this.#rules.has(`${rule} ${from} ${to}`);
  }

  /** Two agents share a connection if either can dial the other. */
  delivers(from: NodeId, to: NodeId): boolean {
    return this.admits("messages", from, to) && (this.admits("raft", from, to) || this.admits("raft", to, from));
  }

  clear(): void {
    this.#rules.clear();
    this.lostAddresses.clear();
  }
}
