/** A planned swap of two clusters loses no write, and never leaves both writable. A rollback of the upstream costs no WAL. */

import type { ControlState } from "../../../src/control/state/control-state.js";
import { memberById } from "../../../src/control/state/queries.js";
import { tokensEqual } from "../../../src/control/values/token.js";
import type { RejoinIntent } from "../../../src/lifecycle/order.js";
import { Violation } from "../../engine/violation.js";
import type { Cluster } from "../../world/cluster/cluster.js";
import type { SwapObserver } from "../../world/cluster/observer.js";
import type { Server } from "../../world/postgres/server.js";
import { type Branch, holds } from "../../world/postgres/wal.js";

/** The lag, in records, that is tolerated while clients keep writing. */
const slack = 20;

export class SwapChecks implements SwapObserver {
  readonly #cluster: Cluster;
  #lastWrite: { readonly branch: Branch; readonly at: number } | null = null;
  /** True from a forced demotion until the simulated cluster's last lease has ended. */
  #mayStillWrite = false;

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  demotionForced(): void {
    // A lease that was granted before the demotion may be used for the first time after it.
    this.#mayStillWrite ||= this.#cluster.remote.isSplit;
  }

  committed(before: ControlState, state: ControlState): void {
    if (!tokensEqual(before.standby?.since ?? null, state.standby?.since ?? null)) this.#cluster.remote.erased = [];
  }

  rejoining({ id, branch, flushed }: Server, { why, unpromotedOn }: RejoinIntent): void {
    if (unpromotedOn !== undefined || /an operator asked|clone is incomplete/.test(why ?? "")) return;
    const lost = this.#cluster.remote.erased.find((record) => holds(branch, flushed, record.branch, record.at));
    if (lost === undefined) return;
    const text = `node ${id} gives up record ${lost.at}, which the upstream lost in a rollback: ${why}`;
    // The agent would catch an exception.
    this.#cluster.world.fail(new Violation("only-copy-discarded", text));
  }

  remotePromoted(): void {
    const { primary } = this.#cluster.remote;
    const last = this.#lastWrite;
    this.#cluster.world.marks.count("handedToRemote");
    if (primary !== undefined && last !== null && !holds(primary.branch, primary.flushed, last.branch, last.at)) {
      throw new Violation("swap-lost", `the other cluster was promoted without the write at ${last.at}`);
    }
  }

  acknowledged(server: Server, at: number): void {
    const { truth, knobs } = this.#cluster;
    if (knobs.swaps === null) return;
    this.#lastWrite = { branch: server.branch, at };
    const { role, handedOver } = this.#cluster.remote;
    const isForced = this.#cluster.remote.isSplit || truth.origin?.planned === false;
    if (truth.standby === undefined) this.#mayStillWrite = isForced;
    if (this.#mayStillWrite || (truth.standby === undefined && role === "standby" && handedOver?.to !== "third"))
      return;
    throw new Violation("two-clusters", `node ${server.id} acknowledges ${at} although another cluster has the role`);
  }

  /** The first primary after a planned promotion must have everything that the other cluster acknowledged. */
  opening(server: Server): void {
    const { truth, world } = this.#cluster;
    const { lastWrite } = this.#cluster.remote;
    if (truth.origin?.planned !== true || lastWrite === null || truth.history.some(({ text }) => /loss of/.test(text)))
      return;
    world.marks.count("openedAfterSwap");
    if (holds(server.branch, server.written, lastWrite.branch, lastWrite.at)) return;
    throw new Violation("swap-lost", `node ${server.id} opens without the other cluster's write at ${lastWrite.at}`);
  }

  /** For a standby cluster: one leader streams from the other site's primary, and all other nodes from it. */
  whyNotFollowing(): string | null {
    const { truth, servers } = this.#cluster;
    const { primary, slotAt } = this.#cluster.remote;
    const leader = servers[memberById(truth, truth.standby?.leader ?? 0)?.id ?? 0];
    if (primary === undefined || leader === undefined) return "there is no standby leader, or no primary to follow";
    for (const { id, kind } of truth.members) {
      const server = servers[id];
      if (kind === "witness" || server === undefined) continue;
      if (server.upstream?.upstream !== (server === leader ? primary : leader))
        return `node ${id} does not stream from its source`;
      if (server.flushed < primary.flushed - slack)
        return `node ${id} is at ${server.flushed}, the upstream at ${primary.flushed}`;
    }
    return slotAt !== null && slotAt > primary.branch.forkAt ? null : "the slot on the upstream does not advance";
  }

  whyNotSettled(): string | null {
    const { knobs, truth } = this.#cluster;
    return knobs.swaps !== null && truth.standby === undefined && this.#cluster.remote.role === "primary"
      ? "both clusters have a primary"
      : null;
  }
}
