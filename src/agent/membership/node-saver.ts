/** Keeps the copy of this node's settings outside its data directory up to date (src/postgres/prepare/saved-node.ts). */

import { bracketed } from "../../control/diagnosis/view.js";
import { describeError } from "../../control/errors.js";
import { isLost, type VolumeRecord } from "../../control/server/volumes/condition.js";
import type { NodeContext } from "../context.js";
import type { NodeFacts } from "../environment.js";
import { singleFlight } from "../runtime/single-flight.js";

export interface NodeSaverOptions extends NodeContext {
  readonly saveNode: ((facts: NodeFacts) => Promise<void>) | undefined;
  readonly volumes: { readonly records: readonly VolumeRecord[] };
}

const retryMs = 60_000;

export class NodeSaver {
  hasWork = true;
  readonly #options: NodeSaverOptions;
  /** Everything that the saved copy depends on, apart from the files. Empty if those may have changed. */
  #savedFor = "";
  #retryAtMs = 0;
  #problem = "";

  constructor(options: NodeSaverOptions) {
    this.#options = options;
  }

  reloaded(): void {
    this.#savedFor = "";
  }

  /** Leaves the disk to a failover. */
  readonly tick = singleFlight(async () => {
    const { saveNode, state, config, selfName, volumes, clock, log } = this.#options;
    const { clusterId, members, phase } = state();
    this.hasWork = true;
    if (saveNode === undefined || phase.kind !== "steady" || clock.now() < this.#retryAtMs) return;
    const peers = config().peers.map(({ name, host, port }) => ({ name, address: `${bracketed(host)}:${port}` }));
    const others = [...members, ...peers].filter(({ name }) => name !== selfName);
    const facts: NodeFacts = {
      clusterId,
      addresses: [...new Set(others.map(({ address }) => address))],
      lostPaths: volumes.records.filter(isLost).map(({ path }) => path),
    };
    const key = JSON.stringify([facts, volumes.records.map(({ path }) => path)]);
    this.hasWork = key !== this.#savedFor;
    if (!this.hasWork) return;
    this.#savedFor = key;
    try {
      await saveNode(facts);
      this.#problem = "";
    } catch (error) {
      this.#savedFor = "";
      this.#retryAtMs = clock.now() + retryMs;
      const problem = `this node could not clone itself again if its data directory were emptied: ${describeError(error)}`;
      if (problem !== this.#problem) log.warning(problem);
      this.#problem = problem;
    }
  });
}
