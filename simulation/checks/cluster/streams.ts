/**
 * What a primary in asynchronous mode sends to consumers and confirms to publishers must be on the next primary. This is owed
 * if the standbys were healthy until shortly before, and stay up; see docs/operating/subscriptions.md.
 */
import type { KnownSwitch } from "../../../src/control/failover/lineage/switches.js";
import type { ControlState } from "../../../src/control/state/control-state.js";
import type { Command } from "../../../src/control/state/entries.js";
import { isElectable } from "../../../src/control/state/queries.js";
import { Violation } from "../../engine/violation.js";
import type { Cluster } from "../../world/cluster/cluster.js";
import type { Server } from "../../world/postgres/server.js";
import { replicatedOn } from "../../world/postgres/slots.js";
import { type Branch, commonEnd, fromLsn, holds } from "../../world/postgres/wal.js";

/** The agent needs this much more than a lease to count a standby that has returned. */
const noticeMs = 3000;
/** Half of the time for which the agent waits for a standby. */
const owedForMs = 5000;

/** The entries that change neither the candidates nor the rules of an election. */
const routine: ReadonlySet<Command["type"]> = new Set([
  ...(["begin", "promote", "grant", "marked", "opened", "release", "loss", "handover", "cancelHandover"] as const),
  ...(["permitRestart", "claimRestart", "recordSlots", "recordArchive", "recordCollations", "notice"] as const),
]);

export class StreamChecks {
  readonly #cluster: Cluster;
  #healthySinceMs = Number.POSITIVE_INFINITY;
  #owed: { readonly primary: Server; readonly untilMs: number; readonly standbys: string } | null = null;
  #told: { readonly branch: Branch; readonly at: number } | null = null;
  /** The highest position that a consumer can have read from each primary. */
  readonly #shown = new Map<Branch, number>();

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  start(): void {
    this.#cluster.world.repeat("stream changes", 50, () => this.#stream());
  }

  /** Changes if a standby stops or the voters change. An election may then go ahead without the standby that has a change. */
  #describeStandbys(primary: Server): string {
    const { voters, servers, marks } = this.#cluster;
    const states = voters.map((id) => (id === primary.id ? "" : `${servers[id]?.life} ${servers[id]?.reachable}`));
    return `${voters} ${states} ${marks.dataRolledBack}`;
  }

  #isHealthy(primary: Server): boolean {
    const { truth, voters, world, processes } = this.#cluster;
    const members = truth.members.filter(({ kind }) => kind === "data");
    const isWell = (id: number) =>
      voters.includes(id) &&
      processes[id]?.isAlive === true &&
      (processes[id]?.machine.pausedUntilMs ?? 0) <= world.nowMs &&
      (id === primary.id || (primary.downstreams.has(id) && world.linked(id, primary.id)));
    return (
      truth.durability.mode === "async" &&
      primary.listOnDisk === null &&
      members.some((member) => member.id !== primary.id && isElectable(member)) &&
      members.every(({ id }) => isWell(id))
    );
  }

  #stream(): void {
    const { writable: primary, world, truth } = this.#cluster;
    const { nowMs } = world;
    if (this.#owed !== null && this.#owed.standbys !== this.#describeStandbys(this.#owed.primary)) this.#forget();
    const isHealthy = primary?.phase === "primary" && this.#isHealthy(primary);
    this.#healthySinceMs = isHealthy ? Math.min(this.#healthySinceMs, nowMs) : Number.POSITIVE_INFINITY;
    if (primary?.phase !== "primary") return;
    this.#shown.set(primary.branch, primary.flushed);
    this.#checkSwitches(primary, primary.retained.successors?.switches ?? []);
    if (nowMs - this.#healthySinceMs > truth.leaseMs + noticeMs)
      this.#owed = { primary, untilMs: nowMs + owedForMs, standbys: this.#describeStandbys(primary) };
    if (this.#owed?.primary !== primary || nowMs > this.#owed.untilMs) return;
    const at = Math.max(replicatedOn(primary, "forConsumers"), replicatedOn(primary, "forPublishers"));
    if (at > (this.#told?.at ?? 0)) this.#told = { branch: primary.branch, at };
  }

  #forget(): void {
    this.#healthySinceMs = Number.POSITIVE_INFINITY;
    this.#owed = null;
    this.#told = null;
  }

  committed(command: Command, before: ControlState): void {
    // A node that has failed to open may yield to one with less WAL.
    const isWaived = command.type === "begin" && (command.allowDataLoss || before.phase.kind !== "steady");
    if (isWaived || !routine.has(command.type)) this.#forget();
  }

  /** A consumer resumes past a listed end unchecked. A disk that was put back hides its WAL from the cluster. */
  #checkSwitches(server: Server, switches: readonly KnownSwitch[]): void {
    if (switches.length === 0 || this.#cluster.marks.dataRolledBack > 0) return;
    for (const [branch, at] of this.#shown) {
      const listed = switches.find(({ lsn }) => fromLsn(lsn) === commonEnd(branch, server.branch));
      if (listed !== undefined && at > fromLsn(listed.endLsn))
        throw new Violation(
          "discarded-position-accepted",
          `node ${server.id} takes the WAL discarded at ${listed.lsn} to end at ${listed.endLsn}, but it reached ${at}`,
        );
    }
  }

  opening(server: Server): void {
    const [owed, told] = [this.#owed, this.#told];
    this.#forget();
    if (owed === null || told === null || owed.standbys !== this.#describeStandbys(owed.primary)) return;
    if (!holds(server.branch, server.written, told.branch, told.at))
      throw new Violation(
        "streamed-change-lost",
        `node ${server.id} opens without ${told.at}, which has left the cluster`,
      );
    this.#cluster.world.marks.count("streamSurvived");
  }
}
