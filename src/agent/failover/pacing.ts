/** Limits how often the Raft leader acts: one proposal at a time, with a backoff for rejections and leadership transfers. */

import type { Outcome } from "../../control/state/entries.js";
import { nextPauseMs } from "../../control/values/backoff.js";
import type { RaftDriver } from "../consensus/raft-driver.js";
import type { NodeContext } from "../context.js";

export interface PacingOptions extends Pick<NodeContext, "clock" | "log"> {
  readonly driver: Pick<RaftDriver, "state">;
}

/** Backoff for a rejected action or a leadership transfer, which is not retried before `againAtMs`. */
interface Pause {
  readonly key: string;
  readonly againAtMs: number;
  readonly waitMs: number;
}

/** The backoff doubles from 1/20 of a lease to a whole lease, because each rejected proposal adds an entry to every log. */
const pauseSteps = 20;
/** The longest backoff, in leases, between leadership transfers to a node that keeps losing the leadership. */
const longestOfferPause = 64;

/**
 * The key that pauses every action. Raft refuses all proposals during a leadership transfer, and pausing only the last
 * one would let two of them alternate without delay.
 */
const anyAction = "*";

export class Pacing {
  readonly #options: PacingOptions;
  readonly #evaluate: () => void;
  /** The sequence number of the pending proposal, or 0 if there is none. */
  #acting = 0;
  #proposals = 0;
  #pause: Pause | null = null;
  /** The latest leadership transfer. It is kept across terms. */
  #offer: Pause | null = null;

  /** @param evaluate called in the turn after the pending proposal is decided */
  constructor(options: PacingOptions, evaluate: () => void) {
    this.#options = options;
    this.#evaluate = evaluate;
  }

  get isPending(): boolean {
    return this.#acting !== 0;
  }

  /** Forgets the pending proposal and the backoff, because a proposal from an earlier term may never be decided. */
  termBegan(): void {
    this.#acting = 0;
    this.#pause = null;
  }

  /** Waits for the outcome of `proposal`. If it is rejected, the action named by `key` is paused. */
  track(key: string, what: string, proposal: Promise<Outcome>): void {
    this.#proposals += 1;
    const number = this.#proposals;
    this.#acting = number;
    proposal.then((outcome) => {
      if (this.#acting !== number) return;
      this.#acting = 0;
      if (outcome.ok) this.#pause = null;
      else {
        this.#options.log.info(`${what}: ${outcome.message}`);
        this.#pauseFor(key, outcome.code);
      }
      this.#options.clock.after(0, this.#evaluate);
    });
  }

  isPaused(key: string): boolean {
    const pause = this.#pause;
    return (pause?.key === key || pause?.key === anyAction) && this.#options.clock.now() < pause.againAtMs;
  }

  #pauseFor(key: string, code: string): void {
    const { leaseMs } = this.#options.driver.state;
    const shortest = leaseMs / pauseSteps;
    const before = this.#pause !== null && this.#pause.key === key ? this.#pause.waitMs : null;
    const grown = nextPauseMs({ firstMs: shortest, longestMs: leaseMs }, before);
    // A leadership transfer ends soon, so it does not increase the backoff.
    const waitMs = code === "transferring" ? shortest : Math.max(shortest, grown);
    this.#pause = {
      key: code === "transferring" ? anyAction : key,
      againAtMs: this.#options.clock.now() + waitMs,
      waitMs,
    };
  }

  /**
   * Rate-limits leadership transfers. Raft rejects proposals during a transfer, so failed attempts must leave gaps. A
   * transfer that does not last, for example because of a slow disk, costs two elections during which no lease is
   * renewed, so the interval grows.
   */
  mayOffer(key: string, now: number, leaseMs: number): boolean {
    const last = this.#offer?.key === key ? this.#offer : null;
    if (last !== null && now < last.againAtMs) return false;
    const isSoon = last !== null && now < last.againAtMs + last.waitMs;
    const backoff = { firstMs: leaseMs, longestMs: longestOfferPause * leaseMs, factor: 4 };
    const waitMs = nextPauseMs(backoff, isSoon ? last.waitMs : null);
    this.#offer = { key, againAtMs: now + waitMs, waitMs };
    return true;
  }
}
