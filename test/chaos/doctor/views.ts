// Follows the view of every node in the background, so that a frozen agent holds up nobody.

import { setTimeout as delay } from "node:timers/promises";
import type { DemoCluster, DemoNode } from "../../../src/cli/demo/demo-cluster.js";
import type { NodeView } from "../../../src/control/view/node-view.js";

export const pollMs = 250;
/** An agent that has not answered for so long counts as silent. */
const staleMs = 3000;

export class Views {
  readonly #latest = new Map<DemoNode, { readonly view: NodeView; readonly atMs: number }>();
  #lastPrimary: DemoNode;
  #isStopped = false;

  constructor(cluster: DemoCluster, primary: DemoNode) {
    this.#lastPrimary = primary;
    for (const node of cluster.nodes) void this.#follow(node);
  }

  /** The views of the nodes that answer, by name. */
  get all(): NodeView[] {
    return [...this.#latest.values()]
      .filter(({ atMs }) => performance.now() - atMs < staleMs)
      .map(({ view }) => view)
      .sort((a, b) => a.self.name.localeCompare(b.self.name));
  }

  /** The node that was last seen to accept writes. */
  get lastPrimary(): DemoNode {
    return this.#lastPrimary;
  }

  stop(): void {
    this.#isStopped = true;
  }

  async #follow(node: DemoNode): Promise<void> {
    while (!this.#isStopped) {
      const view = await node.view().catch(() => null);
      if (view === null) this.#latest.delete(node);
      else this.#latest.set(node, { view, atMs: performance.now() });
      if (view?.self.writable === true) this.#lastPrimary = node;
      await delay(pollMs);
    }
  }
}
