/**
 * The nodes of one comparison. Repeats the requests that a node cannot serve yet, and gives up a node that stays away.
 *
 * Each node gets one request with an `Order` at a time, and one without. The latter never waits for replay, so a lagging standby
 * goes on with the first pass over the data.
 */

import { describeError } from "../../../control/errors.js";
import { nextPauseMs } from "../../../control/values/backoff.js";
import { isUnable, type Unable } from "../../../control/values/unable.js";
import { Queue } from "../../../storage/queue.js";
import type { Answer, Order, Outcome, Reply, Request } from "../state/reads.js";
import { Overlap } from "./overlap.js";

/** Ends the comparison. What it has found until then is still true. */
export class Interruption extends Error {}

export interface NodesOptions {
  /** In a standby cluster, this is the standby leader. */
  readonly primary: string;
  readonly standbys: readonly string[];
  /** How long to wait for a node, a lock or a table that keeps changing. */
  readonly patienceMs: number;
  /** 0 for no limit. */
  readonly bytesPerSecond: number;
  readonly send: (node: string, request: Request, order: Order | undefined) => Promise<Reply>;
  readonly onGivenUp: (node: string, why: string) => void;
  readonly now: () => number;
  readonly sleep: (ms: number) => Promise<unknown>;
}

const firstPauseMs = 20;
const longestPauseMs = 1000;
/** The later a standby reads after it has replayed a position, the more pages have changed again. */
const longestReplayPauseMs = 100;
/** Even with little patience, a difference gets enough rounds to be confirmed. */
const leastAttempts = 5;

/** The requests of one sort to one node. */
class Lane {
  readonly queue = new Queue();
  length = 0;
  /** True from the time that the node has refused to read in order, until the lane is empty. */
  isLagging = false;
}

export class Nodes {
  readonly primary: string;
  readonly bytesPerSecond: number;
  /** Those that have not been given up. */
  standbys: readonly string[];
  readonly overlap = new Overlap(() => [...this.#lanes.values()].some(({ isLagging }) => isLagging));
  readonly #options: NodesOptions;
  readonly #lanes = new Map<string, Lane>();
  /** Why each node has stopped taking part. Its requests that are still waiting end with that. */
  readonly #failures = new Map<string, Unable>();
  #interruption: Interruption | null = null;
  #epoch: string | undefined;
  #nextReadMs = 0;

  constructor(options: NodesOptions) {
    this.#options = options;
    this.primary = options.primary;
    this.standbys = options.standbys;
    this.bytesPerSecond = options.bytesPerSecond;
  }

  /**
   * Returns a function that pauses before another attempt. It resolves with false when there should be no more.
   * Its argument says that the last attempt only waited, and came no closer to a result.
   */
  retries(maxPauseMs = longestPauseMs): (isBlocked: boolean) => Promise<boolean> {
    const { now, sleep, patienceMs } = this.#options;
    const deadlineMs = now() + patienceMs;
    let attempts = 0;
    let pauseMs: number | null = null;
    return async (isBlocked) => {
      attempts += 1;
      if ((isBlocked || attempts >= leastAttempts) && now() >= deadlineMs) return false;
      pauseMs = nextPauseMs({ firstMs: firstPauseMs, longestMs: maxPauseMs }, pauseMs);
      await sleep(pauseMs);
      return true;
    };
  }

  /** Waits until the rate limit allows each node to read this much. */
  async pace(bytes: number): Promise<void> {
    const { now, sleep } = this.#options;
    if (this.bytesPerSecond === 0) return;
    const waitMs = Math.max(0, this.#nextReadMs - now());
    this.#nextReadMs = now() + waitMs + (1000 * bytes) / this.bytesPerSecond;
    if (waitMs > 0) await sleep(waitMs);
  }

  /** @throws Interruption */
  async askPrimary(request: Request, order?: Order): Promise<Answer> {
    const answer = await this.#askInTurn(this.primary, request, order);
    if (isUnable(answer)) throw this.#interrupt(`node "${this.primary}" could not be read: ${answer.why}`);
    return answer;
  }

  /** The result lacks the standbys that have been given up. @throws Interruption */
  async askStandbys(request: Request, order?: Order, among = this.standbys): Promise<Map<string, Answer>> {
    const asked = this.standbys.filter((node) => among.includes(node));
    const answers = await Promise.all(asked.map((node) => this.#askInTurn(node, request, order)));
    const answered = new Map<string, Answer>();
    for (const [index, node] of asked.entries()) {
      const answer = answers[index] as Answer | Unable;
      if (!isUnable(answer)) answered.set(node, answer);
      else this.giveUp(node, answer.why);
    }
    return answered;
  }

  /** @throws Interruption */
  giveUp(node: string, why: string): void {
    if (!this.standbys.includes(node)) return;
    this.standbys = this.standbys.filter((other) => other !== node);
    this.#options.onGivenUp(node, why);
    if (this.standbys.length === 0) throw this.#interrupt("no standby is left to compare");
  }

  /** Makes all further requests fail too. */
  #interrupt(why: string): Interruption {
    this.#interruption ??= new Interruption(why);
    return this.#interruption;
  }

  #laneOf(node: string, order: Order | undefined): Lane {
    const key = `${node} ${order === undefined}`;
    return this.#lanes.getOrInsertComputed(key, () => new Lane());
  }

  async #askInTurn(node: string, request: Request, order: Order | undefined): Promise<Answer | Unable> {
    const lane = this.#laneOf(node, order);
    lane.length += 1;
    try {
      return await lane.queue.run(() => this.#askFully(node, request, order));
    } finally {
      lane.length -= 1;
      if (lane.length === 0) lane.isLagging = false;
    }
  }

  /** The position is the one after the last read. */
  async #askFully(node: string, request: Request, order: Order | undefined): Promise<Answer | Unable> {
    let answer = await this.#ask(node, request, order);
    while (!isUnable(answer) && "tables" in request && answer.outcomes.length < request.tables.length) {
      const rest = await this.#ask(node, { ...request, tables: request.tables.slice(answer.outcomes.length) }, order);
      if (isUnable(rest)) return rest;
      answer = { ...answer, position: rest.position, outcomes: [...answer.outcomes, ...rest.outcomes] };
    }
    return answer;
  }

  /** Resolves with the reason if the node does not answer in time. */
  async #ask(node: string, request: Request, order: Order | undefined): Promise<Answer | Unable> {
    const awaitsReplay = order?.after !== undefined;
    const mayRetry = this.retries(awaitsReplay ? longestReplayPauseMs : longestPauseMs);
    for (;;) {
      if (this.#interruption !== null) throw this.#interruption;
      const failure = this.#failures.get(node);
      if (failure !== undefined) return failure;
      const reply = await this.#options.send(node, request, order).catch(replyFor);
      if (reply.kind === "answer") return this.#checked(node, reply);
      if (awaitsReplay) {
        this.#laneOf(node, order).isLagging = true;
        this.overlap.wake();
      }
      if (reply.isLasting || !(await mayRetry(true))) this.#failures.set(node, reply);
    }
  }

  /** Reads under different primaries cannot be compared, because a failover may discard commits. */
  #checked(node: string, answer: Answer): Answer {
    if (node === this.primary) this.#epoch ??= answer.epoch;
    const hasChanged = node === this.primary ? answer.epoch !== this.#epoch : answer.isPrimary;
    if (hasChanged) throw this.#interrupt("the primary has changed");
    return { ...answer, outcomes: answer.outcomes.map((outcome) => naming(node, outcome)) };
  }
}

/** An omission is listed under a standby even if the obstacle is on the primary. */
function naming(node: string, outcome: Outcome): Outcome {
  const isObstacle = outcome.kind === "busy" || outcome.kind === "slow";
  return isObstacle ? { ...outcome, message: `${outcome.message} on node "${node}"` } : outcome;
}

function replyFor(error: unknown): Reply {
  return { kind: "unable", why: describeError(error), isLasting: false };
}
