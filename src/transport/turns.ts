/**
 * Shares the agent's only thread between its own work and that of its clients. A client's work is done in short turns, at most
 * one in each pass of the event loop, so a lease renewal or a Raft message never waits for more than one of them.
 *
 * The next turn goes to the kind of work that has had the least time, and within that kind to the client that has had the least.
 * A client that floods the agent therefore delays mainly itself.
 */

export type Work = "HTTP handshake" | "HTTP input" | "peer handshake" | "peer input" | "local input";

/** Resolves when the turn begins. The turn lasts until the caller, and whatever it sets off, waits for I/O or a timer. */
export type TakeTurn = () => Promise<void>;

/** In the long run, the turns take this part of the time. */
const share = 0.5;
/** The work that is done without any rest, as when all proxies report at the start of a switchover. */
const burstMs = 500;
/** A turn seems to take seconds if this process is paused during it, which is not the client's fault. */
const maxChargeMs = 200;

/** The time that a kind of work or a client has had, and its waiting turns. */
class Account {
  #usedMs: number;
  /** What a child would have had by now, had it always been waiting. A new child starts there, so absence earns no credit. */
  #floorMs = 0;
  #waiting = 0;
  readonly #turns: Array<() => void> = [];
  readonly #children = new Map<string, Account>();

  constructor(usedMs = 0) {
    this.#usedMs = usedMs;
  }

  get isWaiting(): boolean {
    return this.#waiting > 0;
  }

  add([name, ...rest]: readonly string[], begin: () => void): void {
    this.#waiting += 1;
    if (name === undefined) return void this.#turns.push(begin);
    const child = this.#children.getOrInsertComputed(name, () => new Account(this.#floorMs));
    child.add(rest, begin);
  }

  /** Begins the next turn, and returns the function that charges for it. */
  beginTurn(): (usedMs: number) => void {
    this.#waiting -= 1;
    let next: Account | undefined;
    let rivals = 0;
    for (const [name, child] of this.#children) {
      if (child.isWaiting) {
        rivals += 1;
        if (next === undefined || child.#usedMs < next.#usedMs) next = child;
      } else if (child.#usedMs <= this.#floorMs) this.#children.delete(name);
    }
    if (next === undefined) this.#turns.shift()?.();
    else this.#floorMs = Math.max(this.#floorMs, next.#usedMs);
    const chargeChild = next?.beginTurn();
    return (usedMs) => {
      this.#usedMs += usedMs;
      if (rivals > 0) this.#floorMs += usedMs / rivals;
      chargeChild?.(usedMs);
    };
  }
}

export class Turns {
  readonly #nowMs: () => number;
  readonly #accounts = new Account();
  #isBusy = false;
  /** When the turns so far would have ended, had each been followed by its rest. */
  #restedAtMs = 0;
  #current: TakeTurn | null = null;

  constructor(nowMs = () => performance.now()) {
    this.#nowMs = nowMs;
  }

  /** The turns of one client are given in the order in which it asks. */
  of(work: Work, client = ""): TakeTurn {
    const takeTurn: TakeTurn = () =>
      new Promise((resolve) => {
        this.#accounts.add([work, client], () => {
          this.#current = takeTurn;
          resolve();
        });
        if (!this.#isBusy) this.#schedule();
      });
    return takeTurn;
  }

  /** Takes further turns for the client whose turn it is. Null between turns. */
  get current(): TakeTurn | null {
    return this.#current;
  }

  #schedule(): void {
    this.#isBusy = this.#accounts.isWaiting;
    if (!this.#isBusy) return;
    const restMs = this.#restedAtMs - this.#nowMs() - (burstMs / share - burstMs);
    if (restMs > 0) setTimeout(() => this.#giveTurn(), restMs);
    else this.#giveTurn();
  }

  /** Between two immediates, Node.js runs all that the first has set off. One that they add waits for the loop's next pass. */
  #giveTurn(): void {
    let startMs = 0;
    let charge = (_usedMs: number) => {};
    setImmediate(() => {
      startMs = this.#nowMs();
      charge = this.#accounts.beginTurn();
    });
    setImmediate(() => {
      const usedMs = Math.min(this.#nowMs() - startMs, maxChargeMs);
      charge(usedMs);
      this.#restedAtMs = Math.max(this.#restedAtMs, startMs) + usedMs / share;
      this.#current = null;
      this.#schedule();
    });
  }
}

/** All ports and sockets of a process share its thread. */
export const turns = new Turns();
