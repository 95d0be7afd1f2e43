/** The safety invariants of the failover protocol. It also passes events on to the checks of single features. */

import { hasSet } from "../../../src/control/durability/rules.js";
import { longestLeaseMs } from "../../../src/control/failover/lease.js";
import type { ControlState } from "../../../src/control/state/control-state.js";
import type { SyncList } from "../../../src/control/state/durability.js";
import type { Command } from "../../../src/control/state/entries.js";
import { currentHolder, isReleased } from "../../../src/control/state/queries.js";
import type { Token } from "../../../src/control/values/token.js";
import { compareTokens, formatToken, parseToken, tokensEqual } from "../../../src/control/values/token.js";
import type { RejoinIntent } from "../../../src/lifecycle/order.js";
import { historyForks } from "../../../src/postgres/formats/wal-chain.js";
import type { Configuration, NodeId } from "../../../src/raft/types.js";
import { Violation } from "../../engine/violation.js";
import type { AgentProcess } from "../../world/agent/agent-process.js";
import type { Cluster } from "../../world/cluster/cluster.js";
import type { ClusterObserver } from "../../world/cluster/observer.js";
import type { Pooler } from "../../world/cluster/pooler.js";
import type { Server } from "../../world/postgres/server.js";
import { commonEnd, fromLsn, holds, markerAt } from "../../world/postgres/wal.js";
import type { Observed } from "../promise/commits.js";
import { BackupChecks } from "./backups.js";
import { CollationChecks } from "./collations.js";
import { CrashChecks } from "./crashes.js";
import { CredentialChecks } from "./credentials.js";
import { GenerationChecks } from "./generations.js";
import { LagChecks } from "./lag.js";
import { OperationChecks } from "./operations.js";
import { Promises } from "./promises.js";
import { RetentionChecks } from "./retention.js";
import { SecondCopy } from "./second-copy.js";
import { checkCopies } from "./sites.js";
import { StreamChecks } from "./streams.js";
import { SubscriptionChecks } from "./subscriptions.js";
import { SwapChecks } from "./swaps.js";
import { VoteChecks } from "./votes.js";
import { WaitChecks } from "./waits.js";

export class Checker implements ClusterObserver {
  readonly crashes: CrashChecks;
  readonly generations: GenerationChecks;
  readonly operations: OperationChecks;
  readonly backups: BackupChecks;
  readonly credentials: CredentialChecks;
  readonly promises: Promises;
  readonly retention: RetentionChecks;
  readonly streams: StreamChecks;
  readonly swaps: SwapChecks;
  readonly waits: WaitChecks;
  readonly #cluster: Cluster;
  /** The newest acknowledged write, promised or not. */
  #acknowledged: Observed | null = null;
  /**
   * The same without repairs before an opening, to which invariant crash-keeps-commits does not apply. A successor
   * that lacks such a repair cannot open until the operator repeats it, so it is never lost silently.
   */
  #acknowledgedWhileOpen: Observed | null = null;
  #newestAckToken: Token | null = null;
  readonly #holders = new Map<string, NodeId>();
  /** Token of a switchover whose chosen node has everything up to the shutdown. */
  #planned: Token | null = null;
  readonly #pledged = new Map<NodeId, Token>();
  readonly #secondCopy = new SecondCopy();
  readonly #votes = new VoteChecks();
  readonly #subscriptions = new SubscriptionChecks();
  readonly #lag: LagChecks;
  readonly #collations: CollationChecks;
  #firstPrimary = 0;
  acknowledgedSinceHeal = 0;

  constructor(cluster: Cluster, pooler: Pooler) {
    this.#cluster = cluster;
    this.crashes = new CrashChecks(cluster);
    this.#lag = new LagChecks(cluster);
    this.#collations = new CollationChecks(cluster);
    this.promises = new Promises(cluster);
    this.backups = new BackupChecks(cluster);
    this.generations = new GenerationChecks(cluster);
    this.operations = new OperationChecks(cluster);
    this.credentials = new CredentialChecks(cluster, this.promises.commits);
    this.retention = new RetentionChecks(cluster);
    this.streams = new StreamChecks(cluster);
    this.swaps = new SwapChecks(cluster);
    this.waits = new WaitChecks(cluster, pooler);
  }

  // ---- leases

  /** Checks invariant leases-never-overlap. */
  check(): void {
    let live = 0;
    for (const server of this.#cluster.servers) {
      if (server === undefined || server.lease.deadlineMs === 0 || !server.isLive()) continue;
      if (live !== 0) throw new Violation("two-leases", this.#bothLive(live, server.id));
      live = server.id;
    }
  }

  #checkLeasesEndWithin(limitMs: number, code: string): void {
    const { servers, world } = this.#cluster;
    const holder = servers.find(
      (one) => one?.isLive() && one.lease.deadlineMs > one.machine.clock(world.nowMs) + limitMs,
    );
    if (holder !== undefined) throw new Violation(code, `the lease of node ${holder.id} has over ${limitMs} ms left`);
  }

  #bothLive(a: NodeId, b: NodeId): string {
    const describe = (id: NodeId): string => {
      const { lease, machine } = this.#cluster.servers[id] as Server;
      const leftMs = lease.deadlineMs - machine.clock(this.#cluster.world.nowMs);
      return `node ${id} (${show(lease.token)}${lease.open ? ", open" : ""}, ${leftMs.toFixed(3)} ms left)`;
    };
    return `at ${this.#cluster.world.nowMs.toFixed(3)} ms the lease is live on ${describe(a)} and ${describe(b)}`;
  }

  // ---- clients

  acknowledged(server: Server, at: number): void {
    const { token } = server.lease;
    if (this.#newestAckToken !== null && token !== null && compareTokens(token, this.#newestAckToken) < 0) {
      throw new Violation(
        "late-acknowledgement",
        `node ${server.id} acknowledges under ${show(token)} after ${show(this.#newestAckToken)} has acknowledged`,
      );
    }
    this.#newestAckToken = token;
    this.generations.requireCurrent(server, "acknowledges a write");
    checkCopies(this.#cluster, server, at, this.#secondCopy.isPromised);
    this.swaps.acknowledged(server, at);
    this.#lag.acknowledged(server, at);
    const told: Observed = { branch: server.branch, at, what: "write" };
    if (this.#cluster.world.healed) this.acknowledgedSinceHeal++;
    if (this.#cluster.truth.durability.inForce !== null) this.#promise(told, server);
    const last = this.#acknowledged;
    if (last !== null && last.branch === told.branch && last.at >= told.at) return;
    this.#acknowledged = told;
    if (server.lease.open) this.#acknowledgedWhileOpen = told;
  }

  /** A statement that reads what is visible, on a primary with a live and open lease. */
  read(server: Server): void {
    const last = this.#acknowledged;
    if (last !== null && !holds(server.branch, server.visible, last.branch, last.at)) {
      throw new Violation(
        "stale-read",
        `node ${server.id} serves a read under a live lease without the write acknowledged at ${last.at} by node ` +
          `${last.branch.writer}; it sees ${server.visible}`,
      );
    }
    if (this.#cluster.truth.durability.inForce !== null) {
      this.#promise({ branch: server.branch, at: server.visible, what: "read" }, server);
    }
  }

  #promise(told: Observed, server: Server): void {
    if (this.promises.commits.promise(told, server)) this.#cluster.marks.writePromised++;
  }

  // ---- primaries

  reported(server: Server, token: Token): void {
    this.#pledged.set(server.id, token);
  }

  disabledSubscriptions(server: Server): void {
    this.#cluster.world.marks.count("subscriptionsDisabled");
    this.#subscriptions.disabled(server);
  }

  /** A rolled-back state directory loses its pledge. */
  rolledBack(id: NodeId): void {
    this.#pledged.delete(id);
  }

  /** Checks invariant history-is-true. */
  promoted(server: Server): void {
    const { timeline } = server.branch;
    this.#cluster.marks.promoted++;
    if (historyForks(server.files?.historyOf(timeline) ?? "").some(({ lsn }) => lsn > server.branch.forkAt)) {
      throw new Violation(
        "wrong-history",
        `the history of timeline ${timeline} claims WAL that node ${server.id} never had`,
      );
    }
    for (const other of this.#cluster.servers) {
      if (other === undefined || other === server || other.branch.timeline !== timeline) continue;
      if (other.branch !== server.branch) this.#cluster.marks.sameTimelineTwice++;
    }
  }

  marked(server: Server, token: Token): void {
    const { markers } = server.branch;
    const previous =
      markers.length > 1 ? (markers.at(-2)?.token ?? null) : markerAt(server.branch, server.branch.forkAt);
    if (previous !== null && compareTokens(previous, token) > 0) {
      throw new Violation("marker-order", `node ${server.id} writes marker ${show(token)} after ${show(previous)}`);
    }
  }

  /** Checks invariant list-follows-log. */
  settingList(server: Server, { acks }: SyncList): void {
    const { durability } = this.#cluster.truth;
    if (!server.mayWrite() || durability.inForce === null || acks >= durability.acks) return;
    throw new Violation("weak-list", `node ${server.id} waits for ${acks} standbys instead of ${durability.acks}`);
  }

  stoppingForSwitchover(process: AgentProcess, checkpointAtMs: number, busyUntilMs: number): void {
    this.waits.checkDrained(process, checkpointAtMs, busyUntilMs);
  }

  opening(server: Server): void {
    if (server.isLive()) this.generations.requireCurrent(server, "opens");
    this.swaps.opening(server);
    this.#checkOpening(server);
    this.#collations.opening(server.id);
    this.streams.opening(server);
    this.retention.opening(server);
  }

  #checkOpening(server: Server): void {
    const { token } = server.lease;
    this.#firstPrimary ||= server.id;
    if (server.id !== this.#firstPrimary) this.#cluster.marks.scheduleWithFailover = 1;
    const promoted = this.#cluster.truth.promotions.find((promotion) => tokensEqual(promotion.token, token));
    if (promoted !== undefined && promoted.holder !== server.id) {
      throw new Violation("wrong-holder", `node ${server.id} opens under ${show(token)} of node ${promoted.holder}`);
    }
    const { durability, current } = this.#cluster.truth;
    const needsStandby = tokensEqual(current, token) && durability.inForce !== null && durability.acks > 0;
    if (needsStandby && !tokensEqual(markerAt(server.branch, server.confirmed), token)) {
      throw new Violation("open-unconfirmed", `node ${server.id} opens before any standby has its marker`);
    }
    this.promises.opening(server);
    this.#subscriptions.opening(server);
    const last = this.#acknowledged;
    if (last === null || holds(server.branch, server.written, last.branch, last.at)) {
      if (tokensEqual(token, this.#planned)) this.#cluster.marks.switchoverLostNothing++;
      return;
    }
    if (tokensEqual(token, this.#planned)) {
      throw new Violation("switchover-lost", `the switchover to node ${server.id} lost the write at ${last.at}`);
    }
    this.#cluster.marks.asyncLoss++;
    this.#acknowledged = null;
    this.#acknowledgedWhileOpen = null;
  }

  /**
   * A node was told to stream from the primary of `token`: its WAL must be a part of that primary's history.
   * Checks invariant diverged-never-follows.
   */
  pointed(server: Server, token: Token, primary: NodeId): void {
    const pledge = this.#pledged.get(server.id) ?? null;
    if (pledge !== null && compareTokens(pledge, token) > 0) {
      throw new Violation(
        "pledge-broken",
        `node ${server.id} follows the primary of ${show(token)}, but its position was counted for ${show(pledge)}`,
      );
    }
    const upstream = this.#cluster.servers[primary];
    if (upstream === undefined || upstream.phase !== "primary" || !tokensEqual(upstream.lease.token, token)) return;
    const common = commonEnd(server.branch, upstream.branch);
    if (server.written <= common) return;
    throw new Violation(
      "wrong-follow",
      `node ${server.id} follows node ${primary} under ${show(token)} with WAL up to ${server.written}, but they part at ${common}`,
    );
  }

  /** A stall alone is no reason to discard data. */
  rejoining(server: Server, intent: RejoinIntent): void {
    this.swaps.rejoining(server, intent);
    const upstream = this.#cluster.servers[server.conninfo];
    if (server.stall === null || intent.isRequested || intent.method === "restart") return;
    if (upstream?.lostWal !== null || !tokensEqual(upstream.lease.token, parseToken(intent.token))) return;
    if (server.written <= commonEnd(server.branch, upstream.branch))
      throw new Violation("needless-rejoin", `node ${server.id} discards data in a ${server.stall}: ${intent.why}`);
  }

  // ---- the log

  reconfigured(config: Configuration): void {
    this.#votes.reconfigured(this.#cluster, config);
  }

  committed(command: Command, before: ControlState, state: ControlState): void {
    checkSets(state);
    this.#votes.committed(state);
    this.#secondCopy.committed(command, state);
    this.#lag.committed(command, before);
    this.#collations.committed(command, before);
    this.swaps.committed(before, state);
    this.backups.committed(command, before, state);
    this.operations.committed(command, before, state);
    this.generations.committed(command, before, this.#acknowledged);
    if (command.type === "commitGeneration") {
      this.#checkLeasesEndWithin(0, "early-commit");
      this.promises.commits.waive("restore");
      this.#acknowledged = this.#acknowledgedWhileOpen = null;
    }
    this.credentials.committed(command, before);
    if (command.type === "begin" && command.reason === "open-timeout") {
      this.waits.checkOpenTimeout(before, command.atMs);
    }
    // The standbys stop streaming now, so a commit that the primary could still acknowledge would be lost.
    if (command.type === "begin" && command.reason === "lease-expired") this.#checkLeasesEndWithin(0, "early-begin");
    if (command.type === "cancelHandover") this.waits.checkCancellation(before, command.text, command.atMs);
    if (command.type === "beginSetChange") this.#setChangeBegan(before, command.atMs);
    if (command.type === "promote") this.#promoteCommitted(command, before);
    this.crashes.committed(command, before, this.#acknowledgedWhileOpen);
    if (command.type === "grant") this.#checkLeasesEndWithin(0, "early-grant");
    if (command.type === "settleLease") this.#checkLeasesEndWithin(state.leaseMs, "early-settlement");
    const was = before.durability;
    const is = state.durability;
    if (was.inForce === null && is.inForce !== null) {
      this.#cluster.marks.promiseBegan++;
      this.#promiseSince(is.inForce.token, fromLsn(is.inForce.lsn));
    } else if (was.inForce !== null && is.inForce === null) {
      if (command.type === "promote") this.#cluster.marks.acceptedLoss++;
      else this.#cluster.marks.promiseEnded++;
      if (command.type === "promote") this.#subscriptions.waived(this.promises.commits.newestOwed);
      this.promises.guaranteeEnded(command, state);
    }
    this.#subscriptions.committed(command, before, state);
    this.streams.committed(command, before);
    this.retention.committed(command, before, state);
  }

  /** A set change can make the primary's own position necessary, so it must not begin after the primary has failed. */
  #setChangeBegan(before: ControlState, atMs: number): void {
    const { servers, world } = this.#cluster;
    const server = servers[currentHolder(before) ?? 0];
    // A suspended leader cannot measure the silence.
    if (server === undefined || world.knobs.suspendChance > 0) return;
    const silentMs = atMs - server.renewedAtMs;
    if (silentMs > longestLeaseMs(before) * (1 + 2 * world.knobs.clockRateBound)) {
      throw new Violation(
        "changed-for-the-dead",
        `a set change began ${silentMs.toFixed(0)} ms after node ${server.id} was last heard to hold the lease`,
      );
    }
  }

  #promoteCommitted(command: Extract<Command, { type: "promote" }>, before: ControlState): void {
    const { token, node, lsn } = command;
    const key = formatToken(token);
    const other = this.#holders.get(key);
    if (other !== undefined && other !== node) {
      throw new Violation("two-holders", `token ${key} was given to node ${other} and to node ${node}`);
    }
    this.#holders.set(key, node);
    const { phase } = before;
    if (phase.kind !== "recruit") return;
    const complete = phase.waitLsn !== null && fromLsn(lsn) >= fromLsn(phase.waitLsn);
    if (phase.reason === "switchover" && complete && !phase.allowDataLoss) this.#planned = token;
    const server = this.#cluster.servers[node];
    // No pledge is needed after a release, and a rolled-back disk may have lost it.
    const needsPledge = server !== undefined && !isReleased(before) && this.#cluster.world.marks.diskRolledBack === 0;
    // An adopted server has no earlier primary to leave.
    const isAdopted = this.#cluster.truth.promotions.at(-1)?.adoptedAt !== undefined;
    if (needsPledge && !isAdopted && compareTokens(parseToken(server.nodeState.pledge), token) < 0) {
      throw new Violation("no-pledge", `node ${node} was chosen without a pledge for ${key}`);
    }
    if (server === undefined) return;
    // The node may have lost WAL since it reported. It must not open then.
    const end = server.lostRecords === null ? server.flushed : Math.max(server.flushed, fromLsn(lsn));
    this.promises.chosen(server, end, command, before);
    if (phase.allowDataLoss || !tokensEqual(this.#pledged.get(node) ?? null, token)) return;
    this.promises.commits.require({ id: node, branch: server.branch, written: end });
  }

  /** Since WAL is ordered, the promise covers everything before its first record. */
  #promiseSince(token: Token, at: number): void {
    for (const server of this.#cluster.servers) {
      if (server === undefined || !tokensEqual(server.lease.token, token) || server.branch.end < at) continue;
      this.promises.commits.promise({ branch: server.branch, at, what: "write" }, { ...server, written: at });
    }
  }
}

/** The primary must belong to both the current and the target set (invariant primary-in-set). */
function checkSets(state: ControlState): void {
  const { durability } = state;
  const holder = currentHolder(state);
  if (holder === null || !hasSet(durability)) return;
  for (const { members } of durability.target === null ? [durability] : [durability, durability.target]) {
    if (members.includes(holder)) continue;
    throw new Violation("primary-outside-set", `node ${holder} is to be primary, but not in the set {${members}}`);
  }
}

function show(token: Token | null): string {
  return token === null ? "no token" : formatToken(token);
}
