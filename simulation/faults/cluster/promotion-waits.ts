/**
 * Models the two long waits of a promoted node: a slow `pre_promote` hook, and a prepared transaction that blocks the marker
 * on every node until an operator finishes it.
 */
import { hasSet } from "../../../src/control/durability/rules.js";
import type { Cluster } from "../../world/cluster/cluster.js";
import type { Server } from "../../world/postgres/server.js";
import { type Branch, holds } from "../../world/postgres/wal.js";

export class PromotionWaits {
  readonly #cluster: Cluster;
  /** Null if nothing blocks the marker. Otherwise only a server whose WAL holds one of `repairs` can write it. */
  #block: { readonly repairAtMs: number; readonly repairs: Array<{ branch: Branch; at: number }> } | null = null;
  /** The servers that the operator is connected to, each with the start of the server that the session belongs to. */
  readonly #sessions = new Map<Server, number>();

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  /** Returns how long the next `pre_promote` hook runs; 0 if there is no slow hook. */
  drawHookMs(): number {
    const { slowHookChance, promotionWaitMs } = this.#cluster.knobs;
    return this.#cluster.chance(slowHookChance) ? promotionWaitMs : 0;
  }

  /** Called for each attempt to write the marker. */
  blocksMarker(server: Server): boolean {
    const { world, knobs } = this.#cluster;
    if (this.#block === null && !server.lease.open && this.#cluster.chance(knobs.blockedMarkerChance)) {
      this.#block = { repairAtMs: world.nowMs + knobs.promotionWaitMs, repairs: [] };
    }
    if (this.#block === null || !this.#isBlocked(server)) {
      this.#block = null;
      return false;
    }
    if (this.#sessions.get(server) !== server.life) {
      this.#sessions.set(server, server.life);
      this.#operate(server);
    }
    return true;
  }

  #isBlocked(server: Server): boolean {
    return this.#block?.repairs.every(({ branch, at }) => !holds(server.branch, server.written, branch, at)) ?? false;
  }

  /** The operator keeps running VACUUM on a server that reported the block, and eventually COMMIT PREPARED. */
  #operate(server: Server): void {
    const { world } = this.#cluster;
    if (server.phase !== "primary" || server.lease.open) {
      this.#sessions.delete(server);
      return;
    }
    server.later(world.knobs.leaseMs / 4, "repair", () => this.#operate(server));
    if (!server.isLive()) return;
    if (this.#isBlocked(server) && world.nowMs >= (this.#block?.repairAtMs ?? 0)) this.#finishPrepared(server);
    else {
      server.append();
      server.flush(() => {});
    }
  }

  #finishPrepared(server: Server): void {
    const { observer, marks } = this.#cluster;
    marks.markerRepaired++;
    const at = server.append();
    this.#block?.repairs.push({ branch: server.branch, at });
    const answer = (): void => {
      if (!server.isLive()) return;
      const waits = hasSet(this.#cluster.truth.durability);
      if (!waits) {
        server.visible = Math.max(server.visible, at);
        observer.acknowledged(server, at);
      } else if (server.lease.open) server.acknowledgeWhenConfirmed(at);
      else server.later(100, "repair waits for the opening", answer);
    };
    server.flush(answer);
  }
}
