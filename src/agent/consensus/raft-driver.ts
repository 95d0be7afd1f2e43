/**
 * Drives the pure Raft core: takes its Ready, makes it durable, sends what may be sent, applies what is committed, and
 * tells those who wait for a proposal what became of it. The only place where the core meets disk, network and time.
 */

import { ControlError } from "../../control/index.js";
import type { Refusal } from "../../control/outcome.js";
import type { Command, ControlState, Outcome } from "../../control/types.js";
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
import { type Clock, sleep } from "../runtime/clock.js";
import { Ticker } from "../runtime/ticker.js";
import type { StateMachine } from "./state-machine.js";

/** Between two ticks while heartbeats are all that is due. */
export interface Idle {
  /** Of a leader. */
  readonly leadingMs: Millis;
  /** Of a follower, from its leader's last word on: the minimum election timeout, before which no tick does anything. */
  readonly followingMs: Millis;
  /** A round of heartbeats was asked for with this tick, and begins in a moment: no others are sent beside it. */
  readonly isRoundNear: boolean;
}

export interface DriverOptions<State, Input> {
  readonly clock: Clock;
  readonly node: RaftNode;
  readonly storage: RaftStorage;
  readonly machine: StateMachine<State, Input>;
  readonly send: (message: Message) => void;
  /** Why this must not enter the log yet, whoever wants it to; null or left out: it may. */
  readonly refusalOf?: (input: Input) => Refusal | null;
  /** Committed entries were applied: the replicated state may have changed. */
  readonly onApplied: () => void;
  readonly onReadState: (readState: ReadState) => void;
  /** Storage failed or the core found itself broken: nothing more may be promised, the process ends. */
  readonly onFatal: (error: unknown) => void;
  readonly tickIntervalMs: number;
  /**
   * With each tick: what recurs as often needs no timer of its own, which would wake the process once more.
   * `withinMs`: how long after the one before it was to come at the latest.
   */
  readonly onTick?: (withinMs: Millis) => void;
  /** Asked after `onTick`; null or left out: anything may be due, and the next one comes after `tickIntervalMs`. */
  readonly idle?: () => Idle | null;
  /** Applied entries between two snapshots. */
  readonly compactEvery: number;
}

interface Waiter<Input> {
  readonly term: Term;
  /** Null: a change of the configuration. */
  readonly input: Input | null;
  readonly resolve: (outcome: Outcome) => void;
}

export class RaftDriver<State = ControlState, Input = Command> {
  readonly #options: DriverOptions<State, Input>;
  readonly #waiters = new Map<LogIndex, Waiter<Input>>();
  #state: State;
  #compactedAt: number;
  #pumping = false;
  #stopped = false;
  #tickIntervalMs: Millis;
  readonly #ticker: Ticker;
  #tickedAtMs: Millis = 0;
  #withinMs: Millis = 0;
  #activeAtMs: Millis = Number.NEGATIVE_INFINITY;
  /** The core's part of the last tick waits for the round that was near. */
  #isTickOwed = false;
  /** When this node's leader was last heard of, if nothing has happened since that could bring an election nearer. */
  #ledAtMs: Millis | null = null;
  /** Null after everything that may have changed it: it is asked for many times in between. */
  #status: Status | null = null;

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
  get core(): RaftNode {
    return this.#options.node;
  }

  status(): Status {
    this.#status ??= this.#options.node.status();
    return this.#status;
  }

  /** Since anything but heartbeats and their answers came in, or was committed. */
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
    for (const index of [...this.#waiters.keys()]) this.#resolve(index, lost("this agent is stopping"));
    while (this.#pumping) await sleep(this.#options.clock, 0);
    await this.#options.storage.close();
  }

  step(message: Message): void {
    const isRoutine = message.type === "Heartbeat" || message.type === "HeartbeatResponse";
    const take = (now: Millis) => this.#options.node.step(message, now);
    if (isRoutine) this.#routine(take);
    else this.#input(take);
    if (!this.#stopped && message.type === "Heartbeat") this.#led(message);
  }

  /** A follower that its leader's heartbeat has woken ticks with it, instead of being woken for it again. */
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
      // The heartbeats are on their way; there is more that a leader looks after with each tick.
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
      // It takes no time of its own, and draws a short timer.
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
    let data: Uint8Array;
    try {
      // Before it comes near the core: what a client or a peer wrote wrongly is its own error, not this node's end.
      data = this.#options.machine.encode(input);
    } catch (error) {
      if (!(error instanceof ControlError)) throw error;
      return Promise.resolve({ ok: false, code: error.code, message: error.message });
    }
    const refusal = this.refusalOf(input);
    if (refusal !== null) return Promise.resolve(refusal);
    return this.#proposing(input, (now) => this.#options.node.propose(data, now));
  }

  /** What was proposed on this node at `index` and is not decided yet. */
  proposedAt(index: LogIndex): { readonly term: Term; readonly command: Input } | null {
    const waiter = this.#waiters.get(index);
    return waiter === undefined || waiter.input === null ? null : { term: waiter.term, command: waiter.input };
  }

  proposeConfChange(change: ConfChange): Promise<Outcome> {
    return this.#proposing(null, (now) => this.#options.node.proposeConfChange(change, now));
  }

  #proposing(input: Input | null, propose: (now: number) => ReturnType<RaftNode["propose"]>): Promise<Outcome> {
    if (this.#stopped) return Promise.resolve(lost("this agent is stopping"));
    return new Promise((resolve) => {
      this.#input((now) => {
        const result = propose(now);
        if (result.ok) this.#waiters.set(result.index, { term: result.term, input, resolve });
        else resolve({ ok: false, code: result.reason, message: result.message });
      });
    });
  }

  /** Anything may follow from this, and soon. */
  #input(apply: (now: number) => void): void {
    this.#ledAtMs = null;
    this.#routine(apply);
    this.#stirred();
  }

  #stirred(): void {
    this.#activeAtMs = this.#options.clock.now();
    if (this.#stopped || this.#withinMs <= this.#tickIntervalMs) return;
    this.#withinMs = Math.min(this.#withinMs, this.#activeAtMs - this.#tickedAtMs + this.#tickIntervalMs);
    this.#ticker.within(this.#tickIntervalMs);
  }

  /** What comes all the time, and leaves the next tick where it is. */
  #routine(apply: (now: number) => void): void {
    if (this.#stopped) return;
    this.#status = null;
    try {
      apply(this.#options.clock.now());
    } catch (error) {
      this.#fail(error);
      return;
    } finally {
      // Also what was asked for in the midst of it.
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
    // Not in the caller's turn: whoever asks for a read must have its token before the answer can come.
    const drained = Promise.resolve().then(() => this.#drain());
    drained.then(
      () => {
        this.#pumping = false;
        // Something may have arrived between the last look and here.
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
      if (ready.committedEntries.length > 0 || ready.snapshot !== undefined) {
        this.#stirred();
        this.#options.onApplied();
        await this.#compact();
      }
    }
  }

  #apply(ready: Ready): void {
    const { machine } = this.#options;
    if (ready.snapshot !== undefined) {
      this.#state = machine.load(ready.snapshot.data);
      this.#compactedAt = ready.snapshot.index;
    }
    for (const entry of ready.committedEntries) {
      let outcome: Outcome = { ok: true };
      if (entry.type === "data") {
        const applied = machine.apply(this.#state, entry.data, entry);
        this.#state = applied.state;
        outcome = applied.outcome;
      }
      const waiter = this.#waiters.get(entry.index);
      if (waiter === undefined) continue;
      this.#resolve(entry.index, waiter.term === entry.term ? outcome : lost("another leader's entry took its place"));
    }
  }

  /**
   * An entry proposed here can only be applied from this node's log: it is gone for good when the log was applied beyond
   * it, and when it ends before it, cut off by another leader whose log is shorter (nothing need ever reach its index).
   */
  #failLostProposals(): void {
    if (this.#waiters.size === 0) return;
    const { applied, lastIndex } = this.#options.node.status();
    for (const index of [...this.#waiters.keys()]) {
      if (index <= applied) this.#resolve(index, lost("a snapshot took its place"));
      else if (index > lastIndex) this.#resolve(index, lost("another leader's log ends before it"));
    }
  }

  #resolve(index: number, outcome: Outcome): void {
    const waiter = this.#waiters.get(index);
    this.#waiters.delete(index);
    waiter?.resolve(outcome);
  }

  async #compact(): Promise<void> {
    const { node, storage, machine, compactEvery } = this.#options;
    const { applied, firstIndex } = node.status();
    if (applied - this.#compactedAt < compactEvery) return;
    // A leader's snapshot arrived while this Ready was written and waits for its own: that one is the newer.
    if (firstIndex > applied + 1) return;
    const snapshot = node.compact(applied, machine.save(this.#state));
    this.#status = null;
    this.#compactedAt = applied;
    await storage.compact(snapshot);
  }

  #fail(error: unknown): void {
    this.#stopped = true;
    this.#ticker.stop();
    for (const index of [...this.#waiters.keys()]) this.#resolve(index, lost("this agent is stopping"));
    this.#options.onFatal(error);
  }
}

function needsStorage(ready: Ready): boolean {
  return ready.hardState !== undefined || ready.entries.length > 0 || ready.snapshot !== undefined;
}

function lost(why: string): Outcome {
  return { ok: false, code: "lost", message: `the proposal was not committed: ${why}` };
}
