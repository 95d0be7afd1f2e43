/** Models the part of `prepare` and the extension that lets a server start outside recovery. */

import type { Agent } from "../../../src/agent/agent.js";
import type { VoteOnlyPurpose } from "../../../src/agent/runtime/mode.js";
import type { Token } from "../../../src/control/values/token.js";
import { tokensEqual } from "../../../src/control/values/token.js";
import { adoptionFile, holdFile, restartNoteFile } from "../../../src/postgres/start-orders.js";
import type { NodeId } from "../../../src/raft/types.js";
import { Violation } from "../../engine/violation.js";
import type { Server, ServerCluster, ServerData } from "../postgres/server.js";
import { toLsn } from "../postgres/wal.js";

interface StartingHost extends Server<ServerCluster & { crashHost(id: NodeId): void }> {
  readonly stateFiles: Map<string, string>;
  readonly purpose: VoteOnlyPurpose | null;
}

export class PrimaryStart {
  hasTicket = false;
  /** A copy of the stopped primary's disk, taken before its permit was claimed. */
  #snapshot: { readonly data: ServerData; readonly note: string; readonly token: Token | null } | null = null;

  constructor(readonly host: StartingHost) {}

  get isClaiming(): boolean {
    return this.host.purpose === "start";
  }

  /** This is also the last moment at which a rolled-back disk can lead to a claim. */
  adopt(): void {
    const { host } = this;
    if (host.id === 1 && host.life === 0 && host.cluster.knobs.adoptsFirstNode) {
      host.stateFiles.set(adoptionFile, toLsn(host.flushed));
      this.hasTicket = true;
      const { inheritedAcks: acks } = host.cluster.knobs;
      if (acks > 0) host.inheritedList = { method: "ANY", acks, names: "x, y" };
    } else if (!host.machine.running) this.#maybeRollBack();
  }

  useTicket(): "primary" | "standby" {
    if (!this.hasTicket) return "standby";
    return this.host.life === 0 ? "primary" : this.#startAsPrimary();
  }

  /** @param isAgentNew false for the agent that has outlived the server, under which no disk can be replaced */
  beforeClaim(isAgentNew: boolean): void {
    if (!this.isClaiming) return;
    this.hasTicket = false;
    if (isAgentNew) this.#maybeRollBack();
    this.#takeSnapshot();
  }

  /** Runs in the vote-only agent. Any fault, including a whole failover, can fall between the claim and the start. */
  async claim(agent: Agent): Promise<void> {
    const { host } = this;
    const { cluster, life } = host;
    // An earlier agent has learned of a restore or upgrade and exited, so `prepare` starts over.
    if (host.stateFiles.has(holdFile)) {
      host.later(0, "start over", () => {
        if (!this.isClaiming) return;
        host.phase = "down";
        host.start();
      });
      return;
    }
    const isClaimed = await agent.components?.inPlace.claim(toLsn(host.shutdownAt ?? 0), String(cluster.random.next()));
    if (host.life !== life) return;
    this.hasTicket = isClaimed === true;
    host.later(cluster.delay(cluster.knobs.claimToStartMeanMs), "ticket", () => {
      if (!this.isClaiming) return;
      if (this.hasTicket && cluster.chance(0.1)) {
        cluster.world.marks.count("crashAfterClaim");
        cluster.crashHost(host.id);
        return;
      }
      host.phase = "down";
      host.start();
    });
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
      host.stateFiles.set(restartNoteFile, snapshot.note);
    }
  }

  #takeSnapshot(): void {
    const { host } = this;
    if (tokensEqual(this.#snapshot?.token ?? null, host.markerToken) && host.cluster.random.chance(0.5)) return;
    this.#snapshot = { data: host.data(), note: host.stateFiles.get(restartNoteFile) ?? "", token: host.markerToken };
  }
}
