/** Promotions and switchovers must wait for what they need, and the leader must let them. */

import { longestLeaseMs } from "../../../src/control/failover/lease.js";
import type { ControlState } from "../../../src/control/state/control-state.js";
import { currentHolder } from "../../../src/control/state/queries.js";
import { tokensEqual } from "../../../src/control/values/token.js";
import { Violation } from "../../engine/violation.js";
import type { AgentProcess } from "../../world/agent/agent-process.js";
import type { Cluster } from "../../world/cluster/cluster.js";
import type { Pooler } from "../../world/cluster/pooler.js";

export class WaitChecks {
  readonly #cluster: Cluster;
  readonly #pooler: Pooler;
  #healedAtMs = Number.POSITIVE_INFINITY;

  constructor(cluster: Cluster, pooler: Pooler) {
    this.#cluster = cluster;
    this.#pooler = pooler;
  }

  heal(): void {
    this.#healedAtMs = this.#cluster.world.nowMs;
  }

  /** On a healthy network, the leader must not time out a holder that has been reporting a wait. */
  checkOpenTimeout(before: ControlState, decidedAtMs: number): void {
    const agent = this.#cluster.processes[currentHolder(before) ?? 0];
    const wait = agent?.promotionWait;
    if (!wait || !agent.isLeaseLive || !tokensEqual(wait.token, before.current)) return;
    if (decidedAtMs - Math.max(wait.sinceMs, this.#healedAtMs) < 2 * longestLeaseMs(before)) return;
    throw new Violation("promotion-loop", `node ${agent.id} was replaced while it reported: ${wait.reason}`);
  }

  checkDrained(process: AgentProcess, checkpointAtMs: number, busyUntilMs: number): void {
    if (process.state.handover?.drain?.force !== false) return;
    const isDrained = process.world.nowMs >= busyUntilMs && !this.#pooler.isBusySince(process, checkpointAtMs);
    process.require(isDrained, "not-drained", "stops for a switchover while transactions are running");
  }

  /** On a healthy network, the leader must not time out a primary that is preparing a switchover. */
  checkCancellation(before: ControlState, text: string, decidedAtMs: number): void {
    const holder = this.#cluster.processes[currentHolder(before) ?? 0];
    if (!this.#cluster.knobs.drains || !text.includes("not ready to stop")) return;
    if (!holder?.isLeaseLive || !holder.agent.components?.reconciler.switchover.progress) return;
    if (decidedAtMs - this.#pooler.lastFaultyMs < 2 * longestLeaseMs(before)) return;
    throw new Violation(
      "switchover-aborted",
      `the leader canceled the switchover that node ${holder.id} was preparing`,
    );
  }

  whyNotRecovered(): string | null {
    const { truth, world } = this.#cluster;
    if (truth.poolerKeys === undefined) return null;
    const { paused, primary, refusal } = this.#pooler.routes.goal(world.nowMs);
    if (truth.standby !== undefined) return refusal?.includes("standby cluster") ? null : "the pooler does not say why";
    if (paused) return "the pooler is paused";
    return primary?.host === `n${currentHolder(truth)}` ? null : "the pooler does not point at the primary";
  }
}
