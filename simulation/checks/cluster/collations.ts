/**
 * No failover makes the indexes wrong by itself. A primary may sort text in a new way only if an operator has asked for that
 * node, or if it is the last primary, whose machine the operator has upgraded.
 */

import type { ControlState } from "../../../src/control/state/control-state.js";
import type { Command } from "../../../src/control/state/entries.js";
import { currentHolder } from "../../../src/control/state/queries.js";
import type { NodeId } from "../../../src/raft/types.js";
import { Violation } from "../../engine/violation.js";
import { firstLibc } from "../../world/agent/host.js";
import type { Cluster } from "../../world/cluster/cluster.js";

export class CollationChecks {
  readonly #cluster: Cluster;
  /** The versions under which a primary has been allowed to write. */
  readonly #accepted = new Set<string>([firstLibc]);
  /** The last primary that the history shows, and the nodes that have opened or that an operator has asked for since. */
  #entitled = new Set<NodeId | null>();

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  committed(command: Command, before: ControlState): void {
    if (before.phase.kind === "steady") this.#entitled = new Set([currentHolder(before)]);
    if (command.type === "amendRecruit") this.#entitled.add(command.target);
    if (command.type !== "begin") return;
    if (command.reason === "operator" || (command.reason === "switchover" && !before.handover?.isAutomatic))
      this.#entitled.add(command.target);
  }

  opening(id: NodeId): void {
    const { servers, truth } = this.#cluster;
    const libc = servers[id]?.libc ?? firstLibc;
    const hasRestarted = truth.phase.kind === "steady" && currentHolder(truth) === id;
    if (!this.#accepted.has(libc) && !this.#entitled.has(id) && !hasRestarted)
      throw new Violation("wrong-indexes", `node ${id} opens with libc ${libc}, although no operator has asked for it`);
    this.#accepted.add(libc);
    this.#entitled.add(id);
  }
}
