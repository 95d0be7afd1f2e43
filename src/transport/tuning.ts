/** Limits that are no settings of an operator; tests tighten them. */
export interface Tuning {
  /** Until the peer's system answers an attempt to connect; more than any round trip. */
  readonly connectTimeoutMs: number;
  /** How long to try one address of a host name that has several. */
  readonly addressTimeoutMs: number;
  /** From the start of a connection to the end of the handshake, TLS included. */
  readonly handshakeTimeoutMs: number;
  /** What waits for one peer at most; the oldest appends go first. */
  readonly outboxBytes: number;
  readonly pingIntervalMs: number;
  readonly maxUnansweredPings: number;
  /** Connections that have not finished the handshake, and guests, at one time. */
  readonly maxStrangers: number;
  /** New ones in a second, from one address and from all that are no members' (lobby.ts). */
  readonly strangersPerAddress: number;
  readonly strangersPerSecond: number;
  /** A guest's answer may take this long (a switchover is a command too). */
  readonly guestTimeoutMs: number;
  /** Uniform in [0, 1), for the jitter of reconnecting. */
  readonly random: () => number;
}

export const defaultTuning: Tuning = {
  connectTimeoutMs: 1000,
  addressTimeoutMs: 250,
  handshakeTimeoutMs: 3000,
  outboxBytes: 32 * 1024 * 1024,
  pingIntervalMs: 1000,
  maxUnansweredPings: 2,
  maxStrangers: 128,
  strangersPerAddress: 50,
  strangersPerSecond: 200,
  guestTimeoutMs: 600_000,
  random: Math.random,
};

/** Raises the timeouts to fit a round trip. They are getters because the lease, and so the round trip, can be reconfigured. */
export function fitToRoundTrip(base: Tuning, roundTripMs: () => number): Tuning {
  return {
    ...base,
    get addressTimeoutMs() {
      return Math.max(base.addressTimeoutMs, Math.ceil(1.1 * roundTripMs()));
    },
    get connectTimeoutMs() {
      return Math.max(base.connectTimeoutMs, Math.ceil(1.25 * roundTripMs()));
    },
    /** TCP and TLS take one round trip each, and authentication takes two. */
    get handshakeTimeoutMs() {
      return Math.max(base.handshakeTimeoutMs, 5 * roundTripMs());
    },
    get maxUnansweredPings() {
      return Math.max(base.maxUnansweredPings, Math.ceil((1.25 * roundTripMs()) / base.pingIntervalMs));
    },
  };
}
