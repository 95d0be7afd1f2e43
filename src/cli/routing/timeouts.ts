/** TCP settings with which a client gives up on a silent host at about the time that the cluster replaces it. */

/** The minimum that libpq accepts before version 17, and longer than the default `pg_replica.connection_wait`. */
export const connectTimeoutSeconds = 2;

/** How long a server may be silent: one lease, but long enough to survive a lost packet. */
export function silenceSeconds(leaseMs: number): number {
  return Math.max(2, Math.round(leaseMs / 1000));
}

/** Keepalives detect the silence while a client waits for a result; the user timeout does while it is sending. */
export function tcpTimeouts(seconds: number) {
  const count = Math.min(3, Math.max(1, seconds - 1));
  return { idleSeconds: Math.max(1, seconds - count), intervalSeconds: 1, count, userTimeoutMs: seconds * 1000 };
}
