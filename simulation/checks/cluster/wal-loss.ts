/**
 * Decides whether an election may lose a guaranteed commit of which one disk has lost its copy. That takes a second fault,
 * which no election could tell from the loss of a single host.
 */

import { holderWaitMs } from "../../../src/control/failover/lease.js";
import type { ControlState } from "../../../src/control/state/control-state.js";
import type { Command } from "../../../src/control/state/entries.js";
import type { NodeId } from "../../../src/raft/types.js";
import type { Cluster } from "../../world/cluster/cluster.js";
import type { Server } from "../../world/postgres/server.js";
import { holds, type WalPosition } from "../../world/postgres/wal.js";
import type { CrashChecks } from "./crashes.js";

type Contacts = Pick<CrashChecks, "isHeardByProposer" | "unheardByProposerMs">;

export class WalLossChecks {
  readonly #cluster: Cluster;
  readonly #contacts: Contacts;
  /** The server whose lost records an election was allowed to give up. */
  #excused: Server | null = null;
  #electionSinceMs = 0;

  constructor(cluster: Cluster, contacts: Contacts) {
    this.#cluster = cluster;
    this.#contacts = contacts;
  }

  /** The server whose disk has lost this record, if any. */
  loserOf({ branch, at }: WalPosition): Server | undefined {
    return this.#cluster.servers.find((server) => {
      const lost = server?.lostRecords;
      return lost && at > lost.after && holds(lost.branch, lost.upTo, branch, at);
    });
  }

  committed(command: Command): void {
    if (command.type === "begin") this.#electionSinceMs = command.atMs;
  }

  /**
   * Call when a node is chosen without this commit. The loss is excused if each member of the set that still has the commit
   * has failed too, or if there is none, as when the primary has committed alone.
   * A member has failed if the election has waited for its answer in vain, or if it has failed within its own promotion.
   * The wait must end, because the cluster has to survive the restart of one node while another's host is lost.
   * @param hasReported whether a member has sent its position for this election
   */
  chosenWithout(
    commit: WalPosition,
    command: Command,
    before: ControlState,
    hasReported: (id: NodeId) => boolean,
  ): void {
    const { servers, world } = this.#cluster;
    const loser = this.loserOf(commit);
    // A standby whose replay has met the hole knows what it has confirmed.
    if (loser === undefined || loser.receivedPastHole !== null) return;
    const waitMs = holderWaitMs(before.leaseMs) * (1 - 2 * world.knobs.clockRateBound) - 2;
    const hasFailed = (id: NodeId): boolean => {
      if (isInUnopened(servers[id] as Server, commit, before)) return true;
      const isHeard = this.#contacts.isHeardByProposer(id, command, before);
      const waitedMs = Math.max(
        command.atMs - this.#electionSinceMs,
        this.#contacts.unheardByProposerMs(id, command, before),
      );
      return waitedMs >= waitMs && !(isHeard && hasReported(id));
    };
    const keepers = before.durability.members.filter((id) => {
      const server = servers[id];
      const isIntact = server !== undefined && !server.retired && server.rejoin === null;
      return isIntact && holds(server.branch, server.recoverableEnd, commit.branch, commit.at);
    });
    if (keepers.every(hasFailed)) this.#excused = loser;
  }

  isExcused(commit: WalPosition): boolean {
    return this.#excused !== null && this.#excused === this.loserOf(commit);
  }

  /** Call when a primary has opened. */
  opened(): void {
    this.#excused = null;
  }
}

/** Whether the server has the commit only as part of a promotion of its own that the log does not record as opened. */
function isInUnopened({ id, branch }: Server, commit: WalPosition, { promotions }: ControlState): boolean {
  if (branch.writer !== id) return false;
  const promotion = promotions.findLast(({ holder, timeline }) => holder === id && timeline === branch.timeline);
  return promotion === undefined || (promotion.hasOpened !== true && commit.branch === branch);
}
