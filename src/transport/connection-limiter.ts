/**
 * Limits connections that have not authenticated yet, both in number and in rate, per address and in total. When it is
 * full, a connection from the address with the most is dropped. Addresses from which a member has authenticated are
 * exempt from the total rate, so a flood from elsewhere cannot lock members out.
 */
import type { Socket } from "node:net";

export interface ConnectionLimiterOptions {
  readonly capacity: number;
  /** New connections per second from one address, with bursts of twice that. Infinity disables the limit. */
  readonly perAddress: number;
  /** The same limit for all unknown addresses together. */
  readonly strangers: number;
  readonly nowMs?: () => number;
  /** Uniform in [0, 1). Makes it unpredictable which connection is dropped. */
  readonly random?: () => number;
}

export interface Admission {
  /** Stops counting a connection that has authenticated. If `isMember`, its address gets a higher limit. */
  leave(isMember: boolean): void;
}

/** A member's address gets this multiple of the limit, enough for all nodes to restart behind one address. */
const knownFactor = 10;
const maxRemembered = 1024;

class Bucket {
  #level: number;
  #atMs: number;
  constructor(
    readonly perSecond: number,
    nowMs: number,
  ) {
    this.#level = perSecond * 2;
    this.#atMs = nowMs;
  }

  take(nowMs: number): boolean {
    if (this.perSecond === Number.POSITIVE_INFINITY) return true;
    this.#level = Math.min(this.perSecond * 2, this.#level + ((nowMs - this.#atMs) / 1000) * this.perSecond);
    this.#atMs = nowMs;
    if (this.#level < 1) return false;
    this.#level -= 1;
    return true;
  }
}

export class ConnectionLimiter {
  readonly #options: ConnectionLimiterOptions;
  readonly #nowMs: () => number;
  readonly #random: () => number;
  readonly #seated = new Map<string, Socket[]>();
  #count = 0;
  readonly #buckets = new Map<string, Bucket>();
  readonly #strangers: Bucket;
  readonly #known = new Set<string>();

  constructor(options: ConnectionLimiterOptions) {
    this.#options = options;
    this.#nowMs = options.nowMs ?? (() => performance.now());
    this.#random = options.random ?? Math.random;
    this.#strangers = new Bucket(options.strangers, this.#nowMs());
  }

  get count(): number {
    return this.#count;
  }

  /** @returns null if the connection is rejected, in which case its socket is closed */
  admit(socket: Socket): Admission | null {
    const address = socket.remoteAddress ?? "";
    // The peer reset the connection before it was accepted, or exceeded the rate limit.
    if (address === "" || !this.#mayOpen(address)) {
      socket.on("error", () => undefined);
      socket.destroy();
      return null;
    }
    if (this.#count >= this.#options.capacity) this.#makeRoom();
    this.#take(address, socket);
    let seated = true;
    const stand = () => {
      if (seated) this.#drop(address, socket);
      seated = false;
    };
    socket.once("close", stand);
    return {
      leave: (isMember) => {
        stand();
        socket.off("close", stand);
        if (isMember) this.#remember(address);
      },
    };
  }

  /** Closes all unauthenticated connections. */
  clear(): void {
    for (const socket of [...this.#seated.values()].flat()) socket.destroy();
  }

  #mayOpen(address: string): boolean {
    const nowMs = this.#nowMs();
    const known = this.#known.has(address);
    let bucket = this.#buckets.get(address);
    if (bucket === undefined || (known && bucket.perSecond === this.#options.perAddress)) {
      bucket = new Bucket(this.#options.perAddress * (known ? knownFactor : 1), nowMs);
    }
    this.#buckets.delete(address);
    this.#buckets.set(address, bucket);
    forgetOldest(this.#buckets);
    return bucket.take(nowMs) && (known || this.#strangers.take(nowMs));
  }

  #remember(address: string): void {
    this.#known.delete(address);
    this.#known.add(address);
    forgetOldest(this.#known);
  }

  #take(address: string, socket: Socket): void {
    this.#seated.getOrInsert(address, []).push(socket);
    this.#count += 1;
  }

  #drop(address: string, socket: Socket): void {
    const crowd = this.#seated.get(address) ?? [];
    const at = crowd.indexOf(socket);
    if (at < 0) return;
    crowd.splice(at, 1);
    if (crowd.length === 0) this.#seated.delete(address);
    this.#count -= 1;
  }

  /** Drops one connection from the address that has the most. */
  #makeRoom(): void {
    let [largest, crowd]: [string, Socket[]] = ["", []];
    for (const [address, sockets] of this.#seated) {
      if (sockets.length > crowd.length) [largest, crowd] = [address, sockets];
    }
    const socket = crowd[Math.floor(this.#random() * crowd.length)];
    if (socket === undefined) return;
    this.#drop(largest, socket);
    socket.destroy();
  }
}

function forgetOldest(remembered: {
  readonly size: number;
  keys(): Iterator<string>;
  delete(key: string): boolean;
}): void {
  if (remembered.size <= maxRemembered) return;
  const oldest = remembered.keys().next();
  if (!oldest.done) remembered.delete(oldest.value);
}
