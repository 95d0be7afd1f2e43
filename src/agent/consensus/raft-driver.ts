/**
 * Drives the pure Raft node: persists each Ready, sends its messages, applies committed entries, and resolves pending
 * proposals. This is the only place where the Raft node meets disk, network and time.
 */

import { ControlError } from "../../control/errors.js";
import type { ControlState } from "../../control/state/control-state.js";
import type { Command, Outcome } from "../../control/state/entries.js";
import type { Refusal } from "../../control/state/outcome.js";
import type {
  ConfChange,
  LogIndex,
  Message,
  Millis,
  NodeId,
  RaftNode,
  RaftOptions,
  ReadState,
  ReadToken,
  Ready,
  Status,
  Term,
} from "../../raft/types.js";
import type { RaftStorage } from "../../storage/types.js";
import { type Clock, waitUntil } from "../runtime/clock.js";
import { Ticker } from "../runtime/ticker.js";
import type { StateMachine } from "./state-machine.js";

/** The tick intervals to use while only heartbeats are due. */
export interface Idle {
  /** The interval on a leader. */
  readonly leadingMs: Millis;
  /** The interval on a follower, from the last heartbeat. It is the minimum election timeout; earlier ticks do nothing. */
  readonly followingMs: Millis;
  /** True if this tick started a lease renewal, whose quorum round replaces the regular heartbeats. */
  readonly isRoundNear: boolean;
}

export interface DriverOptions<State, Input> {
  readonly clock: Clock;
  readonly node: RaftNode;
  readonly storage: RaftStorage;
  readonly machine: StateMachine<State, Input>;
  readonly send: (message: Message) => void;
  /** Returns why a command must not enter the log yet, or null if it may. Applies to every proposer. */
  readonly refusalOf?: (input: Input) => Refusal | null;
  /** Committed entries were applied: the replicated state may have changed. */
  readonly onApplied: () => void;
  readonly onReadState: (readState: ReadState) => void;
  /**
   * Called when storage fails or the Raft node detects an inconsistency. The process must exit without promising anything
   * more.
   */
  readonly onFatal: (error: unknown) => void;
  readonly tickIntervalMs: number;
  /**
   * Called on every tick, so that periodic work needs no timer of its own, which would cost another wakeup. `withinMs`
   * is the longest expected interval since the previous tick.
   */
  readonly onTick?: (withinMs: Millis) => void;
  /** Called after `onTick`. Null means that the node is active and ticks again after `tickIntervalMs`. */
  readonly idle?: () => Idle | null;
  /** The number of applied entries between snapshots. */
  readonly compactEvery: number;
}

interface Waiter {
  readonly term: Term;
  readonly resolve: (outcome: Outcome) => void;
}

/**
 * What this node's log shows of a proposal. "dropped": it can no longer be committed. "unknown": a snapshot may contain
 * it, or the driver has stopped.
 */
export type Fate = Outcome | "dropped" | "unknown";

interface Trace {
  readonly data: Uint8Array;
  readonly term: Term;
  readonly resolve: (fate: Fate) => void;
}

export class RaftDriver<State = ControlState, Input = Command> {
  readonly #options: DriverOptions<State, Input>;
  readonly #waiters = new Map<LogIndex, Waiter>();
  readonly #traces = new Set<Trace>();
  #state: State;
  #compactedAt: number;
  #pumping = false;
  #stopped = false;
  #tickIntervalMs: Millis;
  readonly #ticker: Ticker;
  #tickedAtMs: Millis = 0;
  #withinMs: Millis = 0;
  #activeAtMs: Millis = Number.NEGATIVE_INFINITY;
  /** True if the Raft node's tick was deferred until the upcoming quorum round. */
  #isTickOwed = false;
  /** The time of the leader's last heartbeat, or null if a later event may have brought an election closer. */
  #ledAtMs: Millis | null = null;
  /** Caches the Raft node's status, which is read often. Cleared by anything that may change it. */
  #status: Status | null = null;
  /** The first entry that is not known to be committed, and since when it has been the first. */
  #uncommitted: { readonly index: LogIndex; readonly sinceMs: Millis } | null = null;

  constructor(options: DriverOptions<State, Input>) {
    this.#options = options;
    this.#ticker = new Ticker(() => this.#tick(), options.clock);
    this.#tickIntervalMs = options.tickIntervalMs;
    const { machine, storage } = options;
    const { snapshot } = storage.initial;
    this.#state = snapshot.data.length > 0 ? machine.load(snapshot.data) : machine.empty;
    this.#compactedAt = snapshot.index;
  }

  /** The replicated state as applied on this node. */
  get state(): State {
    return this.#state;
  }

  /** For invariant checks. All input must go through the driver. */
  get raft(): RaftNode {
    return this.#options.node;
  }

  status(): Status {
    this.#status ??= this.#options.node.status();
    return this.#status;
  }

  /** For how long this node's log has held entries without any of them being committed. */
  get uncommittedForMs(): Millis {
    return this.#uncommitted === null ? 0 : this.#options.clock.now() - this.#uncommitted.sinceMs;
  }

  /** The time since the last commit, or the last input other than heartbeat traffic. */
  get quietForMs(): Millis {
    return this.#options.clock.now() - this.#activeAtMs;
  }

  start(): void {
    this.#options.node.tick(this.#options.clock.now());
    this.#status = null;
    this.#tickAgainIn(this.#tickIntervalMs);
    this.#pump();
  }

  retime(timings: Pick<RaftOptions, "electionTimeoutMs" | "heartbeatIntervalMs">, tickIntervalMs: number): void {
    this.#tickIntervalMs = tickIntervalMs;
    this.#input((now) => this.#options.node.retime(timings, now));
  }

  #tick(): void {
    const withinMs = this.#withinMs;
    this.#tickedAtMs = this.#options.clock.now();
    this.#options.onTick?.(withinMs);
    const idle = this.#options.idle?.() ?? null;
    const isLeader = this.status().role === "leader";
    this.#isTickOwed = isLeader && idle?.isRoundNear === true;
    if (!this.#isTickOwed) this.#routine((now) => this.#options.node.tick(now));
    if (!this.#stopped) this.#tickAgainIn(this.#pauseMs(idle, isLeader));
  }

  #tickAgainIn(ms: Millis): void {
    this.#withinMs = ms;
    this.#ticker.next(ms);
  }

  #pauseMs(idle: Idle | null, isLeader: boolean): Millis {
    if (idle === null) return this.#tickIntervalMs;
    if (isLeader) return idle.leadingMs;
    if (this.#ledAtMs === null) return this.#tickIntervalMs;
    return Math.max(this.#tickIntervalMs, this.#ledAtMs + idle.followingMs - this.#options.clock.now());
  }

  async stop(): Promise<void> {
    this.#stopped = true;
    this.#ticker.stop();
    this.#abandonProposals();
    await waitUntil(this.#options.clock, () => !this.#pumping, Number.POSITIVE_INFINITY, 0);
    await this.#options.storage.close();
  }

  step(message: Message): void {
    const isRoutine = message.type === "Heartbeat" || message.type === "HeartbeatResponse";
    const take = (now: Millis) => this.#options.node.step(message, now);
    if (isRoutine) this.#routine(take);
    else this.#input(take);
    if (!this.#stopped && message.type === "Heartbeat") this.#led(message);
  }

  /** An idle follower ticks when a heartbeat arrives, which saves a separate wakeup. */
  #led({ from, term }: Message): void {
    const status = this.status();
    if (status.role !== "follower" || status.leader !== from || status.term !== term) return;
    this.#ledAtMs = this.#options.clock.now();
    if (this.#withinMs > this.#tickIntervalMs && this.#ledAtMs - this.#tickedAtMs >= this.#tickIntervalMs) this.#tick();
  }

  readIndex(): ReadToken {
    let token: ReadToken | undefined;
    this.#routine((now) => {
      token = this.#options.node.readIndex(now);
      // The read has queued the heartbeats. Run the deferred tick for the leader's other periodic work.
      if (this.#isTickOwed) this.#options.node.tick(now);
      this.#isTickOwed = false;
    });
    return token as ReadToken;
  }

  transferLeadership(to: NodeId): void {
    this.#input((now) => this.#options.node.transferLeadership(to, now));
  }

  campaign(): void {
    this.#input((now) => this.#options.node.campaign(now));
  }

  reportUnreachable(peer: NodeId): void {
    this.#input((now) => {
      // Update the Raft node's clock first: reportUnreachable has no time argument, but starts a short election timer.
      this.#options.node.tick(now);
      this.#options.node.reportUnreachable(peer);
    });
  }

  reportReachable(peer: NodeId): void {
    this.#routine((now) => this.#options.node.reportReachable(peer, now));
  }

  refusalOf(input: Input): Refusal | null {
    return this.#options.refusalOf?.(input) ?? null;
  }

  /** Proposes on this node, which must be the leader; resolves when the entry is applied or known to be lost. */
  propose(input: Input): Promise<Outcome> {
    // Encode before calling the Raft node, so that a malformed command fails the request and not this agent.
    const data = this.#encode(input);
    if ("ok" in data) return Promise.resolve(data);
    const refusal = this.refusalOf(input);
    if (refusal !== null) return Promise.resolve(refusal);
    return this.#proposing((now) => this.#options.node.propose(data, now));
  }

  /**
   * Watches the log for an input that is about to be given to the leader of the current term. Terms never decrease along
   * the log, so the input was dropped if an entry of a later term is applied first. Call `stop` when the fate is not needed.
   */
  trace(input: Input): { readonly fate: Promise<Fate>; readonly stop: () => void } {
    const data = this.#encode(input);
    if (this.#stopped || "ok" in data) return { fate: Promise.resolve("unknown"), stop: () => undefined };
    let trace: Trace;
    const fate = new Promise<Fate>((resolve) => {
      trace = { data, term: this.status().term, resolve };
      this.#traces.add(trace);
    });
    return { fate, stop: () => this.#traces.delete(trace) };
  }

  #endTrace(trace: Trace, fate: Fate): void {
    this.#traces.delete(trace);
    trace.resolve(fate);
  }

  #encode(input: Input): Uint8Array | Outcome {
    try {
      return this.#options.machine.encode(input);
    } catch (error) {
      if (!(error instanceof ControlError)) throw error;
      return { ok: false, code: error.code, message: error.message };
    }
  }

  proposeConfChange(change: ConfChange): Promise<Outcome> {
    return this.#proposing((now) => this.#options.node.proposeConfChange(change, now));
  }

  #proposing(propose: (now: number) => ReturnType<RaftNode["propose"]>): Promise<Outcome> {
    if (this.#stopped) return Promise.resolve(lost("this agent is stopping"));
    return new Promise((resolve) => {
      this.#input((now) => {
        const result = propose(now);
        if (result.ok) this.#waiters.set(result.index, { term: result.term, resolve });
        else resolve({ ok: false, code: result.reason, message: result.message });
      });
    });
  }

  /** Feeds the Raft node an input that may cause more work soon, and returns to the active tick interval. */
  #input(apply: (now: number) => void): void {
    this.#ledAtMs = null;
    this.#routine(apply);
    this.#markActive();
  }

  #markActive(): void {
    this.#activeAtMs = this.#options.clock.now();
    if (this.#stopped || this.#withinMs <= this.#tickIntervalMs) return;
    this.#withinMs = Math.min(this.#withinMs, this.#activeAtMs - this.#tickedAtMs + this.#tickIntervalMs);
    this.#ticker.within(this.#tickIntervalMs);
  }

  /** Feeds the Raft node a routine input without moving the next tick. */
  #routine(apply: (now: number) => void): void {
    if (this.#stopped) return;
    this.#status = null;
    try {
      apply(this.#options.clock.now());
    } catch (error) {
      this.#fail(error);
      return;
    } finally {
      // Also discard a status that was cached during the call.
      this.#status = null;
    }
    this.#pump();
  }

  #pump(): void {
    if (this.#stopped) return;
    if (this.#pumping) {
      this.#bypassStalledWrite();
      return;
    }
    this.#pumping = true;
    // Defer the work, so that the caller of readIndex has its token before the confirmation arrives.
    const drained = Promise.resolve().then(() => this.#drain());
    drained.then(
      () => {
        this.#pumping = false;
        // More input may have arrived since the last check.
        if (!this.#stopped && this.#options.node.hasReady()) this.#pump();
      },
      (error: unknown) => {
        this.#pumping = false;
        this.#fail(error);
      },
    );
  }

  #bypassStalledWrite(): void {
    const { node, send, onReadState } = this.#options;
    const unblocked = node.takeUnblocked();
    if (unblocked === null) return;
    this.#status = null;
    for (const message of unblocked.messages) send(message);
    // Deferred for the same reason as in #pump.
    for (const readState of unblocked.readStates) queueMicrotask(() => onReadState(readState));
  }

  async #drain(): Promise<void> {
    const { node, storage, send } = this.#options;
    while (!this.#stopped && node.hasReady()) {
      const ready = node.ready();
      this.#status = null;
      for (const message of ready.messages) send(message);
      if (needsStorage(ready)) await storage.persist(ready);
      for (const message of ready.messagesAfterPersist) send(message);
      this.#apply(ready);
      node.advance(ready);
      this.#status = null;
      for (const readState of ready.readStates) this.#options.onReadState(readState);
      this.#failLostProposals();
      if (needsStorage(ready) || ready.committedEntries.length > 0) this.#noteUncommitted();
      if (ready.committedEntries.length > 0 || ready.snapshot !== undefined) {
        this.#markActive();
        this.#options.onApplied();
        this.#compact();
      }
    }
  }

  #noteUncommitted(): void {
    const { commit, lastIndex } = this.status();
    const index = commit + 1;
    if (lastIndex < index) this.#uncommitted = null;
    else if (this.#uncommitted?.index !== index) this.#uncommitted = { index, sinceMs: this.#options.clock.now() };
  }

  #apply(ready: Ready): void {
    const { machine } = this.#options;
    if (ready.snapshot !== undefined) {
      this.#state = machine.load(ready.snapshot.data);
      this.#compactedAt = ready.snapshot.index;
      for (const trace of this.#traces) this.#endTrace(trace, "unknown");
    }
    for (const entry of ready.committedEntries) {
      let outcome: Outcome = { ok: true };
      if (entry.type === "data") {
        const applied = machine.apply(this.#state, entry.data, entry);
        this.#state = applied.state;
        outcome = applied.outcome;
      }
      for (const trace of this.#traces) {
        if (entry.type === "data" && Buffer.compare(entry.data, trace.data) === 0) this.#endTrace(trace, outcome);
        else if (entry.term > trace.term) this.#endTrace(trace, "dropped");
      }
      const waiter = this.#waiters.get(entry.index);
      if (waiter === undefined) continue;
      this.#resolve(entry.index, waiter.term === entry.term ? outcome : lost("another leader's entry replaced it"));
    }
  }

  /**
   * Fails proposals that can no longer be applied from this node's log. Either the applied index has passed them, or a
   * new leader has truncated the log, which may never reach their index again.
   */
  #failLostProposals(): void {
    if (this.#waiters.size === 0) return;
    const { applied, lastIndex } = this.#options.node.status();
    for (const index of [...this.#waiters.keys()]) {
      if (index <= applied) this.#resolve(index, lost("a snapshot replaced it"));
      else if (index > lastIndex) this.#resolve(index, lost("a new leader truncated it"));
    }
  }

  #resolve(index: number, outcome: Outcome): void {
    const waiter = this.#waiters.get(index);
    this.#waiters.delete(index);
    waiter?.resolve(outcome);
  }

  /**
   * Takes a snapshot if one is due. It does not wait for the write, because heartbeats must continue. The storage
   * queues later writes behind it.
   */
  #compact(): void {
    const { node, storage, machine, compactEvery } = this.#options;
    const { applied, firstIndex } = node.status();
    if (applied - this.#compactedAt < compactEvery || machine.isComplete?.(this.#state) === false) return;
    // Skip this snapshot if a newer one from the leader arrived during the last write, and is waiting in the next
    // Ready.
    if (firstIndex > applied + 1) return;
    const snapshot = node.compact(applied, machine.save(this.#state));
    this.#status = null;
    this.#compactedAt = applied;
    storage.compact(snapshot).catch((error: unknown) => this.#stopped || this.#fail(error));
  }

  #fail(error: unknown): void {
    this.#stopped = true;
    this.#ticker.stop();
    this.#abandonProposals();
    this.#options.onFatal(error);
  }

  #abandonProposals(): void {
    for (const index of [...this.#waiters.keys()]) this.#resolve(index, lost("this agent is stopping"));
    for (const trace of this.#traces) this.#endTrace(trace, "unknown");
  }
}

function needsStorage(ready: Ready): boolean {
  return ready.hardState !== undefined || ready.entries.length > 0 || ready.snapshot !== undefined;
}

function lost(why: string): Outcome {
  return { ok: false, code: "lost", message: `the proposal was not committed: ${why}` };
}
