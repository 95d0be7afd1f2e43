/**
 * The Raft leader's half of a failover. `reconciler.ts` is each node's half.
 *
 * 1. The leader confirms each renewal of the primary's lease with a quorum (`renewal`).
 * 2. When the lease is released, or the primary stays silent after its end, it proposes `begin`, which creates a new
 *    token (`evaluate`).
 * 3. It collects the positions that the standbys report for that token (`report`).
 * 4. It proposes `promote` for the best node, and `grant` once the old lease has ended (`evaluate` again).
 *
 * `decideLeader` makes the decisions. One action runs at a time. Every proposal is a compare-and-set, so a duplicate or
 * late one is rejected when applied.
 */

import { OutageClock } from "../../control/failover/crash-wait.js";
import type { LeaderAction, LeaderInput } from "../../control/failover/decisions.js";
import { giveWayAfterMs, toBetterConnected } from "../../control/failover/give-way.js";
import { lagLimits } from "../../control/failover/lag.js";
import { decideLeader } from "../../control/failover/leader.js";
import { LeaseGrantor } from "../../control/failover/lease.js";
import {
  noneUnsynced,
  trackUnsynced,
  type Unsynced,
  whyCommitsWait,
} from "../../control/failover/quorum/set-change.js";
import { sightingGossip } from "../../control/failover/sightings.js";
import { failoverDelayOf, type Silence, SilenceClock } from "../../control/failover/silence.js";
import { reportedProgress } from "../../control/failover/switchover.js";
import type { Gossip } from "../../control/peers/gossip.js";
import type { ControlState } from "../../control/state/control-state.js";
import type { Command, CommandBody } from "../../control/state/entries.js";
import type { Member } from "../../control/state/member.js";
import type { Report } from "../../control/state/promotion.js";
import { currentHolder, memberById } from "../../control/state/queries.js";
import type { Token } from "../../control/values/token.js";
import { compareTokens, formatToken } from "../../control/values/token.js";
import type { Millis, NodeId, ReadState, ReadToken, Status } from "../../raft/types.js";
import type { AppMessageOf } from "../../transport/types.js";
import type { RaftDriver } from "../consensus/raft-driver.js";
import type { NodeContext } from "../context.js";
import type { Network } from "../environment.js";
import type { Clock } from "../runtime/clock.js";
import { Pacing } from "./pacing.js";

export interface LeaderLoopOptions extends NodeContext {
  readonly driver: RaftDriver;
  readonly network: Pick<Network, "refusesConnections">;
  readonly latency: { readonly longestMs: number };
  readonly outbox: { send(to: NodeId, message: AppMessageOf<"renewed" | "renewRefused">): void };
}

interface UnchangedSince {
  readonly key: string;
  readonly sinceMs: number;
}

export class LeaderLoop {
  readonly #options: LeaderLoopOptions;
  readonly #grantor = new LeaseGrantor();
  readonly #outage = new OutageClock();
  readonly #pacing: Pacing;
  readonly #refusal: RefusalProbe;
  #silenceClock = new SilenceClock();
  #silence: Silence | null = null;
  /** The number of this leader's `begin` entries whose outcome is not known yet. */
  #pendingBegins = 0;
  #leading = false;
  #term = 0;
  #stopTimer: (() => void) | null = null;
  #phase: UnchangedSince = { key: "", sinceMs: 0 };
  /** The election's target, which an operator can change. */
  #target: UnchangedSince = { key: "", sinceMs: 0 };
  /** When the commit index last moved while entries were uncommitted. Null if the whole log is committed. */
  #uncommitted: UnchangedSince | null = null;
  #reports = new Map<NodeId, Report>();
  #reportsFor: Token | null = null;
  #firstReportMs: number | null = null;
  /** One token for each election that was repeated because the promoted node did not open in time. */
  readonly #openAttempts = new Set<string>();
  #switchoverSinceMs: number | null = null;
  #waitingFor = "";
  #commitsWait = false;
  /** Causes of waiting that have been logged since the phase began or the last wait ended. */
  readonly #loggedWaits = new Set<string>();
  #unsynced: Unsynced = noneUnsynced;

  constructor(options: LeaderLoopOptions) {
    this.#options = options;
    this.#pacing = new Pacing(options, () => this.evaluate());
    this.#refusal = new RefusalProbe(options.clock, options.network);
  }

  // 1. Renewals

  renewal(from: NodeId, token: Token, stampNs: string): void {
    this.#noteLeadership(this.#options.driver.status());
    const { state } = this.#options.driver;
    if (!this.#leading) {
      this.#options.outbox.send(from, { kind: "renewRefused", token, why: "this node is not the Raft leader" });
      return;
    }
    // Refuse while a `begin` is pending. Once it commits, the standbys stop streaming, and a renewal would let the
    // primary acknowledge commits that they never receive.
    if (this.#pendingBegins > 0) {
      this.#options.outbox.send(from, { kind: "renewRefused", token, why: "a failover has been proposed" });
      return;
    }
    const answer = this.#grantor.request({ state, from, token, stampNs, now: this.#options.clock.now() });
    if (!answer.ok) {
      this.#options.outbox.send(from, { kind: "renewRefused", token, why: answer.why });
      return;
    }
    // Start a new quorum round. A confirmation is valid only if its round started after the renewal was received.
    const round: ReadToken = this.#options.driver.readIndex();
    this.#grantor.roundStarted(round, [{ from, token, stampNs }]);
  }

  /** A majority has confirmed that this node is still the leader, so the waiting renewals can be answered. */
  roundConfirmed(readState: ReadState): void {
    if (!this.#leading) return;
    for (const { from, token, stampNs } of this.#grantor.roundConfirmed(readState.token, this.#options.driver.state)) {
      this.#options.outbox.send(from, { kind: "renewed", token, stampNs });
    }
  }

  // 2 and 4. Proposals

  /** Decides and starts the next action. Called on every tick and whenever an input may have changed. */
  evaluate(): void {
    const { driver, log } = this.#options;
    const status = driver.status();
    this.#noteLeadership(status);
    const { state } = driver;
    this.#outage.note(state, this.#options.clock.now());
    this.#countOpenAttempts(state);
    if (!this.#leading) return;
    this.#notePhase(state);
    this.#observeSilence(state, status);
    if (this.#transferIfBlocked(state, status) || this.#pacing.isPending) return;
    const now = this.#options.clock.now();
    this.#unsynced = trackUnsynced(this.#unsynced, { state, gossip: this.#options.gossip, now });
    const input = this.#inputOf(state, status, now);
    this.#runAgainIn(state.phase.kind === "promoted" ? input.mayGrant.againInMs : undefined);
    const action = decideLeader(input);
    switch (action.type) {
      case "wait":
        this.#commitsWait = action.commitsWait === true;
        if (action.isRoutine) this.#waitingFor = action.text;
        else this.#waitFor(action.text);
        return;
      case "transfer": {
        // Report only a wait of commits for standbys. The transfer itself blocks no client, however long it takes.
        const why = whyCommitsWait(input);
        this.#commitsWait = why !== null;
        this.#waitFor(why ?? "");
        this.#transfer(action, now, state.leaseMs);
        return;
      }
      case "propose":
        this.#propose(action);
        return;
      case "confChange":
        if (this.#pacing.isPaused(action.text)) return;
        log.info(action.text);
        this.#pacing.track(action.text, action.text, driver.proposeConfChange(action.change));
        return;
    }
  }

  #propose(action: Extract<LeaderAction, { type: "propose" }>): void {
    const { driver } = this.#options;
    const key = JSON.stringify(action.command);
    if (this.#pacing.isPaused(key)) return;
    const proposal = driver.propose(this.#withTimeAndAuthor(action.command));
    if (action.command.type === "begin") {
      this.#pendingBegins += 1;
      void proposal.then(() => {
        this.#pendingBegins -= 1;
      });
    }
    const next = action.next === undefined ? null : driver.propose(this.#withTimeAndAuthor(action.next));
    // Track only the first command's outcome. If the second was rejected, the next pass sees that and decides again.
    this.#pacing.track(key, describeCommand(action.command), next === null ? proposal : next.then(() => proposal));
  }

  // 3. Position reports

  report(from: NodeId, token: Token, report: Report): void {
    this.#noteLeadership(this.#options.driver.status());
    if (!this.#leading) return;
    if (this.#reportsFor !== null && compareTokens(token, this.#reportsFor) < 0) return;
    // Keep a report even if its token is newer than the applied state. A newly elected leader may not have applied the
    // `begin` that the standby has already answered.
    if (this.#reportsFor === null || compareTokens(token, this.#reportsFor) > 0) this.#forgetReports(token);
    this.#reports.set(from, report);
    this.#firstReportMs ??= this.#options.clock.now();
    this.evaluate();
  }

  // Raft leadership

  #noteLeadership(status: Status): void {
    const leading = status.role === "leader";
    if (leading && (!this.#leading || status.term !== this.#term)) {
      this.#grantor.becomeLeader({
        term: status.term,
        electedAtMs: status.electedAtMs,
        electionElapsedMs: status.electionElapsedMs,
      });
      this.#phase = { key: "", sinceMs: 0 };
      this.#forgetReports(null);
      // Reset the timers. Only a leader maintains them, so those of an earlier term are stale.
      this.#silenceClock = new SilenceClock();
      this.#silence = null;
      this.#refusal.reset();
      this.#switchoverSinceMs = null;
      this.#unsynced = noneUnsynced;
      this.#pacing.termBegan();
      this.#options.log.info(`this node is the Raft leader of term ${status.term}`);
    } else if (!leading && this.#leading) {
      this.#grantor.stepDown();
      this.#waitingFor = "";
      this.#options.log.info(`this node is no longer the Raft leader (term ${status.term})`);
    }
    this.#leading = leading;
    this.#term = status.term;
  }

  /**
   * Transfers the leadership if no entry has committed for too long. Returns true if there is a node to transfer it to.
   *
   * A leader counts itself in the majority for heartbeats, but for an entry only once it is on its disk. If that disk
   * stalls and a follower is out of reach, it stays the leader and commits nothing. `decideLeader` cannot handle this,
   * because it is not called while a proposal is pending.
   */
  #transferIfBlocked(state: ControlState, status: Status): boolean {
    const now = this.#options.clock.now();
    const { term, commit, lastIndex } = status;
    if (commit === lastIndex) this.#uncommitted = null;
    else if (this.#uncommitted?.key !== `${term} ${commit}`)
      this.#uncommitted = { key: `${term} ${commit}`, sinceMs: now };
    if (now - (this.#uncommitted?.sinceMs ?? now) <= giveWayAfterMs(state.leaseMs)) return false;
    const transfer = toBetterConnected(this.#inputOf(state, status, now));
    if (transfer !== null) this.#transfer(transfer, now, state.leaseMs);
    return transfer !== null;
  }

  #transfer({ to, text }: Extract<LeaderAction, { type: "transfer" }>, now: number, leaseMs: number): void {
    if (!this.#pacing.mayOffer(text, now, leaseMs)) return;
    this.#options.log.info(text);
    this.#options.driver.transferLeadership(to);
  }

  // The inputs of the decision, and what is being waited for

  #inputOf(state: ControlState, status: Status, now: number): LeaderInput {
    return {
      now,
      selfId: this.#options.selfId,
      state,
      raft: {
        term: status.term,
        termCommitted: status.termCommitted && status.applied === status.commit,
        electedAtMs: status.electedAtMs,
        electionElapsedMs: status.electionElapsedMs,
        applied: status.applied,
        lastIndex: status.lastIndex,
        voters: status.config.voters,
        votersOutgoing: status.config.votersOutgoing,
        learners: status.config.learners,
        progress: status.progress,
      },
      lastAcceptedMs: this.#grantor.lastAcceptedOf(state),
      silence: this.#silence,
      failoverDelayMs: this.#refusal.isRefused ? 0 : this.#failoverDelayMs(state),
      mayGrant: this.#grantor.mayGrant(state, now),
      reports: this.#reports,
      gossip: this.#options.gossip,
      phaseSinceMs: this.#phase.sinceMs,
      targetSinceMs: Math.max(this.#phase.sinceMs, this.#target.sinceMs),
      outageSinceMs: this.#outage.sinceMs ?? now,
      firstReportMs: this.#firstReportMs,
      switchoverSinceMs: this.#switchoverSinceMs,
      openAttempts: this.#openAttempts.size,
      roundTripMs: this.#options.latency.longestMs,
      unsyncedSinceMs: this.#unsynced.sinceMs,
      ...lagLimits(this.#options.config()),
    };
  }

  /** Measures the silence since the lease ended. During the failover delay, also tests the ports of the primary. */
  #observeSilence(state: ControlState, { quorumContactMs }: Status): void {
    const { leaseMs, phase } = state;
    const now = this.#options.clock.now();
    const leaseEndMs = this.#grantor.leaseEndMs(state);
    this.#silence = this.#silenceClock.measure({ now, leaseMs, leaseEndMs, quorumContactMs });
    const isInDelay = this.#silence !== null && this.#silence.observedMs < this.#failoverDelayMs(state);
    const primary = isInDelay && phase.kind === "steady" ? memberById(state, currentHolder(state) ?? 0) : undefined;
    if (primary === undefined) this.#refusal.reset();
    else this.#refusal.poll(primary, leaseMs / 2);
  }

  #failoverDelayMs(state: ControlState): number {
    return failoverDelayOf(state, this.#options.gossip, this.#options.config().failoverDelayMs);
  }

  #notePhase(state: ControlState): void {
    const now = this.#options.clock.now();
    if (state.handover === null) this.#switchoverSinceMs = null;
    else if (reportedProgress({ state, gossip: this.#options.gossip, now }) !== null) this.#switchoverSinceMs = now;
    else this.#switchoverSinceMs ??= now;
    const target = state.phase.kind === "recruit" ? String(state.phase.target) : "";
    if (target !== this.#target.key) this.#target = { key: target, sinceMs: now };
    const key = `${state.phase.kind} ${state.current === null ? "" : formatToken(state.current)}`;
    if (key === this.#phase.key) return;
    this.#phase = { key, sinceMs: this.#options.clock.now() };
    this.#loggedWaits.clear();
    if (state.phase.kind === "recruit") {
      if (this.#reportsFor === null || state.current === null || compareTokens(state.current, this.#reportsFor) !== 0) {
        this.#forgetReports(state.current);
      }
    }
  }

  /**
   * Counts the promotions that did not open in time, each of which doubles the time allowed. Followers count too,
   * because the failed node is often the leader and then restarts, so the next leader needs a count of its own.
   */
  #countOpenAttempts({ phase, current }: ControlState): void {
    if (phase.kind === "steady") this.#openAttempts.clear();
    else if (phase.kind === "recruit" && phase.reason === "open-timeout" && current !== null)
      this.#openAttempts.add(formatToken(current));
  }

  #forgetReports(token: Token | null): void {
    this.#reports = new Map();
    this.#reportsFor = token;
    this.#firstReportMs = null;
  }

  /** Sets a timer for the exact time at which the grant becomes safe. Waiting for a tick would lengthen the outage. */
  #runAgainIn(ms: number | undefined): void {
    this.#stopTimer?.();
    this.#stopTimer = ms === undefined ? null : this.#options.clock.after(ms, () => this.evaluate());
  }

  /** What this node knows of the last primary's commits, for whichever node leads the election. */
  gossip(): Pick<Gossip, "sighting"> {
    const { driver, gossip, clock } = this.#options;
    return sightingGossip({ state: driver.state, gossip, outageSinceMs: this.#outage.sinceMs ?? clock.now() });
  }

  /** Describes what the leader is waiting for. Empty if there is nothing, and on followers. */
  get waitingFor(): string {
    return this.#waitingFor;
  }

  /** Whether `waitingFor` is about commits that wait for standbys. It has no meaning while that is empty. */
  get commitsWait(): boolean {
    return this.#commitsWait;
  }

  #waitFor(text: string): void {
    this.#waitingFor = text;
    if (text === "") this.#loggedWaits.clear();
    // Ignore durations, or a message with a countdown would be logged on every tick.
    const cause = text.replace(/\d+ ms/g, "");
    if (text === "" || this.#loggedWaits.has(cause)) return;
    this.#loggedWaits.add(cause);
    this.#options.log.info(text);
  }

  #withTimeAndAuthor(command: CommandBody): Command {
    return { ...command, atMs: this.#options.clock.wallMs(), by: this.#options.selfName };
  }
}

function describeCommand(command: CommandBody): string {
  return "text" in command && command.text !== "" ? command.text : command.type;
}

/**
 * How often to test a silent primary's ports. Keep this long, because a live server forks a process for each attempt.
 */
const probeRetryMs = 500;

interface Attempts {
  nextAtMs: Millis;
  isRefused: boolean;
}

/**
 * Finds out whether a silent primary's processes are gone. A paused host accepts connections or does not answer, so one
 * that refuses them on both ports has failed, and `pg_replica.failover_delay` would only lengthen the outage.
 */
class RefusalProbe {
  readonly #clock: Pick<Clock, "now">;
  readonly #network: Pick<Network, "refusesConnections">;
  /** Each silence has its own object, so that a late answer cannot count towards the next one. */
  #attempts: Attempts | null = null;

  constructor(clock: Pick<Clock, "now">, network: Pick<Network, "refusesConnections">) {
    this.#clock = clock;
    this.#network = network;
  }

  get isRefused(): boolean {
    return this.#attempts?.isRefused === true;
  }

  /** Call on every tick while `primary` is silent. */
  poll(primary: Member, timeoutMs: Millis): void {
    this.#attempts ??= { nextAtMs: Number.NEGATIVE_INFINITY, isRefused: false };
    const attempts = this.#attempts;
    if (this.#clock.now() < attempts.nextAtMs) return;
    attempts.nextAtMs = Number.POSITIVE_INFINITY;
    void this.#network
      .refusesConnections(primary, timeoutMs)
      // Treat an address that cannot be tested as not refusing.
      .catch(() => false)
      .then((isRefused) => {
        attempts.isRefused = isRefused;
        attempts.nextAtMs = this.#clock.now() + probeRetryMs;
      });
  }

  reset(): void {
    this.#attempts = null;
  }
}
