/** The latest observation of the local server, and how long each observed condition has lasted. */

import type { NodeInput } from "../../control/failover/decisions.js";
import { markerOf } from "../../control/failover/lineage/lineage.js";
import { stagedMarker } from "../../control/generation/rules.js";
import { ownMarker, precedesPromotion } from "../../control/standby-cluster/origin.js";
import type { Lsn } from "../../control/types.js";
import { compareLsn, lsnDifference } from "../../control/values/lsn.js";
import type { Token } from "../../control/values/token.js";
import { newerToken, tokensEqual } from "../../control/values/token.js";
import type { ServerObservation } from "../../postgres/observation.js";
import type { LocalServer } from "../../postgres/types.js";
import type { NodeContext } from "../context.js";
import type { NodeRecord } from "./node-record.js";
import type { WritableServerStatus } from "./status.js";

export interface ServerMonitorOptions extends NodeContext {
  readonly server: Pick<LocalServer, "observe">;
  readonly lease: { readonly open: boolean };
  readonly record: NodeRecord;
  readonly serverStatus: Pick<WritableServerStatus, "observation" | "lastMarker" | "serverGone">;
  /** Called when a poll reaches a server that the previous one did not. */
  readonly onServerReached?: () => void;
  /** Called when a poll finds the server streaming, and the previous one did not. */
  readonly onStreaming?: () => void;
}

/** A standby that receives more than this between polls is polled at every interval, to keep its position current. */
const quietBytes = 1024 * 1024;

export class ServerMonitor {
  readonly #options: ServerMonitorOptions;
  readonly #record: NodeRecord;
  readonly #status: ServerMonitorOptions["serverStatus"];
  observedAtMs: number;
  /** True if the server was observed during the current poll interval. */
  #isSeen = false;
  #isStale = false;
  /** The current poll generation. Results from an older one are discarded. */
  #polls = 0;
  #replayed: { readonly lsn: Lsn | null; readonly sinceMs: number };
  #rejectingSinceMs: number | null = null;
  #receiverWaitsSinceMs: number | null = null;
  #heldByArchiveSinceMs: number | null = null;
  /** The most that restore_command has delivered at this replay position. Starting over is no progress. */
  #restoredBytes = 0;
  #lowerThanPrimarySinceMs: number | null = null;
  #followsQuietly = false;
  #lastPrimaryLsn: Lsn | null = null;
  #streamedFrom: { readonly token: Token; readonly startedAt: string | null } | null = null;
  /** Where the primary's WAL ended when the server that was started at `startedAt` first streamed it. */
  #catchUp: { readonly startedAt: string | null; readonly endLsn: Lsn; isDone: boolean } | null = null;

  constructor(options: ServerMonitorOptions) {
    this.#options = options;
    this.#record = options.record;
    this.#status = options.serverStatus;
    this.#replayed = { lsn: null, sinceMs: options.clock.now() };
    this.observedAtMs = options.clock.now();
  }

  get last(): ServerObservation | null {
    return this.#status.observation;
  }

  get isGone(): boolean {
    return this.#status.serverGone;
  }

  /** True if the last observation is stale, because an action failed or changed the server. */
  get isStale(): boolean {
    return this.#isStale;
  }

  get isFresh(): boolean {
    return this.#isSeen && this.#status.observation !== null && !this.#isStale && !this.#status.serverGone;
  }

  /** The part of `NodeInput.server` that needs nothing but observations. */
  get sample(): Omit<NodeInput["server"], "followingToken"> {
    const seen = this.last;
    return {
      reachable: seen?.reachable ?? false,
      rejectingForMs: this.#elapsedMs(this.#rejectingSinceMs),
      inRecovery: seen?.inRecovery ?? null,
      timeline: seen?.timeline ?? null,
      replayLsn: seen?.replayLsn ?? null,
      markerToken: seen?.markerToken ?? null,
      streaming: this.isStreaming,
      receiverWaitsForMs: this.#elapsedMs(this.#receiverWaitsSinceMs),
      isAtAbandonedSwitch: seen?.isAtAbandonedSwitch ?? false,
      standsStillForMs: this.standsStillForMs,
      heldByArchiveForMs: this.#elapsedMs(this.#heldByArchiveSinceMs),
      waitsForArchive: seen?.waitsForArchive ?? false,
      hasUpstream: Boolean(seen?.primaryConninfo),
      hasReceiver: Boolean(seen?.receiver),
      lowerThanPrimary: seen?.lowerThanPrimary ?? [],
      replayDone: seen?.replayDone ?? false,
      hasHandedWal: seen?.hasHandedWal ?? false,
    };
  }

  /** How long `ServerObservation.lowerThanPrimary` has been non-empty. */
  get lowerThanPrimaryForMs(): number {
    return this.#elapsedMs(this.#lowerThanPrimarySinceMs);
  }

  /** How long the replay position has been unchanged. */
  get standsStillForMs(): number {
    return this.#options.clock.now() - this.#replayed.sinceMs;
  }

  get isStreaming(): boolean {
    return isStreaming(this.#status.observation);
  }

  /** True if the standby kept streaming, and little WAL arrived since the previous poll or awaits replay. */
  get followsQuietly(): boolean {
    return this.#followsQuietly;
  }

  /** The primary's last known WAL position. */
  get lastPrimaryLsn(): Lsn | null {
    return this.#lastPrimaryLsn;
  }

  /** Whether a server that was started at `startedAt` has streamed from the primary of `token`. */
  hasStreamedFrom(token: Token, startedAt: string | null): boolean {
    const from = this.#streamedFrom;
    return from !== null && tokensEqual(from.token, token) && from.startedAt === startedAt;
  }

  /**
   * Whether a server that was started at `startedAt` has caught up with a primary since. It then has all that it confirmed
   * before its start, even if its disk had lost some of that.
   */
  hasCaughtUp(startedAt: string | null): boolean {
    return this.#catchUp?.isDone === true && this.#catchUp.startedAt === startedAt;
  }

  /** Marks the start of a new poll interval. */
  startInterval(): void {
    this.#isSeen = false;
  }

  markStale(): void {
    this.#isStale = true;
  }

  forget(): void {
    this.#status.observation = null;
  }

  serverDied(): void {
    this.#status.serverGone = true;
    this.#status.observation = null;
  }

  serverDetached(): void {
    this.#status.lastMarker = undefined;
  }

  /** Discards the result of any poll in progress. */
  dropPending(): void {
    this.#polls += 1;
  }

  /**
   * @param isRoutine see `LocalServer.observe`
   * @returns the observation, even if a later poll has superseded it
   */
  async poll(isRoutine = false): Promise<ServerObservation> {
    const poll = this.#polls;
    const seen = this.#withMarker(await this.#options.server.observe(isRoutine, this.expectedMarker));
    if (this.#status.serverGone || poll !== this.#polls) return seen;
    this.#followsQuietly = followsQuietly(this.#status.observation, seen);
    const isFirstSight = seen.reachable && !this.#status.observation?.reachable;
    const hasBegunStreaming = isStreaming(seen) && !this.isStreaming;
    this.#status.observation = seen;
    if (seen.reachable || seen.replayDone) this.#status.lastMarker = seen.markerToken;
    this.#isSeen = true;
    this.#isStale = false;
    this.#noteTimes(seen);
    if (seen.reachable) await this.#record.forgetRejoin(seen.markerToken);
    this.#noteReceiver(seen);
    if (isFirstSight) this.#options.onServerReached?.();
    this.observedAtMs = this.#options.clock.now();
    if (hasBegunStreaming) this.#options.onStreaming?.();
    return seen;
  }

  #elapsedMs(sinceMs: number | null): number {
    return sinceMs === null ? 0 : this.#options.clock.now() - sinceMs;
  }

  #noteTimes(seen: ServerObservation): void {
    const nowMs = this.#options.clock.now();
    this.#rejectingSinceMs = seen.rejecting ? (this.#rejectingSinceMs ?? nowMs) : null;
    this.#receiverWaitsSinceMs = receiverWaits(seen) ? (this.#receiverWaitsSinceMs ?? nowMs) : null;
    const { restoredBytes = 0 } = seen;
    if (seen.replayLsn !== this.#replayed.lsn || !seen.waitsForArchive || restoredBytes > this.#restoredBytes) {
      this.#heldByArchiveSinceMs = null;
      this.#restoredBytes = restoredBytes;
    }
    const isHeld = seen.waitsForArchive && !seen.readsArchive;
    this.#heldByArchiveSinceMs = isHeld ? (this.#heldByArchiveSinceMs ?? nowMs) : null;
    const isLower = seen.lowerThanPrimary.length > 0;
    this.#lowerThanPrimarySinceMs = isLower ? (this.#lowerThanPrimarySinceMs ?? nowMs) : null;
    if (seen.replayLsn !== this.#replayed.lsn) this.#replayed = { lsn: seen.replayLsn, sinceMs: nowMs };
  }

  #noteReceiver(seen: ServerObservation): void {
    if (seen.receiver?.latestEndLsn) this.#lastPrimaryLsn = seen.receiver.latestEndLsn;
    const token = this.#record.pointedAt;
    if (!isStreaming(seen) || token === null) return;
    const { postmasterStartTime: startedAt, receiveLsn } = seen;
    this.#streamedFrom = { token, startedAt };
    // Wait for the marker, because a primary announces only the end of the timeline that it is sending.
    const endLsn = tokensEqual(seen.markerToken, token) ? seen.receiver?.latestEndLsn : null;
    if (!endLsn || receiveLsn === null) return;
    if (this.#catchUp?.startedAt !== startedAt) this.#catchUp = { startedAt, endLsn, isDone: false };
    this.#catchUp.isDone ||= compareLsn(receiveLsn, this.#catchUp.endLsn) >= 0;
  }

  /** The marker that this server's data must carry on `timeline`; undefined if the Raft log does not tell. */
  readonly expectedMarker = (
    timeline: number | null,
    lastRead: Token | null,
    inRecovery: boolean,
  ): Token | null | undefined => {
    const state = this.#options.state();
    const own = newerToken(newerToken(this.#record.pointedAt, this.#record.promotedUnder), this.ownMarker(lastRead));
    const mayHaveOpened = inRecovery || this.#options.lease.open;
    const marker = markerOf(state, own, timeline, mayHaveOpened);
    // The log has a generation's timeline before its marker is written, so on a primary only an open lease proves the marker.
    const isFirstOfGeneration = state.generation !== undefined && tokensEqual(marker ?? null, state.generation.token);
    if (isFirstOfGeneration && !mayHaveOpened) return undefined;
    const isUpstreamData =
      state.standby !== undefined ||
      precedesPromotion(state, timeline) ||
      (state.origin !== undefined && this.ownMarker(own) === null);
    return marker === undefined && isUpstreamData ? null : marker;
  };

  /** The marker that counts for a standby: none if another cluster wrote it, and the generation's in staged data. */
  ownMarker(marker: Token | null): Token | null {
    const state = this.#options.state();
    return stagedMarker(state, this.#options.selfId, this.#record, ownMarker(state, this.#record, marker));
  }

  /** Infers the marker from the timeline if the server rejects connections. Without a marker, the position is discarded. */
  #withMarker(seen: ServerObservation): ServerObservation {
    // A primary must write the marker that its staged data lacks.
    const isStandby = seen.reachable && seen.inRecovery === true;
    const own = isStandby
      ? this.ownMarker(seen.markerToken)
      : ownMarker(this.#options.state(), this.#record, seen.markerToken);
    if (own !== seen.markerToken) return { ...seen, markerToken: own };
    if (seen.reachable || seen.inRecovery !== true) return seen;
    const markerToken = this.expectedMarker(seen.timeline, null, true);
    return markerToken === undefined ? { ...seen, inRecovery: null, replayLsn: null } : { ...seen, markerToken };
  }
}

function isStreaming(seen: ServerObservation | null): boolean {
  return seen?.receiver?.status === "streaming";
}

/** True if the receiver waits at the end of a fully replayed timeline. A healthy server leaves this state at once. */
function receiverWaits({ receiver, receiveLsn, replayLsn, replayPaused }: ServerObservation): boolean {
  if (receiver?.status !== "waiting" || replayPaused || receiveLsn === null || replayLsn === null) return false;
  return compareLsn(replayLsn, receiveLsn) >= 0;
}

function followsQuietly(before: ServerObservation | null, now: ServerObservation): boolean {
  if (before === null || !isStreaming(before) || !isStreaming(now)) return false;
  if (before.receiveLsn === null || now.receiveLsn === null || now.replayLsn === null) return false;
  return (
    lsnDifference(now.receiveLsn, before.receiveLsn) < quietBytes &&
    lsnDifference(now.receiveLsn, now.replayLsn) < quietBytes
  );
}
