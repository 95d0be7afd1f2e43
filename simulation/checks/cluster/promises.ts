/** Shows the checks in `../promise` what the clients, the disks, the network and the operator do. */

import type { ControlState } from "../../../src/control/state/control-state.js";
import type { Command } from "../../../src/control/state/entries.js";
import type { NodeId } from "../../../src/raft/types.js";
import { Violation } from "../../engine/violation.js";
import type { Cluster } from "../../world/cluster/cluster.js";
import type { Server } from "../../world/postgres/server.js";
import { CommitPromise } from "../promise/commits.js";
import type { Excuse } from "../promise/excuses.js";
import { Reach } from "../promise/reach.js";
import { RowPromise } from "../promise/rows.js";

export class Promises {
  readonly commits: CommitPromise;
  readonly #rows: RowPromise;
  readonly #reach: Reach;
  readonly #cluster: Cluster;
  /**
   * The nodes that were chosen since the last opening, either as the only data node or while the operator accepted a loss. Such a
   * node may be promoted, and then open only after another election, when its WAL has already passed its stray pages.
   */
  readonly #mayBeDamaged = new Set<NodeId>();

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
    const onExcuse = (excuse: Excuse) => cluster.world.marks.count(`excuse:${excuse}`);
    const machines = () => cluster.servers.filter((server) => server !== undefined);
    this.#reach = new Reach((from, to) => this.#path(from, to));
    this.commits = new CommitPromise({ machines, reach: this.#reach, onExcuse });
    this.#rows = new RowPromise(onExcuse);
  }

  /** An agent has sent another what it knows about its server. */
  delivered(from: NodeId, to: NodeId): void {
    const { marks, world } = this.#cluster;
    // Nothing is excused before a disk has lost WAL, and following all links is slow.
    if (marks.walLost === 0) return;
    for (const sender of [from, to]) this.#reach.delivered(sender, to, world.nowMs);
  }

  #path(from: NodeId, to: NodeId): string | null {
    const { servers, processes, world, truth } = this.#cluster;
    // A machine that the operator has removed is no longer a node.
    if (!truth.members.some(({ id }) => id === from)) return null;
    const server = servers[from];
    const isRunning = (id: NodeId) =>
      Boolean(processes[id]?.agent.components) && (processes[id]?.machine.pausedUntilMs ?? 0) <= world.nowMs;
    if (!server?.alive || server.phase === "stopping" || !processes[from]?.hasPostmaster) return null;
    if (server.volumes.isHung() || server.outageMs("storageStall") > 0 || !isRunning(from) || !isRunning(to))
      return null;
    if (from !== to && !(world.linked(from, to) && world.linked(to, from))) return null;
    return `${server.life} ${server.machine.life} ${processes[to]?.machine.life}`;
  }

  check(): void {
    this.#reach.update();
    for (const server of this.#cluster.servers) if (server !== undefined) this.#rows.check(server);
  }

  opening(server: Server): void {
    this.commits.opening(server);
    this.#rows.opening(server, this.#mayBeDamaged.has(server.id) || hasOneDataNode(this.#cluster.truth));
    this.#mayBeDamaged.clear();
  }

  /** The chosen node had its WAL up to `end`. */
  chosen({ id, branch }: Server, end: number, { by, atMs }: Command, { members, phase }: ControlState): void {
    const decider = members.findLast(({ name }) => name === by)?.id ?? 0;
    const isLossAccepted = phase.kind === "recruit" && phase.allowDataLoss && this.#cluster.consents.has("data loss");
    if (isLossAccepted || hasOneDataNode({ members })) this.#mayBeDamaged.add(id);
    this.commits.decided({ id, branch, written: end }, decider, atMs);
  }

  /** The cluster no longer reports quorum mode. That ends the promise only if an operator has asked for it. */
  guaranteeEnded(command: Command, state: ControlState): void {
    const { consents } = this.#cluster;
    // Only an operator's command proposes these entries.
    if (command.type === "commitGeneration" || state.standby !== undefined) this.commits.waive("restore");
    else if (command.type === "promote" && consents.has("data loss")) this.commits.waive("acceptedLoss");
    else if (command.type !== "promote" && consents.has("asynchronous mode")) this.commits.waive("leftQuorumMode");
    else throw new Violation("guarantee-ended", `a ${command.type} ends quorum mode, although no operator has agreed`);
  }
}

function hasOneDataNode({ members }: Pick<ControlState, "members">): boolean {
  return members.filter(({ kind }) => kind === "data").length === 1;
}
