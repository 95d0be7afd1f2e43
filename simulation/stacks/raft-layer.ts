/** Clients of the Raft-only stack. The replicated state is a digest of the applied entries. */

import { someLeader, someNode } from "../faults/raft/operations.js";
import type { Layer } from "../world/machines/layer.js";
import { encodeNumber } from "../world/machines/node-loop.js";
import type { SimulatedNode } from "../world/machines/simulated-node.js";
import type { World } from "../world/machines/world.js";

export class RaftLayer implements Layer {
  readonly knobs: Layer["knobs"];
  #writes = 0;

  constructor(readonly world: World) {
    this.knobs = world.knobs;
  }

  begin(): Uint8Array {
    const { world } = this;
    const { knobs, operationsRandom: random } = world;
    this.#client("write", knobs.proposeEveryMs, someLeader, (node) => {
      const entries = random.chance(knobs.burstChance) ? random.integer(2, 40) : 1;
      for (let i = 0; i < entries; i++) world.propose(node, encodeNumber(++this.#writes));
    });
    this.#client("read", knobs.readEveryMs, someNode, (node) => world.readIndex(node));
    // To Raft, a lease renewal is a read on the leader.
    this.#client("renewal", knobs.leaseMs / 5, someLeader, (node) => world.readIndex(node));
    return encodeNumber(0);
  }

  #client(name: string, everyMs: number, choose: typeof someNode, act: (node: SimulatedNode) => void): void {
    const { world } = this;
    world.repeat(name, everyMs, () => {
      const node = choose(world);
      if (node?.running && node.pausedUntilMs <= world.nowMs && world.injects(name, node.id)) act(node);
    });
  }

  serve(leader: SimulatedNode): void {
    this.world.propose(leader, encodeNumber(++this.#writes));
    this.world.readIndex(leader);
  }
}
