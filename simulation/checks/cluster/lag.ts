/**
 * Checks invariant lag-limit-holds: in asynchronous mode, no node is chosen automatically that lacks more of the last primary's
 * acknowledged writes than the lag limit allows, whatever the agents have forgotten.
 */

import { hasSet } from "../../../src/control/durability/rules.js";
import { holderWaitMs, longestLeaseMs } from "../../../src/control/failover/lease.js";
import type { ControlState } from "../../../src/control/state/control-state.js";
import type { Command } from "../../../src/control/state/entries.js";
import { memberById } from "../../../src/control/state/queries.js";
import { Violation } from "../../engine/violation.js";
import type { Cluster } from "../../world/cluster/cluster.js";
import type { Server } from "../../world/postgres/server.js";
import { type Branch, commonEnd, fromLsn } from "../../world/postgres/wal.js";

export class LagChecks {
  readonly #cluster: Cluster;
  /** The acknowledged writes of the newest branch that has any, until an election gives some of them up. */
  #tenure: { readonly branch: Branch; readonly writes: Array<{ at: number; atMs: number }> } | null = null;

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  acknowledged({ branch, lease }: Server, at: number): void {
    const { knobs, world } = this.#cluster;
    if (!lease.open || (knobs.maximumLag < 0 && knobs.maximumLagTimeMs < 0)) return;
    if (this.#tenure?.branch !== branch) this.#tenure = { branch, writes: [] };
    this.#tenure.writes.push({ at, atMs: world.nowMs });
  }

  committed(command: Command, before: ControlState): void {
    if (command.type === "commitGeneration" || before.standby !== undefined) this.#tenure = null;
    if (command.type !== "promote" || this.#tenure === null) return;
    const { servers, knobs, world } = this.#cluster;
    const { branch, writes } = this.#tenure;
    const chosen = servers[command.node];
    const end = Math.min(fromLsn(command.lsn), chosen === undefined ? 0 : commonEnd(chosen.branch, branch));
    const lost = writes.filter(({ at }) => at > end);
    if (lost.length === 0) return;
    this.#tenure = null;
    const { phase, durability, lastGranted } = before;
    // The limits are switched off once the world has healed.
    if (world.healed || hasSet(durability) || phase.kind !== "recruit" || phase.allowDataLoss) return;
    // An operator has given up a primary that was removed. One that is chosen again has lost the writes itself.
    if (memberById(before, lastGranted?.holder ?? 0) === undefined || command.node === branch.writer) return;
    if (world.marks.diskRolledBack > 0) return;
    // The agents may have missed the writes of the primary's last moments.
    const unseenMs = 2 * holderWaitMs(longestLeaseMs(before)) + Math.max(0, knobs.maximumLagTimeMs);
    const lastMs = writes.at(-1)?.atMs ?? 0;
    const old = lost.findLast(({ atMs }) => lastMs - atMs > unseenMs);
    if (old === undefined || (knobs.maximumLagTimeMs < 0 && old.at - end <= knobs.maximumLag)) return;
    throw new Violation(
      "lag-limit-ignored",
      `node ${command.node} is chosen without the ${lost.length} writes that node ${branch.writer} acknowledged in ` +
        `its last ${(lastMs - (lost[0]?.atMs ?? 0)).toFixed(0)} ms`,
    );
  }
}
