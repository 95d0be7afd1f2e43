/**
 * Decides whether a standby is recent enough for the read address, and when its sessions must leave. A limit in bytes would drop
 * it in every burst of WAL, and never drop one that has stopped in a quiet cluster. So it must reach the primary's position in time.
 */
import { type Lsn, lsnDifference } from "../../../control/values/lsn.js";
import type { Millis } from "../../../raft/types.js";

export const readLagLimitMs = 10_000;
/** A standby that has lost its new sessions keeps the others for this long, so that a short delay causes no error. */
export const leaveForStandbyMs = 10_000;
/** Heavy writing holds back all standbys at once, and their readers would add to the primary's load. */
export const leaveForPrimaryMs = 300_000;
/** An older transaction may be a dump or a report, which can itself be what holds up replay. */
export const longTransactionMs = 5000;

/** The addresses that have sessions on a standby. */
export interface StandbyClients {
  /** Those with a long transaction or a base backup. */
  readonly busy: readonly string[];
  readonly others: readonly string[];
  /** The client ports of all sessions, if any address is busy. Absent in 0.10.0. */
  readonly ports?: SessionPorts | undefined;
}

export interface SessionPorts {
  /** Sessions with a long transaction, and replication connections. */
  readonly long: readonly number[];
  readonly short: readonly number[];
}

export interface ReplayProgress {
  readonly keepsUp: boolean;
  /** At `atMs`, the standby had replayed up to `from`, and lacked `bytes`. */
  readonly goal: { readonly from: Lsn; readonly bytes: number; readonly atMs: Millis } | null;
}

/** @param lagBytes null if the primary's position is unknown, as during a failover; the verdict then stays */
export function noteReplay(
  { keepsUp, goal }: ReplayProgress,
  replayed: Lsn,
  lagBytes: number | null,
  nowMs: Millis,
): ReplayProgress {
  if (lagBytes === null) return { keepsUp, goal: null };
  if (lagBytes <= 0) return { keepsUp: true, goal: null };
  const next = { from: replayed, bytes: lagBytes, atMs: nowMs };
  if (goal === null) return { keepsUp, goal: next };
  const isInTime = nowMs - goal.atMs <= readLagLimitMs;
  if (lsnDifference(replayed, goal.from) >= goal.bytes) return { keepsUp: isInTime, goal: next };
  return { keepsUp: keepsUp && isInTime, goal };
}

/** See `RouteNode`. */
interface ReadOffer {
  readonly name: string;
  readonly isReadable: boolean;
  readonly wasKeepingUp?: true | undefined;
}

/**
 * A proxy's choice of the standbys that may serve reads although they have lost the majority. Such a standby cannot know whether a
 * primary has gone on without it. The proxy leaves it out if it has itself seen that.
 */
export class LastStandbys {
  readonly #readableAtMs = new Map<string, Millis>();
  /** The first and the last time at which a primary was writable. */
  #served: { readonly fromMs: Millis; readonly untilMs: Millis } | null = null;

  /** @param hasPrimary true if a primary has just confirmed that it is writable */
  choose(nodes: readonly ReadOffer[], hasPrimary: boolean, nowMs: Millis): string[] {
    if (hasPrimary) this.#served = { fromMs: this.#served?.fromMs ?? nowMs, untilMs: nowMs };
    for (const { name, isReadable } of nodes) if (isReadable) this.#readableAtMs.set(name, nowMs);
    const served = this.#served;
    const missedMs = (name: string) => (served ? served.untilMs - (this.#readableAtMs.get(name) ?? served.fromMs) : 0);
    return nodes.flatMap(({ name, wasKeepingUp }) => (wasKeepingUp && missedMs(name) <= readLagLimitMs ? name : []));
  }
}

export interface LaggingStandby {
  readonly name: string;
  readonly clients: StandbyClients;
  /** The proxy's own address on the way to that standby. */
  readonly source: string | undefined;
}

/** A standby that this proxy's sessions must leave, apart from the long ones. */
export interface BusyStandby extends SessionPorts {
  readonly name: string;
  /** True if the standby sees this proxy under another address. */
  readonly isBehindNat: boolean;
}

/** A proxy's choice of the standbys whose sessions it ends. It acts only on what their agents keep reporting, never on silence. */
export class StaleStandbys {
  #sinceMs = new Map<string, Millis>();
  #hadStandby = false;

  /**
   * Returns the standbys that all sessions must leave, and those on which some may stay.
   * @param hasStandby true if another standby keeps up
   */
  choose(
    lagging: readonly LaggingStandby[],
    hasStandby: boolean,
    nowMs: Millis,
  ): { stale: string[]; busy: BusyStandby[] } {
    // After a common delay, the standbys catch up one after the other.
    if (hasStandby && !this.#hadStandby) this.#sinceMs.clear();
    this.#hadStandby = hasStandby;
    this.#sinceMs = new Map(lagging.map(({ name }) => [name, this.#sinceMs.get(name) ?? nowMs]));
    const limitMs = hasStandby ? leaveForStandbyMs : leaveForPrimaryMs;
    const due = lagging.filter(({ name }) => nowMs - (this.#sinceMs.get(name) ?? nowMs) >= limitMs);
    return {
      stale: due.flatMap((standby) => (mayBeBusy(standby) ? [] : standby.name)),
      busy: due
        .filter(mayBeBusy)
        .flatMap(({ name, clients: { busy, ports }, source = "" }) =>
          ports ? { name, ...ports, isBehindNat: !busy.includes(source) } : [],
        ),
    };
  }
}

/**
 * Picks the sessions to end. NAT usually keeps a connection's port. If it does not, a port could be that of another session,
 * so none is picked.
 * @param sessions all of this proxy's on that standby, with the ports from which they connect to it
 */
export function shortSessions<Session extends { readonly port: number }>(
  standby: BusyStandby,
  sessions: readonly Session[],
): Session[] {
  const [long, short] = [new Set(standby.long), new Set(standby.short)];
  if (standby.isBehindNat && !sessions.every(({ port }) => long.has(port) || short.has(port))) return [];
  return sessions.filter(({ port }) => short.has(port) && !long.has(port));
}

/** Behind NAT, any of the standby's clients may be this proxy. */
function mayBeBusy({ clients: { busy, others }, source = "" }: LaggingStandby): boolean {
  return busy.length > 0 && !others.includes(source);
}
