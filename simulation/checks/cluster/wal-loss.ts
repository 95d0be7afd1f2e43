/**
 * Decides whether an election may lose a guaranteed commit of which one disk has lost its copy. That takes a second fault,
 * which no election could tell from the loss of a single host.
 */

import type { ControlState } from "../../../src/control/state/control-state.js";
import type { Command } from "../../../src/control/state/entries.js";
import type { Cluster } from "../../world/cluster/cluster.js";
import type { Server } from "../../world/postgres/server.js";
import { holds, type WalPosition } from "../../world/postgres/wal.js";
import type { CrashChecks } from "./crashes.js";

export class WalLossChecks {
  readonly #cluster: Cluster;
  readonly #contacts: Pick<CrashChecks, "isHeardByProposer">;
  /** The server whose lost records an election was allowed to give up. */
  #excused: Server | null = null;

  constructor(cluster: Cluster, contacts: Pick<CrashChecks, "isHeardByProposer">) {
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

  /**
   * Call when a node is chosen without this commit. The loss is excused in two cases:
   * - No other member of the set has the commit, as when the primary has committed alone.
   * - The bad disk is not the last primary's, and the leader hears from no member that has the commit. The leader then sees
   *   what it would see if those hosts were lost and no disk were bad, and must go on.
   */
  chosenWithout(commit: WalPosition, command: Command, before: ControlState): void {
    const loser = this.loserOf(commit);
    if (loser === undefined) return;
    const keepers = before.durability.members.filter((id) => {
      const server = this.#cluster.servers[id];
      return server && !server.retired && holds(server.branch, server.recoverableEnd, commit.branch, commit.at);
    });
    const isUnheard = keepers.every((id) => !this.#contacts.isHeardByProposer(id, command, before));
    if (keepers.length === 0 || (loser.id !== before.lastGranted?.holder && isUnheard)) this.#excused = loser;
  }

  isExcused(commit: WalPosition): boolean {
    return this.#excused !== null && this.#excused === this.loserOf(commit);
  }

  /** Call when a primary has opened. */
  opened(): void {
    this.#excused = null;
  }
}
