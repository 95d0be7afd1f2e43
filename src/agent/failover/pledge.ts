/**
 * A standby's part in candidate selection. It pledges to follow no older primary, stops its WAL receiver, and reports
 * its WAL position to the leader (docs/internals/protocol.md section 7).
 */

import { describeError } from "../../control/errors.js";
import type { NodeAction } from "../../control/failover/decisions.js";
import {
  type Branch,
  beforeUnopened,
  describeManualPromotion,
  timelineBeforeManualPromotion,
} from "../../control/failover/lineage/lineage.js";
import { confirmsCommits, isDelayedStandby } from "../../control/membership/delay.js";
import { onlyResemblesOrigin } from "../../control/standby-cluster/origin.js";
import type { Position, Report } from "../../control/state/promotion.js";
import { isElectable, lastFollowable, memberById } from "../../control/state/queries.js";
import { compareLsn } from "../../control/values/lsn.js";
import type { Token } from "../../control/values/token.js";
import { compareMarkers, tokensEqual } from "../../control/values/token.js";
import type { ServerObservation } from "../../postgres/observation.js";
import type { PledgeResult } from "../../postgres/replication/pledge.js";
import type { LocalServer } from "../../postgres/types.js";
import type { AppMessageOf } from "../../transport/types.js";
import type { NodeContext } from "../context.js";
import type { DataCheck } from "../server/data-check.js";
import { warnAndRecord } from "../server/history-notes.js";
import type { ServerMonitor } from "../server/monitor.js";
import type { NodeRecord } from "../server/node-record.js";
import type { VolumeMonitor } from "../server/volumes.js";

export interface PledgerOptions extends NodeContext {
  readonly server: Pick<LocalServer, "pledge" | "followViaConfigFile" | "leftTimelineAt">;
  readonly outbox: { sendToLeader(message: AppMessageOf<"report">): void };
  readonly volumes?: Pick<VolumeMonitor, "whyNotPromotable">;
  readonly dataCheck?: Pick<DataCheck, "verdict" | "settle">;
  readonly record: NodeRecord;
  readonly serverMonitor: ServerMonitor;
}

type Pledge = Extract<NodeAction, { type: "pledge" }>;
type WalEnd = PledgeResult & Pick<Position, "dataCheck">;

/**
 * How long a former primary checks its data files before it reports without the result. The election can then choose another
 * node, instead of waiting while a large database is read.
 */
const dataCheckWaitMs = 3000;

export class Pledger {
  /** `NodeInput.pledgeAtStart`. */
  readonly pledgeAtStart: Token | null;
  readonly #options: PledgerOptions;
  #pledgedFor: Token | null = null;
  #report: { readonly token: Token; readonly report: Report } | null = null;
  /** The last position that was sent to a leader. Unlike `#report`, it outlives the server. */
  #lastPosition: { readonly token: Token; readonly position: Position } | null = null;
  /** The token for which this standby pledged without replaying its delayed WAL, so that its position is not final. */
  #keptDelayFor: Token | null = null;
  #lostDelayFor: Token | null = null;

  constructor(options: PledgerOptions) {
    this.#options = options;
    this.pledgeAtStart = options.record.pledge;
  }

  async answer(action: Pledge): Promise<void> {
    const { token } = action;
    const before = this.#options.serverMonitor.last;
    if (!before?.reachable) {
      await this.#pledgeWithoutConnection(token);
      return;
    }
    const startMs = this.#options.clock.now();
    const result = await this.#recordedPledge(action).catch((error: unknown) => {
      // Report the failure, so that the leader does not wait indefinitely while the pledge is retried.
      this.reportUnable(`its pledge could not be proven: ${describeError(error)}`);
      throw error;
    });
    const pledgeMs = Math.round(this.#options.clock.now() - startMs);
    await this.#options.dataCheck?.settle(result.lsn, dataCheckWaitMs);
    this.#pledgedFor = token;
    this.#reportPosition(token, { ...this.#beforeDivergence(result), pledgeMs }, before.postmasterStartTime);
  }

  /**
   * Saves the pledge and detaches the server. The pledge is durable before the receiver is stopped, so that a restarted
   * agent follows no older primary (docs/internals/protocol.md section 7).
   */
  async #recordedPledge(action: Pledge): Promise<PledgeResult> {
    const { record, serverMonitor } = this.#options;
    const { token, waitLsn } = action;
    const { state, selfId } = this.#options;
    // Also check the server's own delay, because the member record may not show a new delay yet.
    const keepsDelay = action.keepsDelay || (this.#isDelayed() && !confirmsCommits(state(), selfId));
    const isKept = keepsDelay && (serverMonitor.last?.replayDelayMs ?? 0) > 0;
    if (!keepsDelay && this.#isDelayed() && !tokensEqual(this.#lostDelayFor, token)) {
      this.#lostDelayFor = token;
      void warnAndRecord(this.#options, "loses its delay, because the failover needs it to replay all of its WAL");
    }
    const recorded = record.savePledge(token, serverMonitor.last?.markerToken);
    // The error is rethrown in the finally block, even if the server fails first.
    recorded.catch(() => undefined);
    const waitMs = waitLsn === null ? 0 : 5000;
    try {
      const result = await this.#options.server.pledge({
        recorded,
        waitLsn,
        waitMs,
        deadlineMs: 5000,
        keepsDelay,
        expectedMarker: serverMonitor.expectedMarker,
      });
      this.#keptDelayFor = isKept ? token : null;
      return { ...result, markerToken: serverMonitor.ownMarker(result.markerToken) };
    } finally {
      await recorded;
    }
  }

  #reportPosition(token: Token, result: WalEnd & { readonly pledgeMs: number }, startedAt: string | null): void {
    const { record, serverMonitor } = this.#options;
    const state = this.#options.state();
    const from = state.phase.kind === "recruit" ? state.phase.from : null;
    const followable = from === null ? null : lastFollowable(state, from);
    const collations = serverMonitor.last?.collations ?? {};
    const position = {
      kind: "position" as const,
      token: result.markerToken,
      lsn: result.lsn,
      timeline: result.timeline,
      followedSinceStart: followable !== null && serverMonitor.hasStreamedFrom(followable, startedAt),
      lastPrimaryLsn: result.lastPrimaryLsn ?? serverMonitor.lastPrimaryLsn,
      wasHolder: from !== null && tokensEqual(record.promotedUnder, from) && tokensEqual(result.markerToken, from),
      ...(!serverMonitor.hasCaughtUp(startedAt) && { isUnverified: true as const }),
      ...(result.damagedUpTo && { damagedUpTo: result.damagedUpTo }),
      ...(result.dataCheck && { dataCheck: result.dataCheck }),
      ...this.#unopenedPart(result),
      ...(Object.keys(collations).length > 0 && { collations }),
      pledgeMs: result.pledgeMs,
    };
    const isRejoining = record.rejoinUnder(result.markerToken) !== null;
    const report: Report = isRejoining ? { kind: "rejoining" } : this.#unlessDiverged(position);
    this.#report = { token, report };
    this.repeatReport();
  }

  #unopenedPart(result: PledgeResult): Pick<Position, "unopenedFrom"> {
    const { state, selfId, record, server } = this.#options;
    const served = beforeUnopened(state(), { selfId, openedUnder: record.openedUnder }, this.#branch(result));
    const lsn = served && server.leftTimelineAt(result.timeline, served.timeline);
    return served === null || lsn === null ? {} : { unopenedFrom: { token: served.token, lsn } };
  }

  #withDataCheck(report: Report): Report {
    const kind = this.#options.dataCheck?.verdict.kind ?? "sound";
    if (report.kind !== "position" || report.dataCheck === "short" || kind === "sound") return report;
    return { ...report, dataCheck: kind === "pending" ? kind : "ahead" };
  }

  /** Resends the current report, because a new leader starts without any. */
  repeatReport(): void {
    if (this.#report === null) return;
    const { token } = this.#report;
    const report = this.#upToDate(this.#report.report);
    this.#report = { token, report };
    const shown = (report.kind === "position" ? this.#withheld(report) : null) ?? this.#withDataCheck(report);
    if (shown.kind === "position") this.#lastPosition = { token, position: shown };
    this.#options.outbox.sendToLeader({ kind: "report", token, report: shown });
    if (this.#hasNewerMarker(report)) this.positionChanged();
  }

  /**
   * Updates a report with the current replay position. After its pledge, a standby can still replay WAL fetched from a
   * crashed primary, and with the old position the leader could choose a node that has less.
   */
  #upToDate(report: Report): Report {
    const seen = this.#options.serverMonitor.last;
    if (report.kind !== "position" || !seen?.replayLsn) return report;
    const isSameHistory = seen.timeline === report.timeline && tokensEqual(seen.markerToken, report.token);
    return isSameHistory && compareLsn(seen.replayLsn, report.lsn) > 0 ? { ...report, lsn: seen.replayLsn } : report;
  }

  /**
   * Whether the server now shows a newer marker than we reported for the same position. An unreadable marker is
   * inferred from the Raft log, and that guess can be too old if a promotion was interrupted before it opened.
   */
  #hasNewerMarker(report: Report): boolean {
    const seen = this.#options.serverMonitor.last;
    if (report.kind !== "position" || !seen?.markerToken) return false;
    return (
      seen.timeline === report.timeline &&
      seen.replayLsn === report.lsn &&
      compareMarkers(seen.markerToken, report.token) > 0
    );
  }

  #isRecruiting(token: Token): boolean {
    const { phase, current } = this.#options.state();
    return phase.kind === "recruit" && tokensEqual(current, token);
  }

  // Servers whose position cannot be reported as usual

  /** Pledges for a server that rejects connections. With no upstream it receives no more WAL, so its position is valid. */
  async #pledgeWithoutConnection(token: Token): Promise<void> {
    const { serverMonitor, server, record, clock } = this.#options;
    const seen = serverMonitor.last;
    const end = seen && this.#endOf(seen);
    // The position is not proven yet. Detach anyway, because more WAL from the old primary would have to be rewound.
    if (seen?.primaryConninfo) await server.followViaConfigFile(null);
    else if (end) {
      const startMs = clock.now();
      await record.savePledge(token);
      const pledgeMs = Math.round(clock.now() - startMs);
      this.#pledgedFor = token;
      this.#reportPosition(token, { ...end, lastPrimaryLsn: null, pledgeMs }, null);
      return;
    }
    if (record.rejoinUnder(null) !== null && seen?.replayDone) this.reportNoPosition({ kind: "rejoining" });
    else this.reportUnable(seen?.why ?? "the server has not been checked yet");
  }

  /** Where the replay of a server that rejects connections has finished, or null if it has not or its history is unknown. */
  #endOf(seen: ServerObservation): Omit<WalEnd, "lastPrimaryLsn"> | null {
    const { inRecovery, replayLsn: lsn, timeline, markerToken, shortWal } = seen;
    if (shortWal === undefined)
      return inRecovery && lsn !== null ? { lsn, timeline: timeline ?? 0, markerToken } : null;
    const { endLsn, minRecoveryLsn: damagedUpTo } = shortWal;
    const marker = this.#options.serverMonitor.expectedMarker(shortWal.timeline, null, true) ?? null;
    return { lsn: endLsn, timeline: shortWal.timeline, markerToken: marker, damagedUpTo, dataCheck: "short" };
  }

  /**
   * Returns what this node reports instead of its position, or null. A node that lacks a volume, delays replay or may lack the WAL
   * of a planned swap must not be promoted, even while its member record still lets the leader choose it.
   */
  #withheld(position: Position): Report | null {
    const { volumes, state, selfId, record } = this.#options;
    if (!isElectable(memberById(state(), selfId))) return null;
    if (onlyResemblesOrigin(state(), selfId, record, position)) {
      // It has no marker, and therefore no commit of this cluster. Only the next primary can compare its WAL.
      const why = "its WAL has not been compared with that of the cluster that handed over";
      return { kind: "unable", why, isFinal: true };
    }
    const why = this.#isDelayed() || this.#hasKeptDelay() ? "it is a delayed standby" : volumes?.whyNotPromotable();
    return why ? { kind: "unable", why } : null;
  }

  #isDelayed(): boolean {
    const { state, selfId } = this.#options;
    return isDelayedStandby(state(), selfId, this.#options.serverMonitor.last?.replayDelayMs ?? 0);
  }

  #hasKeptDelay(): boolean {
    return this.#keptDelayFor !== null && this.#isRecruiting(this.#keptDelayFor);
  }

  /**
   * For a manually promoted server, returns the position before the promotion; the fence has rejected all writes since.
   * Otherwise an operator who loses the primary and promotes the last standby by hand would leave no candidate.
   */
  #beforeDivergence(result: PledgeResult): PledgeResult {
    const timeline = timelineBeforeManualPromotion(this.#options.state(), this.#branch(result));
    const lsn = timeline === null ? null : this.#options.server.leftTimelineAt(result.timeline, timeline);
    return timeline === null || lsn === null ? result : { ...result, timeline, lsn };
  }

  /** Reports no position if the server diverged from the cluster's history at an unknown point. */
  #unlessDiverged(position: Position): Report {
    const why = this.#describeManualPromotion({ markerToken: position.token, timeline: position.timeline });
    return why === null ? position : { kind: "unable", why };
  }

  #describeManualPromotion(seen: Pick<ServerObservation, "markerToken" | "timeline">): string | null {
    return describeManualPromotion(this.#options.state(), this.#branch(seen));
  }

  #branch({ markerToken, timeline }: Pick<ServerObservation, "markerToken" | "timeline">): Omit<Branch, "replayLsn"> {
    const { pointedAt, promotedUnder } = this.#options.record;
    return { marker: markerToken, pointedAt, promotedUnder, timeline };
  }

  reportUnable(why: string): void {
    const hasNoCheckpoint = this.#options.dataCheck?.verdict.kind === "no-checkpoint";
    const final = { why: "its disk has lost the WAL of its last checkpoint", isFinal: true } as const;
    this.reportNoPosition({ kind: "unable", ...(hasNoCheckpoint ? final : { why }) });
  }

  reportNoPosition(report: Exclude<Report, { kind: "position" }>): void {
    const state = this.#options.state();
    if (state.phase.kind !== "recruit" || state.current === null) return;
    this.#options.outbox.sendToLeader({ kind: "report", token: state.current, report });
  }

  /** Makes the standby pledge and report again. Call when it has been handed WAL or has read a newer marker. */
  positionChanged(): void {
    this.#pledgedFor = null;
  }

  /** Drops the report. It is still accurate, but this node cannot be promoted until its server restarts. */
  serverDied(): void {
    this.#report = null;
  }

  /** The position that this agent has reported in the election of `token`, or null. */
  positionFor(token: Token): Position | null {
    return this.#lastPosition !== null && tokensEqual(this.#lastPosition.token, token)
      ? this.#lastPosition.position
      : null;
  }

  // What `decideNode` reads

  /** `NodeInput.pledgedFor`. A standby that has become electable after keeping its delay pledges again, to replay its WAL. */
  get pledgedFor(): Token | null {
    if (!this.#hasKeptDelay() || this.#isDelayed()) return this.#pledgedFor;
    return isElectable(memberById(this.#options.state(), this.#options.selfId)) ? null : this.#pledgedFor;
  }
}
