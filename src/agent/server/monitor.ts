/** How the local server was seen last, and for how long it has been so. */

import { compareLsn, lsnDifference, tokensEqual } from "../../control/index.js";
import { markerOf } from "../../control/lineage.js";
import { newerToken } from "../../control/token.js";
import type { Lsn, Token } from "../../control/types.js";
import type { LocalServer, ServerObservation } from "../../postgres/types.js";
import type { NodeContext } from "../context.js";
import type { NodeRecord } from "../failover/node-record.js";
import { Problems } from "../runtime/logger.js";

export interface ServerMonitorOptions extends NodeContext {
  readonly server: Pick<LocalServer, "observe">;
}

/** A standby is looked at each time while more than this comes in between two looks: its position is asked for. */
const quietBytes = 1024 * 1024;

export class ServerMonitor {
  readonly #options: ServerMonitorOptions;
  readonly #record: NodeRecord;
  readonly #problems: Problems;
  #last: ServerObservation | null = null;
  observedAtMs: number;
  #isGone: boolean;
  /** Seen since the last time for a regular look. */
  #isSeen = false;
  #isDoubtful = false;
  /** Number of the newest look; the answer to an older one is dropped. */
  #looks = 0;
  #replayed: { readonly lsn: Lsn | null; readonly sinceMs: number };
  #rejectingSinceMs: number | null = null;
  #receiverWaitsSinceMs: number | null = null;
  #heldByArchiveSinceMs: number | null = null;
  #lowerThanPrimarySinceMs: number | null = null;
  #followsQuietly = false;
  #lastPrimaryLsn: Lsn | null = null;
  #streamedFrom: { readonly token: Token; readonly startedAt: string | null } | null = null;

  constructor(options: ServerMonitorOptions, record: NodeRecord) {
    this.#options = options;
    this.#record = record;
    this.#problems = new Problems(options.log, options.clock.now);
    this.#isGone = options.config().standsInFor === "rejoin";
    this.#replayed = { lsn: null, sinceMs: options.clock.now() };
    this.observedAtMs = options.clock.now();
  }

  get last(): ServerObservation | null {
    return this.#last;
  }

  /** The postmaster has ended: there is nothing to look at before the next agent's time. */
  get isGone(): boolean {
    return this.#isGone;
  }

  /** What was tried failed, or has changed it: the server is not as it was seen last. */
  get isDoubtful(): boolean {
    return this.#isDoubtful;
  }

  get isFresh(): boolean {
    return this.#isSeen && this.#last !== null && !this.#isDoubtful && !this.#isGone;
  }

  get rejectingForMs(): number {
    return this.#elapsedMs(this.#rejectingSinceMs);
  }

  get receiverWaitsForMs(): number {
    return this.#elapsedMs(this.#receiverWaitsSinceMs);
  }

  /** Replay waits for an archive that was taken from this standby, in a command that was under way then and does not end. */
  get heldByArchiveForMs(): number {
    return this.#elapsedMs(this.#heldByArchiveSinceMs);
  }

  /** `ServerObservation.lowerThanPrimary` names settings. */
  get lowerThanPrimaryForMs(): number {
    return this.#elapsedMs(this.#lowerThanPrimarySinceMs);
  }

  /** The position of replay. */
  get standsStillForMs(): number {
    return this.#options.clock.now() - this.#replayed.sinceMs;
  }

  get isStreaming(): boolean {
    return isStreaming(this.#last);
  }

  /** Streaming all the while, with next to nothing that came in since the look before, or that waits for its replay. */
  get followsQuietly(): boolean {
    return this.#followsQuietly;
  }

  /** How far the primary was when it was heard of last. */
  get lastPrimaryLsn(): Lsn | null {
    return this.#lastPrimaryLsn;
  }

  /** Whether a server that was started at `startedAt` has streamed from the primary of `token`. */
  hasStreamedFrom(token: Token, startedAt: string | null): boolean {
    const from = this.#streamedFrom;
    return from !== null && tokensEqual(from.token, token) && from.startedAt === startedAt;
  }

  /** The next regular look is due. */
  ageOut(): void {
    this.#isSeen = false;
  }

  doubt(): void {
    this.#isDoubtful = true;
  }

  forget(): void {
    this.#last = null;
  }

  serverDied(): void {
    this.#isGone = true;
    this.#last = null;
  }

  /** The answer to a look that is under way is not waited for, and changes nothing when it comes. */
  dropPending(): void {
    this.#looks += 1;
  }

  /** What is told next is this, whatever look ended meanwhile: an older position would let another node be preferred. */
  insist(seen: ServerObservation): void {
    if (this.#last?.inRecovery === true) this.#last = seen;
  }

  /**
   * @param isRoutine see `LocalServer.observe`
   * @returns what was seen, also when a later look has made it old meanwhile
   */
  async look(isRoutine = false): Promise<ServerObservation> {
    const look = this.#looks;
    const seen = this.#withMarker(await this.#options.server.observe(isRoutine, this.expectedMarker));
    if (this.#isGone || look !== this.#looks) return seen;
    this.#followsQuietly = followsQuietly(this.#last, seen);
    this.#last = seen;
    this.#isSeen = true;
    this.#isDoubtful = false;
    if (seen.refusing) this.#problems.tell(`the agent cannot log in to the local server: ${seen.why}`);
    this.#noteTimes(seen);
    if (seen.reachable) await this.#record.forgetRejoin(seen.markerToken);
    this.#noteReceiver(seen);
    this.observedAtMs = this.#options.clock.now();
    return seen;
  }

  #elapsedMs(sinceMs: number | null): number {
    return sinceMs === null ? 0 : this.#options.clock.now() - sinceMs;
  }

  #noteTimes(seen: ServerObservation): void {
    const nowMs = this.#options.clock.now();
    this.#rejectingSinceMs = seen.rejecting ? (this.#rejectingSinceMs ?? nowMs) : null;
    this.#receiverWaitsSinceMs = receiverWaits(seen) ? (this.#receiverWaitsSinceMs ?? nowMs) : null;
    const isHeld = seen.waitsForArchive && !seen.readsArchive;
    this.#heldByArchiveSinceMs = isHeld ? (this.#heldByArchiveSinceMs ?? nowMs) : null;
    const isLower = seen.lowerThanPrimary.length > 0;
    this.#lowerThanPrimarySinceMs = isLower ? (this.#lowerThanPrimarySinceMs ?? nowMs) : null;
    if (seen.replayLsn !== this.#replayed.lsn) this.#replayed = { lsn: seen.replayLsn, sinceMs: nowMs };
  }

  #noteReceiver(seen: ServerObservation): void {
    if (seen.receiver?.latestEndLsn) this.#lastPrimaryLsn = seen.receiver.latestEndLsn;
    const token = this.#record.pointedAt;
    if (isStreaming(seen) && token !== null) this.#streamedFrom = { token, startedAt: seen.postmasterStartTime };
  }

  /** The marker that this server's data must carry on `timeline`; undefined if the Raft log does not tell. */
  readonly expectedMarker = (timeline: number | null, lastRead: Token | null): Token | null | undefined => {
    const own = newerToken(newerToken(this.#record.pointedAt, this.#record.promotedUnder), lastRead);
    return markerOf(this.#options.state(), own, timeline);
  };

  /** What can not be read in a server that lets nobody in follows from where it stands, or that says nothing. */
  #withMarker(seen: ServerObservation): ServerObservation {
    if (seen.reachable || seen.inRecovery !== true) return seen;
    const markerToken = this.expectedMarker(seen.timeline, null);
    return markerToken === undefined ? { ...seen, inRecovery: null, replayLsn: null } : { ...seen, markerToken };
  }
}

function isStreaming(seen: ServerObservation | null): boolean {
  return seen?.receiver?.status === "streaming";
}

/** At the end of a timeline, with all of it replayed: a healthy server goes on at once. */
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
