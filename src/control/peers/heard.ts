/** Each member's latest gossip, and the facts retained from its earlier gossip. */
import type { Millis, NodeId } from "../../raft/types.js";
import type { Lsn } from "../values/lsn.js";
import { compareLsn } from "../values/lsn.js";
import type { Token } from "../values/token.js";
import { compareTokens, tokensEqual } from "../values/token.js";
import { type Advance, noteAdvance } from "./advance.js";
import { type CommitHistory, noteCommits } from "./commit-history.js";
import type { Gossip, Reached, WalBound } from "./gossip.js";
import { type LagHistory, noteLag } from "./lasting-lag.js";
import { notePlannedStop, type PlannedStop } from "./planned-stop.js";

export interface Heard {
  /** By the receiver's clock. */
  readonly receivedAtMs: Millis;
  readonly gossip: Gossip;
  /** See `unbrokenSince`. */
  readonly unbrokenSinceMs?: Millis;
  /** The last write position that the member reported as the primary under `token`. */
  readonly written?: { readonly token: Token; readonly lsn: Lsn } | undefined;
  /** The commits from the member's last time as the primary, if its release reports them. */
  readonly commits?: CommitHistory | undefined;
  readonly reached?: Reached | undefined;
  readonly advance?: Advance | undefined;
  /** The member's last bound. It stays true for its election, even if the member's agent restarts. */
  readonly walBound?: WalBound | undefined;
  /** When the member stopped receiving WAL although its primary had written more, by the receiver's clock. */
  readonly getsNothingSinceMs?: Millis | undefined;
  /** Present while the member is streaming. */
  readonly lag?: LagHistory | undefined;
  /** When the member last reported a replay position, by the receiver's clock. */
  readonly positionAtMs?: Millis | undefined;
  /** When the member last reported a rewind or re-clone in progress, by the receiver's clock. */
  readonly rejoiningAtMs?: Millis | undefined;
  readonly plannedStop?: PlannedStop | undefined;
  /** When the member last lacked room for WAL, by the receiver's clock. It is over once the member has reported room. */
  readonly walShortage?: { readonly atMs: Millis; readonly isOver: boolean } | undefined;
  /** When the member last reported a `promotionWait`, on the receiver's clock, and for which token. */
  readonly lastPromotionWait?: { readonly token: Token; readonly atMs: Millis } | undefined;
}

export type HeardGossip = ReadonlyMap<NodeId, Heard>;

/**
 * Records gossip. An agent whose server has died reports no position, so the last known one is kept to estimate what a
 * failover would lose.
 */
export function hear(gossip: Gossip, id: NodeId, all: HeardGossip, receivedAtMs: Millis): Heard {
  const before = all.get(id);
  const { role, token, writeLsn } = gossip;
  const written =
    role === "primary" && token !== null && writeLsn !== null ? { token, lsn: writeLsn } : before?.written;
  const reached = furthest(before?.reached, reachedBy(gossip));
  const getsNothing = before?.gossip.receiveLsn === gossip.receiveLsn && lacksWal(gossip, all);
  const getsNothingSinceMs = getsNothing ? (before?.getsNothingSinceMs ?? receivedAtMs) : undefined;
  const rejoiningAtMs = gossip.state === "rejoining" ? receivedAtMs : before?.rejoiningAtMs;
  const wait = gossip.promotionWait;
  const lastPromotionWait = wait === undefined ? before?.lastPromotionWait : { token: wait.token, atMs: receivedAtMs };
  const positionAtMs = gossip.replayLsn === null ? before?.positionAtMs : receivedAtMs;
  const lag = noteLag(before?.lag, gossip, newestWritten(all), receivedAtMs);
  return {
    receivedAtMs,
    gossip,
    written,
    commits: noteCommits(before, gossip, receivedAtMs),
    reached,
    advance: noteAdvance(before?.advance, gossip, receivedAtMs),
    walBound: gossip.walBound ?? before?.walBound,
    positionAtMs,
    getsNothingSinceMs,
    lag,
    rejoiningAtMs,
    plannedStop: notePlannedStop(before, gossip, receivedAtMs),
    lastPromotionWait,
    walShortage: noteShortage(before?.walShortage, gossip, receivedAtMs),
  };
}

/** An agent whose server is down does not measure the volume, so a shortage lasts until the server is back. */
function noteShortage(before: Heard["walShortage"], { walRoomBytes }: Gossip, atMs: Millis): Heard["walShortage"] {
  const isShort = typeof walRoomBytes === "number" ? walRoomBytes < 0 : before?.isOver === false;
  return isShort ? { atMs, isOver: false } : before && { ...before, isOver: true };
}

/** Since when a member's gossip has arrived without a gap, and the member has neither begun nor ceased to serve as the primary. */
export function unbrokenSince(before: Heard | undefined, { gossip, receivedAtMs }: Heard, leaseMs: Millis): Millis {
  const serves = ({ lease, unresponsive }: Gossip) => lease !== null && unresponsive !== true;
  if (before === undefined || receivedAtMs - before.receivedAtMs > leaseMs) return receivedAtMs;
  return serves(before.gossip) === serves(gossip) ? (before.unbrokenSinceMs ?? before.receivedAtMs) : receivedAtMs;
}

/** The last position of the newest primary that has reported one. */
function newestWritten(all: HeardGossip): Lsn | undefined {
  let newest: Heard["written"];
  for (const { written } of all.values()) {
    if (written !== undefined && (newest === undefined || compareTokens(written.token, newest.token) > 0))
      newest = written;
  }
  return newest?.lsn;
}

function lacksWal({ role, token, receiveLsn }: Gossip, all: HeardGossip): boolean {
  if (role !== "standby" || token === null || receiveLsn === null) return false;
  return [...all.values()].some(
    ({ written }) =>
      written !== undefined && tokensEqual(written.token, token) && compareLsn(written.lsn, receiveLsn) > 0,
  );
}

/**
 * The end of a record that is on the node's disk, for detecting a disk that loses WAL or is restored. A standby replays only
 * WAL that is on disk. A primary's flush position would not do, because it can lie inside a record that a crash leaves incomplete.
 */
function reachedBy({ role, token, timeline, replayLsn, commitLsn, isCommitFlushed }: Gossip): Reached | undefined {
  const lsn = role === "standby" ? replayLsn : role === "primary" && isCommitFlushed ? commitLsn : null;
  return token === null || timeline === null || !lsn ? undefined : { token, timeline, lsn };
}

/** Returns the later report, unless it is behind the earlier one. */
export function furthest(before: Reached | undefined, now: Reached | undefined): Reached | undefined {
  if (before === undefined || now === undefined) return now ?? before;
  return isBehind(now, before) ? before : now;
}

/**
 * True for an older marker, or for a lower position with the same marker and timeline. A rewind changes one of the two,
 * and the node then reports no position until it has a marker that is at least as new.
 */
export function isBehind(now: Pick<Gossip, "token" | "timeline"> & { readonly lsn: Lsn }, before: Reached): boolean {
  // Without a marker, require both an earlier timeline and a lower LSN. A former standby cluster ignores its markers,
  // so a missing one proves nothing by itself.
  if (now.token === null) return (now.timeline ?? 0) < before.timeline && compareLsn(now.lsn, before.lsn) < 0;
  if (compareTokens(now.token, before.token) < 0) return true;
  const isSame = tokensEqual(now.token, before.token) && now.timeline === before.timeline;
  return isSame && compareLsn(now.lsn, before.lsn) < 0;
}

/** The last position that is known of the primary under `token`. */
export function writtenUnder(token: Token, heard: Heard | undefined): Lsn | null {
  if (heard === undefined) return null;
  const { gossip, written } = heard;
  return gossip.writeLsn ?? (written !== undefined && tokensEqual(written.token, token) ? written.lsn : null);
}
