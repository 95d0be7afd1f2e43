/** Models the part of `prepare` and the extension that lets a server start outside recovery. */

import type { Token } from "../../../src/control/values/token.js";
import { tokensEqual } from "../../../src/control/values/token.js";
import type { Lifecycle, RestartNote } from "../../../src/lifecycle/record.js";
import { without } from "../../../src/lifecycle/record.js";
import type { Question } from "../../../src/lifecycle/verdict.js";
import { adoptionFile } from "../../../src/postgres/state-files.js";
import type { NodeId } from "../../../src/raft/types.js";
import { Violation } from "../../engine/violation.js";
import type { Server, ServerCluster, ServerData } from "../postgres/server.js";
import { toLsn } from "../postgres/wal.js";

interface StartingHost extends Server<ServerCluster & { crashHost(id: NodeId): void }> {
  readonly stateFiles: Map<string, string>;
  readonly question: Question | null;
  lifecycle: Lifecycle;
}

export class PrimaryStart {
  /** A copy of the stopped primary's disk, taken before its permit was claimed. */
  #snapshot: {
    readonly data: ServerData;
    readonly restart: RestartNote | undefined;
    readonly token: Token | null;
  } | null = null;

  constructor(readonly host: StartingHost) {}

  get isClaiming(): boolean {
    return "shutdownLsn" in (this.host.question ?? {});
  }

  /** The last moment at which a rolled-back disk can lead to a claim. */
  beforeVote(): void {
    if (!this.host.machine.running) this.#maybeRollBack();
  }

  start(hasPermit: boolean): "primary" | "standby" {
    const { host } = this;
    if (hasPermit) return this.#startAsPrimary();
    if (host.id !== 1 || host.life > 0 || !host.cluster.knobs.adoptsFirstNode) return "standby";
    host.stateFiles.set(adoptionFile, toLsn(host.flushed));
    const { inheritedAcks: acks } = host.cluster.knobs;
    if (acks > 0) host.inheritedList = { method: "ANY", acks, names: "x, y" };
    return "primary";
  }

  /** @param isAgentNew false for the agent that has outlived the server, under which no disk can be replaced */
  beforeClaim(isAgentNew: boolean): void {
    if (!this.isClaiming) return;
    if (isAgentNew) this.#maybeRollBack();
    this.#takeSnapshot();
  }

  #startAsPrimary(): "primary" {
    const { id, branch, written, cluster, markerToken } = this.host;
    if (written !== branch.end) {
      const text = `node ${id} continues timeline ${branch.timeline} at ${written}, but it was written up to ${branch.end}`;
      throw new Violation("timeline-rewritten", text);
    }
    cluster.world.marks.count(
      tokensEqual(markerToken, cluster.truth.current) ? "restartedInPlace" : "restartedAfterFailover",
    );
    // A crash leaves the used permit as the newest one, for a rolled-back disk to claim again.
    this.host.later(cluster.delay(cluster.world.knobs.leaseMs / 2), "crash", () => {
      if (cluster.chance(cluster.knobs.permitRollbackChance)) cluster.crashHost(id);
    });
    return "primary";
  }

  #maybeRollBack(): void {
    const { host } = this;
    const { cluster } = host;
    const { current, durability, handover } = cluster.truth;
    const snapshot = this.#snapshot;
    // A rollback loses acknowledged commits, so it must not happen while any are promised to survive.
    const mayLose = durability.mode === "async" && !cluster.knobs.changesMode && handover === null;
    if (!mayLose) return;
    if (snapshot && tokensEqual(snapshot.token, current) && cluster.chance(cluster.knobs.permitRollbackChance)) {
      cluster.world.marks.count("permitRolledBack");
      host.restore(snapshot.data);
      host.shutdownAt = host.flushed;
      host.stoppedAsPrimary = true;
      const { restart } = snapshot;
      host.lifecycle = { ...without(host.lifecycle, "restart"), ...(restart && { restart }) };
    }
  }

  #takeSnapshot(): void {
    const { host } = this;
    if (tokensEqual(this.#snapshot?.token ?? null, host.markerToken) && host.cluster.random.chance(0.5)) return;
    this.#snapshot = { data: host.data(), restart: host.lifecycle.restart, token: host.markerToken };
  }
}
