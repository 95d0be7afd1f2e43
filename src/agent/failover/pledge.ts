/**
 * A standby's part in a failover up to the choice: it pledges to follow nothing older, ends its receiver, and tells how far it
 * has come (docs/internals/protocol.md section 7).
 */

import type { NodeAction } from "../../control/decisions.js";
import { describeError } from "../../control/errors.js";
import { lastFollowable, tokensEqual } from "../../control/index.js";
import { type Branch, strayed, strayedFrom } from "../../control/lineage.js";
import type { Lsn, Report, Token } from "../../control/types.js";
import { replayedAll } from "../../postgres/server/observe.js";
import type { LocalServer, PledgeResult, ServerObservation } from "../../postgres/types.js";
import type { NodeContext, Outbox } from "../context.js";
import type { Cancellation } from "../runtime/cancellation.js";
import { sleep } from "../runtime/clock.js";
import type { ServerMonitor } from "../server/monitor.js";
import type { NodeRecord } from "./node-record.js";

export interface PledgerOptions extends NodeContext {
  readonly server: Pick<LocalServer, "pledge" | "followUnasked" | "leftTimelineAt">;
  readonly router: Pick<Outbox, "sendReport">;
}

interface PledgerParts {
  readonly record: NodeRecord;
  readonly watch: ServerMonitor;
  readonly reconciler: {
    readonly cancellation: Cancellation;
    unlessUrgent(work: Promise<unknown>, only: "promote"): Promise<unknown>;
  };
}

/**
 * For how many looks a standby is left to itself after its primary's end, and how many of them replay may stand still for:
 * a pause, a delay or a reader in its way is ended by the pledge. Not a time: on a busy machine all of it takes longer.
 */
const settleLooks = 40;
const stillLooks = 8;
const settlePollMs = 2;
/** A little more than a commit of the log takes where its nodes are near each other. */
const choiceMs = 25;

type Pledge = Extract<NodeAction, { type: "pledge" }>;

export class Pledger {
  readonly #options: PledgerOptions;
  readonly #components: PledgerParts;
  #pledgedFor: Token | null = null;
  #reportedFor: { readonly token: Token; readonly atMs: number } | null = null;
  #report: { readonly token: Token; readonly report: Report } | null = null;
  /** It has replayed all that came from a primary that has ended, and the leader was told. */
  #hasSettled = false;

  constructor(options: PledgerOptions, components: PledgerParts) {
    this.#options = options;
    this.#components = components;
  }

  /** `NodeInput.pledgedFor`. */
  get pledgedFor(): Token | null {
    return this.#pledgedFor;
  }

  /** `NodeInput.reportedFor`. */
  get reportedFor(): { readonly token: Token; readonly agoMs: number } | null {
    return (
      this.#reportedFor && { token: this.#reportedFor.token, agoMs: this.#options.clock.now() - this.#reportedFor.atMs }
    );
  }

  async answer(action: Pledge): Promise<void> {
    if (action.mayMove && (await this.#reportAsItStands(action))) return;
    // The choice came first.
    if (!action.mayMove || this.#isRecruiting(action.token)) await this.#pledge(action);
  }

  /** Sends the present report again (a new leader recruits from zero). */
  repeatReport(): void {
    if (this.#report !== null) this.#options.router.sendReport(this.#report.token, this.#report.report);
  }

  /** The report is true still, but nobody can be promoted here before the next start. */
  serverDied(): void {
    this.#report = null;
  }

  reportNoPosition(report: Exclude<Report, { kind: "position" }>): void {
    const state = this.#options.state();
    if (state.phase.kind !== "recruit" || state.current === null) return;
    this.#options.router.sendReport(state.current, report);
  }

  /**
   * Waits until this standby has replayed all that came from a primary that has ended: its receiver ends by itself, and
   * replay soon after. @returns how it stands then; null when it does not come to that soon
   */
  async settled(waitLsn: Lsn | null, signal: AbortSignal): Promise<ServerObservation | null> {
    const seen = await this.#settle(waitLsn, signal);
    this.#hasSettled = seen !== null;
    return seen;
  }

  async #settle(waitLsn: Lsn | null, signal: AbortSignal): Promise<ServerObservation | null> {
    const { record, watch } = this.#components;
    let last: Lsn | null = null;
    let still = 0;
    for (let look = 0; look < settleLooks && still < stillLooks && !watch.isGone; look += 1) {
      const seen = await watch.look();
      if (!seen.reachable || record.rejoinUnder(seen.markerToken) !== null || this.#strayed(seen) !== null) return null;
      const replayed = replayedAll(seen, waitLsn);
      if (replayed === "yes") {
        watch.insist(seen);
        return seen;
      }
      if (replayed === "never" || signal.aborted) return null;
      still = seen.replayLsn === last && seen.receiver?.status !== "streaming" ? still + 1 : 0;
      last = seen.replayLsn;
      await sleep(this.#options.clock, settlePollMs);
    }
    return null;
  }

  /** @returns false when there is no such position: then the receiver has to be ended for one */
  async #reportAsItStands({ token, waitLsn }: Pledge): Promise<boolean> {
    const { record, reconciler } = this.#components;
    // The leader knows already how this node stands and may choose it at once: its disk is kept free for the promotion.
    if (this.#hasSettled) await reconciler.unlessUrgent(sleep(this.#options.clock, choiceMs), "promote");
    this.#hasSettled = false;
    if (!this.#isRecruiting(token)) return true;
    const recorded = record.savePledge(token);
    // Its error comes out below.
    recorded.catch(() => undefined);
    const seen = await reconciler.cancellation.run(
      () => !this.#isRecruiting(token),
      (signal) => this.#settle(waitLsn, signal),
    );
    // Who is chosen meanwhile has something better to do.
    if (this.#isRecruiting(token)) await reconciler.unlessUrgent(recorded, "promote");
    if (seen === null || seen.replayLsn === null || !this.#isRecruiting(token)) return false;
    const { replayLsn: lsn, timeline, markerToken, postmasterStartTime } = seen;
    this.#reportedFor = { token, atMs: this.#options.clock.now() };
    this.#reportPosition(
      token,
      { lsn, timeline: timeline ?? 0, markerToken, lastPrimaryLsn: null },
      postmasterStartTime,
    );
    return true;
  }

  #isRecruiting(token: Token): boolean {
    const { phase, current } = this.#options.state();
    return phase.kind === "recruit" && tokensEqual(current, token);
  }

  async #pledge(action: Pledge): Promise<void> {
    const { token } = action;
    const before = this.#components.watch.last;
    if (!before?.reachable) {
      await this.#pledgeUnasked(token);
      return;
    }
    const result = await this.#recordedPledge(action).catch((error: unknown) => {
      // It is tried again, but the others need not wait for it for ever.
      this.#reportUnable(`its pledge could not be proven: ${describeError(error)}`);
      throw error;
    });
    this.#pledgedFor = token;
    this.#reportPosition(token, this.#beforeStraying(result), before.postmasterStartTime);
  }

  /** Durable before anything is ended: an agent that restarts here follows nothing older (docs/internals/protocol.md section 7). */
  async #recordedPledge({ token, waitLsn, keepsDelay }: Pledge): Promise<PledgeResult> {
    const { record, watch } = this.#components;
    const recorded = record.savePledge(token, watch.last?.markerToken);
    // Its error comes out below, also when the server's own comes first.
    recorded.catch(() => undefined);
    const waitMs = waitLsn === null ? 0 : 5000;
    try {
      return await this.#options.server.pledge({
        recorded,
        waitLsn,
        waitMs,
        deadlineMs: 5000,
        keepsDelay,
        expectedMarker: watch.expectedMarker,
      });
    } finally {
      await recorded;
    }
  }

  /** By a server that lets nobody in. Pointed nowhere it gets no more, and its position is as good as any. */
  async #pledgeUnasked(token: Token): Promise<void> {
    const seen = this.#components.watch.last;
    // Without a proof it is no position, but what comes from the old primary would have to be rewound.
    if (seen?.primaryConninfo) await this.#options.server.followUnasked(null);
    else if (seen?.inRecovery && seen.replayLsn !== null) {
      const { replayLsn: lsn, timeline, markerToken } = seen;
      await this.#components.record.savePledge(token);
      this.#pledgedFor = token;
      this.#reportPosition(token, { lsn, timeline: timeline ?? 0, markerToken, lastPrimaryLsn: null }, null);
      return;
    }
    this.#reportUnable(seen?.why ?? "the server has not been checked yet");
  }

  /**
   * Of a server that somebody has promoted by hand what it had before counts, since the fence lets nobody write afterwards. It may
   * be all that is left: who loses the primary and promotes the last standby so would else have no primary any more.
   */
  #beforeStraying(result: PledgeResult): PledgeResult {
    const timeline = strayedFrom(this.#options.state(), this.#branch(result));
    const lsn = timeline === null ? null : this.#options.server.leftTimelineAt(result.timeline, timeline);
    return timeline === null || lsn === null ? result : { ...result, timeline, lsn };
  }

  #reportPosition(token: Token, result: PledgeResult, startedAt: string | null): void {
    const { record, watch } = this.#components;
    const state = this.#options.state();
    const from = state.phase.kind === "recruit" ? state.phase.from : null;
    const followable = from === null ? null : lastFollowable(state, from);
    const position = {
      kind: "position" as const,
      token: result.markerToken,
      lsn: result.lsn,
      timeline: result.timeline,
      followedSinceStart: followable !== null && watch.hasStreamedFrom(followable, startedAt),
      lastPrimaryLsn: result.lastPrimaryLsn ?? watch.lastPrimaryLsn,
      wasHolder: from !== null && tokensEqual(record.promotedUnder, from) && tokensEqual(result.markerToken, from),
    };
    const isRejoining = record.rejoinUnder(result.markerToken) !== null;
    const report: Report = isRejoining ? { kind: "rejoining" } : this.#unlessStrayed(position);
    this.#report = { token, report };
    this.#options.router.sendReport(token, report);
  }

  /** Where it has left the history that the others know can not be told. */
  #unlessStrayed(position: Extract<Report, { kind: "position" }>): Report {
    const why = this.#strayed({ markerToken: position.token, timeline: position.timeline });
    return why === null ? position : { kind: "unable", why };
  }

  #strayed(seen: Pick<ServerObservation, "markerToken" | "timeline">): string | null {
    return strayed(this.#options.state(), this.#branch(seen));
  }

  #branch({ markerToken, timeline }: Pick<ServerObservation, "markerToken" | "timeline">): Omit<Branch, "replayLsn"> {
    const { pointedAt, promotedUnder } = this.#components.record;
    return { marker: markerToken, pointedAt, promotedUnder, timeline };
  }

  #reportUnable(why: string): void {
    this.reportNoPosition({ kind: "unable", why });
  }
}
