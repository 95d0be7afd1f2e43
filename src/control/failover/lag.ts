/**
 * The lag limit of asynchronous mode: how much of the old primary's work an automatic promotion may give up. Only
 * commits count. The limit is an age, a size, or both.
 */
import type { Millis, NodeId } from "../../raft/types.js";
import type { AgentConfig } from "../config/agent-config.js";
import { hasSet } from "../durability/rules.js";
import { ageOfMissing, type CommitHistory, type CommitMark, type CommitTimes } from "../peers/commit-history.js";
import { type Heard, type HeardGossip, writtenUnder } from "../peers/heard.js";
import type { ControlState } from "../state/control-state.js";
import { isElectable, promotionOf } from "../state/queries.js";
import { type Finding, warning } from "../values/findings.js";
import type { Lsn } from "../values/lsn.js";
import { compareLsn, lsnDifference } from "../values/lsn.js";
import type { Token } from "../values/token.js";
import { tokensEqual } from "../values/token.js";
import { holderWaitMs } from "./lease.js";

export interface LagLimits {
  /** In bytes, or -1 for no limit. */
  readonly maximumLagOnFailover: number;
  /** The age that missing commits must stay under; -1 or absent for no limit. */
  readonly maximumLagTimeMs?: Millis;
}

export const defaultLagBytes = 1024 * 1024;
const defaultLagTimeMs: Millis = 10_000;

/** Returns the limits that apply: those that are set, or else the default age. */
export function lagLimits(
  config: Pick<AgentConfig, "maximumLagOnFailover" | "hasDefaultLagSize" | "maximumLagTimeMs">,
): Required<LagLimits> {
  const { maximumLagOnFailover, hasDefaultLagSize, maximumLagTimeMs } = config;
  return hasDefaultLagSize
    ? { maximumLagOnFailover: -1, maximumLagTimeMs: maximumLagTimeMs ?? defaultLagTimeMs }
    : { maximumLagOnFailover, maximumLagTimeMs: maximumLagTimeMs ?? -1 };
}

/** What is known about the end of the last primary's WAL. */
export interface PrimaryEnd {
  /** Its last known commit if `history` is present, and otherwise its last known position. */
  readonly lsn: Lsn | null;
  readonly history: CommitTimes | undefined;
}

export interface EndInput {
  readonly state: ControlState;
  readonly gossip: HeardGossip;
  /** When the primary was found missing, or the present time if it is still there. */
  readonly outageSinceMs: Millis;
}

/**
 * Combines the last primary's gossip with what other nodes know of its WAL.
 * @param positions how far others know the primary to have written
 * @param commits positions up to which it may have committed after its last gossip
 */
export function primaryEnd(
  input: EndInput,
  positions: ReadonlyArray<Lsn | null> = [],
  commits: ReadonlyArray<Lsn | null> = [],
): PrimaryEnd {
  const { lastGranted } = input.state;
  const heard = lastGranted === null ? undefined : input.gossip.get(lastGranted.holder);
  const written = latest([lastGranted && writtenUnder(lastGranted.token, heard), ...positions, ...commits]);
  const history = heard?.commits;
  if (
    heard === undefined ||
    history === undefined ||
    written === null ||
    !tokensEqual(history.token, lastGranted?.token ?? null)
  )
    return { lsn: written, history: undefined };
  const isOutdated = !isHeardUntilOutage(input, heard, history.heardMs) && compareLsn(written, history.writeLsn) > 0;
  if (isOutdated) return { lsn: written, history: undefined };
  return { lsn: latest([history.marks.at(-1)?.lsn ?? null, ...commits]), history };
}

/**
 * False if the primary was last heard of, at `heardMs`, long before the outage. No failover takes this long to begin, so this
 * node may have lost touch with a primary that went on committing.
 */
export function isHeardUntilOutage({ state, outageSinceMs }: EndInput, { gossip }: Heard, heardMs: Millis): boolean {
  return outageSinceMs - heardMs <= holderWaitMs(state.leaseMs) + (gossip.failoverDelayMs ?? 0);
}

function latest(positions: ReadonlyArray<Lsn | null>): Lsn | null {
  return positions.reduce((a, b) => (b !== null && (a === null || compareLsn(b, a) > 0) ? b : a), null);
}

/** How far a node has the primary's WAL. Without that primary's marker, whatever it has after the switch point is other WAL. */
export function sharedUpTo(
  state: ControlState,
  { history }: PrimaryEnd,
  { token, lsn }: { readonly token: Token | null; readonly lsn: Lsn },
): Lsn {
  if (history === undefined || tokensEqual(token, history.token)) return lsn;
  const forkLsn = promotionOf(state, history.token)?.forkLsn ?? lsn;
  return compareLsn(forkLsn, lsn) < 0 ? forkLsn : lsn;
}

/** `text` follows the node's name if it is too far behind. Otherwise it is a remark for history, or empty. */
export interface LagVerdict {
  readonly tooFar: boolean;
  readonly text: string;
}

/** Whether a node is known to exceed a limit. `sightings.ts` decides whether it is known not to. */
export function judgeLag(limits: LagLimits, end: PrimaryEnd, lsn: Lsn): LagVerdict {
  if (end.lsn === null)
    return { tooFar: false, text: "may be behind the old primary, whose last position is not known" };
  const bytes = lsnDifference(end.lsn, lsn);
  if (bytes <= 0) return { tooFar: false, text: "" };
  const { maximumLagOnFailover: limit, maximumLagTimeMs: limitMs = -1 } = limits;
  const behind = `is ${bytes} bytes behind the old primary's last known ${end.history ? "commit" : "position"}`;
  const tooFar = (text: string): LagVerdict => ({ tooFar: true, text });
  if (limit >= 0 && bytes > limit)
    return tooFar(`${behind} ${end.lsn}, more than pg_replica.maximum_lag_on_failover (${limit}) allows`);
  if (limitMs < 0 || end.history === undefined) return { tooFar: false, text: behind };
  const setting = `pg_replica.maximum_lag_time_on_failover (${limitMs / 1000} s)`;
  const { leastMs } = ageOfMissing(end.history, lsn);
  if (leastMs >= limitMs) {
    const age = (leastMs / 1000).toFixed(1);
    return tooFar(`lacks commits that the old primary made in its last ${age} s, more than ${setting} allows`);
  }
  return { tooFar: false, text: behind };
}

/** The lag that even a standby which keeps up can have. */
const ordinaryLagMs = 1000;
const recentMs = 60_000;
const oftenMs = 10_000;

/** Warns on the primary if ordinary lag has often meant more WAL than the size limit allows. Zero is a deliberate choice. */
export function checkLagLimit(
  { state, selfId, gossip }: Pick<EndInput, "state" | "gossip"> & { readonly selfId: NodeId },
  { maximumLagOnFailover: limit }: LagLimits,
): Finding[] {
  const own = gossip.get(selfId);
  const hasSuccessor = state.members.some((member) => member.id !== selfId && isElectable(member));
  if (limit <= 0 || hasSet(state.durability) || !hasSuccessor) return [];
  if (own?.gossip.role !== "primary" || own.commits === undefined) return [];
  if (busyMs(own.commits, limit) < oftenMs) return [];
  const setting = "pg_replica.maximum_lag_on_failover";
  const problem = `${setting} (${Math.ceil(limit / 1024)} kB) is less than one second of this server's recent WAL, so ordinary lag can block a failover`;
  const fix = `Limit the loss by age instead: run "pg_replica config set pg_replica.maximum_lag_time_on_failover=10s ${setting}=-1". Start a witness with --maximum-lag-time-on-failover 10s.`;
  return [warning("lag", setting, problem, fix)];
}

/** For how long the primary has recently committed more than `limit` per second. Single reports are too short to show a rate. */
function busyMs({ marks, workedMs }: CommitHistory, limit: number): Millis {
  let total = 0;
  let from: CommitMark | undefined;
  for (const mark of marks.filter(({ byMs }) => workedMs - byMs <= recentMs)) {
    from ??= mark;
    const spanMs = mark.byMs - from.byMs;
    if (spanMs < ordinaryLagMs) continue;
    if (lsnDifference(mark.lsn, from.lsn) * ordinaryLagMs > limit * spanMs) total += spanMs;
    from = mark;
  }
  return total;
}
