/**
 * Checks invariant crash-keeps-commits: without the quorum guarantee, no node is chosen that lacks an acknowledged commit
 * which is on the disk of a healthy, connected last primary, until `pg_replica.crash_recovery_timeout` has passed.
 */

import type { ControlState } from "../../../src/control/state/control-state.js";
import type { Command } from "../../../src/control/state/entries.js";
import { isElectable, memberById } from "../../../src/control/state/queries.js";
import type { NodeId } from "../../../src/raft/types.js";
import { Violation } from "../../engine/violation.js";
import type { AgentHost } from "../../world/agent/host.js";
import type { Cluster } from "../../world/cluster/cluster.js";
import type { SimulatedNode } from "../../world/machines/simulated-node.js";
import type { Server } from "../../world/postgres/server.js";
import { type Branch, fromLsn, holds } from "../../world/postgres/wal.js";

/** A node is connected to an agent that gets its messages at least this often, in leases. */
const longestGap = 0.45;

interface Contact {
  /** The receiving process. */
  readonly life: number;
  /** There has been no longer gap between these two times. */
  readonly sinceMs: number;
  readonly lastMs: number;
}

export class CrashChecks {
  readonly #cluster: Cluster;
  readonly #contacts = new Map<string, Contact>();
  /** When the first failover since the last opening was proposed. */
  #outageSinceMs = 0;
  /** The newest write that an election was allowed to give up. Later elections need not bring it back. */
  #givenUp: object | null = null;
  #shortestLeaseMs = Number.POSITIVE_INFINITY;

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  heard(from: NodeId, { id, life }: SimulatedNode): void {
    if (!this.#cluster.processes[id]?.agent.components) return;
    const { nowMs } = this.#cluster.world;
    const last = this.#contacts.get(`${from} ${id}`);
    const isUnbroken = last?.life === life && nowMs - last.lastMs <= this.#longestGapMs;
    this.#contacts.set(`${from} ${id}`, { life, sinceMs: isUnbroken ? last.sinceMs : nowMs, lastMs: nowMs });
  }

  committed(
    command: Command,
    before: ControlState,
    last: { readonly branch: Branch; readonly at: number } | null,
  ): void {
    if (command.type === "begin" && before.phase.kind === "steady") this.#outageSinceMs = command.atMs;
    this.#shortestLeaseMs = Math.min(this.#shortestLeaseMs, before.leaseMs, this.#cluster.truth.leaseMs);
    if (command.type !== "promote" || last === null || last === this.#givenUp) return;
    const { servers, marks, world } = this.#cluster;
    const has = (server: Server | undefined, end = server?.knownEnd ?? server?.written ?? 0) =>
      server !== undefined && holds(server.branch, end, last.branch, last.at);
    const old = servers[before.lastGranted?.holder ?? 0];
    const chosen = servers[command.node];
    if (chosen === old && has(old) && !servers.some((one) => one !== old && has(one))) marks.crashKeptCommits++;
    // The chosen node may have lost its disk since it reported.
    if (has(chosen) || has(chosen, fromLsn(command.lsn))) return;
    this.#givenUp = last;
    if (
      before.durability.inForce !== null ||
      old === undefined ||
      !has(old, old.recoverableEnd) ||
      !this.#isAwaited(old, command, before)
    )
      return;
    const waitedMs = command.atMs - this.#outageSinceMs;
    if (waitedMs * (1 + world.knobs.clockRateBound) + 2 >= this.#cluster.knobs.crashRecoveryTimeoutMs) {
      marks.crashRecoveryTimedOut++;
      return;
    }
    throw new Violation(
      "crash-lost-write",
      `node ${command.node} is chosen ${waitedMs} ms into the failover without the write acknowledged at ${last.at}, ` +
        `which is on the healthy host of node ${old.id}`,
    );
  }

  /** False in the cases for which docs/reference/failure-modes.md allows a loss before the time limit. */
  #isAwaited(old: AgentHost, command: Command, state: ControlState): boolean {
    const { phase, promotions } = state;
    const { world, voters } = this.#cluster;
    if (phase.kind === "recruit" && phase.allowDataLoss) return false;
    if (!isElectable(memberById(state, old.id)) || !voters.includes(old.id)) return false;
    if (old.rejoin !== null || old.retired || world.marks.diskRolledBack > 0) return false;
    if (old.stalledUntilMs > this.#outageSinceMs - world.knobs.leaseMs) return false;
    const lastTwo = promotions.slice(-2).filter(({ holder, forkLsn }) => holder === old.id && forkLsn === null);
    return lastTwo.length < 2 && this.#isHeardByProposer(old.id, command, state);
  }

  /** Whether the leader that proposed the command was in contact with the node's agent at that time. */
  #isHeardByProposer(id: NodeId, { by, atMs }: Command, { members }: ControlState): boolean {
    const leader = members.findLast(({ name }) => name === by)?.id;
    if (leader === id) return true;
    const contact = this.#contacts.get(`${id} ${leader}`);
    return contact !== undefined && contact.sinceMs < atMs && atMs - contact.lastMs <= this.#longestGapMs;
  }

  get #longestGapMs(): number {
    return longestGap * Math.min(this.#shortestLeaseMs, this.#cluster.truth.leaseMs);
  }
}
