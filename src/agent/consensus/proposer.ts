/** Gets a command into the Raft log: proposes it on the leader, or forwards it there and waits for the outcome. */

import type { Command, CommandBody, Outcome } from "../../control/state/entries.js";
import type { NodeId, Term } from "../../raft/types.js";
import type { Transport } from "../../transport/types.js";
import type { Environment } from "../environment.js";
import { sleep, withTimeout } from "../runtime/clock.js";
import type { Fate, RaftDriver } from "./raft-driver.js";

/** This and `retryForMs` are extended by the round trips that the step needs. */
const timeoutMs = 5000;
/** Nothing was proposed because leadership is changing. Worth retrying, since an abandoned release costs a whole lease. */
const undecided: ReadonlySet<string> = new Set(["no-leader", "not-leader", "transferring"]);
const retryForMs = 2000;
const retryMs = 20;

export class Proposer {
  readonly #waiting = new Map<number, (outcome: Outcome) => void>();
  #nextId: number;

  constructor(
    readonly env: Pick<Environment, "clock" | "random">,
    readonly selfName: string,
    readonly driver: RaftDriver,
    readonly transport: Pick<Transport, "connected" | "sendApp">,
    readonly roundTripMs: () => number = () => 0,
  ) {
    // Start at a random ID so that a late reply to the previous agent process does not match a new request.
    this.#nextId = Math.floor(env.random() * 2 ** 30);
  }

  /** A forwarded command takes one round trip to the leader and one to a quorum. */
  get #timeoutMs(): number {
    return timeoutMs + Math.round(2 * this.roundTripMs());
  }

  /**
   * Resolves with the outcome of the command, after which nothing more is sent. After code "timeout" it may or may not be
   * committed. Submitting it again is safe, because a command either is a compare-and-set or sets a value.
   */
  submit(body: CommandBody): Promise<Outcome> {
    return this.#submitWithin(body, this.#timeoutMs);
  }

  async #submitWithin(body: CommandBody, limitMs: number): Promise<Outcome> {
    const { clock } = this.env;
    // An election takes a pre-vote, a vote and the first append.
    const until = clock.now() + retryForMs + 3 * this.roundTripMs();
    for (;;) {
      const sentAtMs = clock.now();
      const outcome = await this.#submitOnce(body, limitMs);
      if (outcome === "dropped") return this.#submitWithin(body, Math.max(0, limitMs - (clock.now() - sentAtMs)));
      if (outcome.ok || !undecided.has(outcome.code) || clock.now() >= until) return outcome;
      await sleep(clock, retryMs);
    }
  }

  async #submitOnce(body: CommandBody, limitMs: number): Promise<Outcome | "dropped"> {
    const command: Command = { ...body, atMs: this.env.clock.wallMs(), by: this.selfName };
    const { role, leader, term } = this.driver.status();
    // A leader of the previous release would close the connection on an unknown command.
    const refusal = role === "leader" ? null : this.driver.refusalOf(command);
    if (refusal !== null) return refusal;
    if (leader === 0) return { ok: false, code: "no-leader", message: "no Raft leader is known to this node" };
    const requestId = this.#nextId++;
    const { fate, stop } = this.driver.trace(command);
    const answer =
      role === "leader"
        ? this.driver.propose(command)
        : new Promise<Outcome>((resolve) => {
            this.#waiting.set(requestId, resolve);
            void this.#sendWhenConnected(leader, term, requestId, command);
          });
    try {
      return await this.#awaitOutcome(outcomeOf(answer, fate), limitMs);
    } finally {
      stop();
      this.#waiting.delete(requestId);
    }
  }

  /** The transport discards a message if it has no connection. */
  async #sendWhenConnected(leader: NodeId, term: Term, requestId: number, command: Command): Promise<void> {
    while (this.#waiting.has(requestId) && this.driver.status().term === term) {
      if (this.transport.connected().includes(leader))
        return this.transport.sendApp(leader, { kind: "propose", requestId, command, term });
      await sleep(this.env.clock, retryMs);
    }
  }

  async #awaitOutcome<T>(proposal: Promise<T>, limitMs = this.#timeoutMs): Promise<T | Outcome> {
    return (await withTimeout(this.env.clock, limitMs, proposal)) ?? unanswered(this.#timeoutMs);
  }

  answered(requestId: number, outcome: Outcome): void {
    this.#waiting.get(requestId)?.(outcome);
  }

  /**
   * Proposes a command that another member has forwarded to this node. The sender takes a command of an earlier term for
   * dropped and repeats it, so that one is refused.
   */
  async forward(from: NodeId, requestId: number, command: Command, term: Term): Promise<void> {
    const isLate = term !== this.driver.status().term;
    const outcome = isLate ? otherTerm : await this.#awaitOutcome(this.driver.propose(command));
    this.transport.sendApp(from, { kind: "proposed", requestId, outcome });
  }
}

/**
 * A leader that has failed never answers, and one that was replaced may not know the outcome. This node's log then shows
 * either the outcome, or that the command was dropped and must be given to the next leader.
 */
async function outcomeOf(answer: Promise<Outcome>, fate: Promise<Fate>): Promise<Outcome | "dropped"> {
  const answerIfKnown = answer.then((outcome): Outcome | Promise<Fate> =>
    !outcome.ok && outcome.code === "lost" ? fate : outcome,
  );
  const first = await Promise.race([answerIfKnown, fate]);
  return first === "unknown" ? answer : first;
}

const otherTerm: Outcome = { ok: false, code: "no-leader", message: "the Raft leader has changed" };

const unanswered = (limitMs: number): Outcome => ({
  ok: false,
  code: "timeout",
  message: `the cluster did not commit the command within ${limitMs} ms; it may still be committed`,
});
