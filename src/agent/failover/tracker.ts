/**
 * Keeps a standby on the history of a server whose promotions the Raft log does not record (the action `track`). Whenever WAL
 * stops arriving, the node disconnects, compares its WAL with that server's, and then follows it, waits or rejoins. Other
 * servers are asked in the background, so that a slow link never blocks the reconciler.
 */

import { describeError } from "../../control/errors.js";
import type { NodeAction } from "../../control/failover/decisions.js";
import { restartAfterCrash } from "../../control/failover/node.js";
import { judgeTracked, stuckMs, trackedIdleMs } from "../../control/failover/repair.js";
import { addsIdentity, isAccepted, isNewFailover, whyReplaced } from "../../control/standby-cluster/consent.js";
import type { WalPoint } from "../../control/standby-cluster/history.js";
import {
  isAsCompared,
  type RemoteServer,
  slotPosition,
  surveyEveryMs,
  whyNoSource,
} from "../../control/standby-cluster/upstream.js";
import { isElectable, memberById } from "../../control/state/queries.js";
import type { StandbyCluster } from "../../control/state/standby.js";
import { type Finding, warning } from "../../control/values/findings.js";
import type { Lsn } from "../../control/values/lsn.js";
import type { Token } from "../../control/values/token.js";
import { tokensEqual, ZERO_TOKEN } from "../../control/values/token.js";
import { isUnable } from "../../control/values/unable.js";
import { LoginError } from "../../postgres/client/login-error.js";
import type { ServerObservation } from "../../postgres/observation.js";
import { memberName, memberSlotName } from "../../postgres/replication/slots.js";
import type { UpstreamAccess } from "../../postgres/standby-cluster/types.js";
import type { LocalServer } from "../../postgres/types.js";
import type { NodeContext } from "../context.js";
import type { Network } from "../environment.js";
import { Problems } from "../runtime/logger.js";
import type { ServerMonitor } from "../server/monitor.js";
import type { NodeRecord } from "../server/node-record.js";
import { forksAfter, isRefusal } from "../standby-cluster/compare.js";
import {
  findSource,
  notCompared,
  type Plan,
  planFromLeader,
  planFromPrimary,
  planFromUpstream,
  waiting,
} from "../standby-cluster/plan.js";
import type { Upstream } from "./follow.js";
import type { Rejoiner } from "./rejoin.js";

export interface TrackerOptions extends NodeContext {
  readonly restartServer: () => void;
  readonly server: Pick<LocalServer, "pledge" | "followViaConfigFile" | "upstreamAccess">;
  readonly network: Pick<Network, "isAuthenticated">;
  readonly record: NodeRecord;
  readonly serverMonitor: ServerMonitor;
  readonly upstream: Pick<Upstream, "follow">;
  readonly rejoiner: Rejoiner;
  /** Asks the reconciler for another pass. */
  readonly onPassDue: () => void;
}

type Track = Extract<NodeAction, { type: "track" }>;

/** The stages repeat in this order. Each belongs to one token. */
type Stage =
  | { readonly kind: "detached"; readonly end: WalPoint | null; plan: Plan | null; askAtMs: number }
  /** `source` is null if the server only reads the archive. */
  | {
      readonly kind: "attached";
      source: RemoteServer | null;
      isOutdated: boolean;
      /** True once the standby leader's receiver was seen with a connection to `source`. */
      wasConnected: boolean;
      askAtMs: number;
      activeAtMs: number;
    };
type Current<K extends Stage["kind"] = Stage["kind"]> = Extract<Stage, { kind: K }> & { readonly token: Token };

const toAccept =
  'To follow a changed upstream and discard the commits that it lacks, name it again with "pg_replica set-upstream".';
const afterDemotion = `Run "pg_replica promote-cluster" on the other cluster. To take the demotion back instead, run "pg_replica promote-cluster --allow-data-loss" here. ${toAccept}`;
const withoutSource = `Check the upstream. If it is lost or stopped, "pg_replica promote-cluster --allow-data-loss" keeps what this cluster has. ${toAccept}`;

const retryMs = 1000;

/** True if the receiver is connected, which includes the time in which it moves from one timeline to the next. */
function isConnected({ receiver }: ServerObservation): boolean {
  return ["streaming", "waiting", "restarting"].includes(receiver?.status ?? "");
}

export class Tracker {
  readonly #options: TrackerOptions;
  readonly #problems: Problems;
  readonly #startedAtMs: number;
  #stage: Current | null = null;
  #isAsking = false;
  #problem: string | null = null;
  #hasDiverged = false;
  /** `Situation.isStuckAtSwitchPoint`. */
  #isStuckAtSwitchPoint = false;
  /** The token that was current when this agent first found the data of a rejoin consistent. */
  #rejoinedUnder: Token | null = null;
  #lastLogged = "";
  #upstreamLsn: Lsn | undefined;
  #hasAnswered = false;

  constructor(options: TrackerOptions) {
    this.#options = options;
    this.#problems = new Problems(options.log, options.clock.now);
    this.#startedAtMs = options.clock.now();
  }

  /** For gossip and health checks. Null outside a standby cluster. */
  get status(): {
    readonly source: string | null;
    readonly upstreamLsn: Lsn | undefined;
    readonly upstreamLost?: true;
    readonly diverged: boolean;
  } | null {
    const { standby } = this.#options.state();
    if (standby === undefined) return null;
    const source = this.#stage?.kind === "attached" ? (this.#stage.source?.name ?? null) : null;
    const upstreamLsn = standby.leader === this.#options.selfId ? this.#upstreamLsn : undefined;
    const upstreamLost = upstreamLsn !== undefined && (source === null || !this.#hasAnswered);
    return { source, upstreamLsn, ...(upstreamLost && { upstreamLost }), diverged: this.#hasDiverged };
  }

  get findings(): readonly Finding[] {
    const { standby } = this.#options.state();
    const fix = standby?.handedOver && standby.timeline === undefined ? afterDemotion : withoutSource;
    if (this.#problem === null || !tokensEqual(this.#stage?.token ?? null, this.#options.state().current)) return [];
    return [warning("upstream", "upstream", this.#problem, fix)];
  }

  /** Call this when another action takes over the server. */
  reset(): void {
    this.#stage = null;
  }

  async step(action: Track): Promise<void> {
    const { record, serverMonitor, rejoiner } = this.#options;
    const access = this.#options.server.upstreamAccess;
    const seen = serverMonitor.last;
    if (access === undefined || seen === null || !(seen.reachable || seen.rejecting)) return;
    const stage = this.#stage;
    if (stage === null || !tokensEqual(stage.token, action.token)) return this.#detach(action, seen);
    if (stage.kind === "detached") return this.#advance(access, action, stage);
    if (serverMonitor.isStreaming || seen.waitsForArchive) stage.activeAtMs = this.#options.clock.now();
    const { standby } = this.#options.state();
    // A clone that needed WAL from its source to become consistent can finish its rejoin only now.
    const hasRejoined = standby !== undefined && seen.reachable && record.rejoinUnder(null) !== null;
    const stall = stage.source && judgeTracked(serverMonitor.sample, this.#options.clock.now() - stage.activeAtMs);
    this.#isStuckAtSwitchPoint = stall === "switch-point";
    // Compare again if the leader's connection string has changed, for example its address, role or sslmode.
    if (action.source !== null && stage.source?.dsn !== action.source.dsn) stage.isOutdated = true;
    if (stage.isOutdated || rejoiner.isRecloneAsked || hasRejoined || stall) return this.#detach(action, seen);
    if (action.source !== null || !standby?.upstream.dsn) return;
    // Compare the histories again after every lost connection. The receiver reconnects by itself, even if its source
    // has been rewound and promoted again meanwhile, and a survey can come too late to prevent that.
    if (isConnected(seen)) stage.wasConnected = true;
    else if (stage.wasConnected) return this.#detach(action, seen);
    // Survey the source often until streaming starts. That can take long, because the server first replays its own WAL
    // and the archive's.
    if (stage.source !== null && !serverMonitor.isStreaming)
      stage.askAtMs = Math.min(stage.askAtMs, this.#options.clock.now() + retryMs);
    this.#ask(stage, () => this.#survey(access, stage, standby));
  }

  /** Re-clones a server that is down. */
  async recloneStopped(action: Track): Promise<void> {
    const { rejoiner } = this.#options;
    const access = this.#options.server.upstreamAccess;
    const plan = access && (await this.#plan(access, action, null).catch(() => null));
    if (plan?.kind === "rejoin") await rejoiner.rejoin(plan.action);
    else if (rejoiner.isRecloneAsked) rejoiner.cancelReclone(plan?.kind === "wait" ? plan.why : undefined);
  }

  /** Stops all sources of WAL, so that the position that is compared cannot change. */
  async #detach({ token, keepsDelay }: Track, seen: ServerObservation): Promise<void> {
    const { server, serverMonitor, onPassDue } = this.#options;
    const isAttached = Boolean(seen.primaryConninfo) || seen.readsArchive;
    this.#stage = null;
    let end: WalPoint | null = null;
    if (seen.reachable) {
      // A delayed standby may have unreplayed WAL past a primary's switch point, so its position is final only after the delay.
      const awaitsDelay = keepsDelay && (seen.replayDelayMs ?? 0) > 0 && this.#options.state().standby === undefined;
      if (!isAttached && !seen.replayDone && (awaitsDelay || serverMonitor.standsStillForMs < stuckMs)) return;
      const { timeline, lsn } = await server.pledge({
        waitLsn: null,
        waitMs: 0,
        deadlineMs: 5000,
        keepsDelay,
        expectedMarker: serverMonitor.expectedMarker,
      });
      if (awaitsDelay && isAttached) return;
      end = { timeline, lsn };
      if (!(await this.#finishRejoin(token))) return;
    } else if (isAttached) return server.followViaConfigFile(null);
    else if (!seen.replayDone) return;
    else if (seen.timeline !== null && seen.replayLsn !== null) end = { timeline: seen.timeline, lsn: seen.replayLsn };
    this.#stage = { kind: "detached", token, end, plan: null, askAtMs: 0 };
    onPassDue();
  }

  /**
   * In a standby cluster, a rejoin is complete once the data is consistent. The leader first takes a new token, which renames
   * its slots, so that no node can reconnect to its new history without comparing it. Returns false until then.
   */
  async #finishRejoin(token: Token): Promise<boolean> {
    const { state, selfId: node, selfName, submit, record } = this.#options;
    const { standby } = state();
    if (standby === undefined || record.rejoinUnder(null) === null) return true;
    // Require a token newer than the one under which the rejoin ended. One that is only newer than the rejoin's start,
    // such as that of a `setUpstream`, is not enough.
    this.#rejoinedUnder ??= token;
    if (standby.leader === node && tokensEqual(this.#rejoinedUnder, token)) {
      await submit({
        type: "standbyLeader",
        from: token,
        node,
        text: `Node ${selfName} has rejoined and remains the standby leader.`,
      });
      return false;
    }
    await record.saveRejoin(ZERO_TOKEN);
    this.#rejoinedUnder = null;
    return true;
  }

  async #advance(access: UpstreamAccess, action: Track, stage: Current<"detached">): Promise<void> {
    const { plan } = stage;
    stage.plan = null;
    if (plan === null) {
      return this.#ask(stage, async () => {
        const { rejoiner } = this.#options;
        const { isRecloneAsked } = rejoiner;
        stage.plan = await this.#plan(access, action, stage.end).catch((error: unknown) =>
          notCompared(action.source, error),
        );
        if (isRecloneAsked && stage.plan.kind === "wait") rejoiner.cancelReclone(stage.plan.why);
        stage.askAtMs = this.#options.clock.now() + retryMs;
      });
    }
    if (plan.kind === "follow" && action.restartsFirst) {
      this.#logOnce(restartAfterCrash);
      return this.#options.restartServer();
    }
    if (plan.kind === "follow") return this.#attach(access, action, plan.source, stage.end);
    if (plan.kind === "lead") return this.#takeOver(action, plan.why);
    this.#hasDiverged =
      plan.kind === "rejoin" ? plan.action.method !== "restart" : (plan.hasDiverged ?? this.#hasDiverged);
    if (plan.kind === "rejoin") {
      this.#logOnce(plan.action.text);
      // Record the upstream's failover before rejoining, because its proof may be gone when the other nodes need it.
      const { standby } = this.#options.state();
      if (standby?.timeline !== undefined && plan.source.failover)
        await this.#recordFollowed(standby, action.token, plan.source, standby.timeline);
      return this.#options.rejoiner.rejoin(plan.action);
    }
    this.#report(action.source === null && !this.#options.state().standby?.upstream.dsn ? null : plan.why);
    if (action.source === null && stage.end !== null) await access.stayOn?.(stage.end);
    if (this.#restoreCommand(action) !== null) await this.#attach(access, action, null, stage.end);
  }

  async #takeOver({ token: from }: Track, why: string): Promise<void> {
    const { state, selfId: node, selfName, submit } = this.#options;
    this.#hasDiverged = false;
    this.#report(why);
    if (state().paused || !isElectable(memberById(state(), node))) return;
    await submit({ type: "standbyLeader", from, node, text: `Node ${selfName} is the standby leader because ${why}.` });
  }

  #plan(access: UpstreamAccess, { token, source, whyDamaged }: Track, end: WalPoint | null): Promise<Plan> {
    const state = this.#options.state();
    const { record, rejoiner } = this.#options;
    const own = {
      end,
      pointedAt: record.pointedAt,
      isRecloneAsked: rejoiner.isRecloneAsked,
      whyDamaged,
      isStuckAtSwitchPoint: this.#isStuckAtSwitchPoint,
    };
    const situation = { access, state, token, ...own };
    const upstream = state.standby?.upstream;
    if (source === null) return upstream ? planFromUpstream(situation, upstream) : Promise.resolve(waiting(""));
    return upstream ? planFromLeader(situation, source, upstream) : planFromPrimary(situation, source);
  }

  /** Only the standby leader reads the archive. Like the cluster configuration, a command needs authenticated peers. */
  #restoreCommand({ source }: Track): string | null {
    const { state, network } = this.#options;
    return source === null && network.isAuthenticated() ? (state().standby?.upstream.restoreCommand ?? null) : null;
  }

  async #attach(
    access: UpstreamAccess,
    action: Track,
    source: RemoteServer | null,
    end: WalPoint | null,
  ): Promise<void> {
    const { selfId, state, clock, record, upstream } = this.#options;
    const { token } = action;
    const { standby } = state();
    const isLeader = action.source === null;
    // Record the source before receiving any WAL from it. The entry ends the operator's consent to discard data, which
    // must not cover the new WAL. It also distinguishes a new offer from a used one.
    const isFirst = isLeader && source?.isWritable && standby && standby.timeline === undefined;
    if (isFirst && !(await this.#recordFollowed(standby, token, source))) return;
    if (source !== null) {
      this.#report(null);
      this.#hasDiverged = false;
    }
    this.#logOnce(source === null ? "following the upstream's archive" : `following ${source.name}`);
    this.#stage = null;
    if (standby === undefined) return source === null ? undefined : upstream.follow(token, source.dsn);
    // Recorded before any WAL arrives, so that the upstream's markers are never taken for this cluster's.
    await record.savePointedAt(token);
    if (isLeader && source !== null) {
      this.#upstreamLsn = source.history.lsn;
      this.#hasAnswered = true;
    }
    await access.attach({
      dsn: source?.dsn ?? null,
      // No list of synchronous standbys that pg_replica writes can match this name.
      applicationName: isLeader ? standby.upstream.slot : memberName(selfId),
      slotName: isLeader ? "" : memberSlotName(selfId, token),
      // Require a primary, because the receiver reconnects by itself and could reach a former one that has been
      // rewound.
      needsPrimary: source?.isWritable === true && isLeader,
      restoreCommand: this.#restoreCommand(action),
      forks: source === null || end === null ? [] : forksAfter(end.timeline, source.history),
    });
    const askAtMs = source === null ? clock.now() + surveyEveryMs : 0;
    this.#stage = {
      kind: "attached",
      token,
      source,
      isOutdated: false,
      wasConnected: false,
      askAtMs,
      activeAtMs: clock.now(),
    };
  }

  /** Checks that the leader's source is still the right one, and advances the slot on it. */
  async #survey(access: UpstreamAccess, stage: Current<"attached">, standby: StandbyCluster): Promise<void> {
    const { dsn, slot } = standby.upstream;
    const { state, gossip, clock, serverMonitor } = this.#options;
    let isGone = false;
    const present =
      stage.source &&
      (await access.inspect(stage.source.dsn).catch((error: unknown) => {
        // Treat an unreachable source as gone once replay stalls. A receiver stays connected to a lost host, and would
        // then reconnect to whatever is restored there.
        isGone = error instanceof LoginError && !isRefusal(error) && serverMonitor.standsStillForMs >= trackedIdleMs;
        return null;
      }));
    if (present !== null) isGone = present.startedAt !== stage.source?.startedAt;
    // Do not wait for a new primary. It may be out of reach, and the next one may be this source again.
    if (isGone || (!serverMonitor.isStreaming && stage.source !== null && !isAsCompared(stage.source, present))) {
      stage.isOutdated = true;
      return;
    }
    const isStillRight = present?.isWritable === true && whyNoSource(state(), present) === null;
    const { timeline, replayLsn: lsn } = serverMonitor.last ?? {};
    const end = timeline && lsn ? { timeline, lsn } : null;
    const best = isStillRight ? present : await findSource(access, state(), dsn, end);
    this.#hasAnswered = !isUnable(best);
    stage.askAtMs = clock.now() + (isStillRight || stage.source === null ? surveyEveryMs : retryMs);
    if (isUnable(best)) {
      stage.isOutdated =
        present !== null && (present.waitsForAnyStandby || whyReplaced(state().standby, present.cluster) !== null);
      return this.#report(best.why);
    }
    this.#upstreamLsn = best.history.lsn;
    stage.isOutdated = best.dsn !== stage.source?.dsn;
    if (!best.isWritable) return;
    // Record only a server that is being followed. Any other must neither be trusted nor use up the operator's consent.
    const isOnItsTimeline = [timeline, stage.source?.history.timeline].includes(best.history.timeline);
    if (!stage.isOutdated && serverMonitor.isStreaming && isOnItsTimeline)
      void this.#recordFollowed(standby, stage.token, best);
    const position = slotPosition(
      { state: state(), gossip, now: clock.now() },
      best.history,
      clock.now() - this.#startedAtMs,
    );
    await access.keepSlot(best.dsn, slot, position).then(
      () => stage.isOutdated || this.#report(null),
      (error: unknown) =>
        this.#report(`could not maintain replication slot "${slot}" on ${best.name}: ${describeError(error)}`),
    );
  }

  /** Records the source's timeline and identity in the Raft log. Returns false if that may have failed. */
  async #recordFollowed(
    known: StandbyCluster,
    token: Token,
    source: RemoteServer,
    timeline = source.history.timeline,
  ): Promise<boolean> {
    const { submit } = this.#options;
    const { cluster, failover } = source;
    const followed = cluster && {
      clusterId: cluster.clusterId,
      ...(cluster.generation && { generation: cluster.generation }),
    };
    const command = { type: "upstreamTimeline", since: known.since, timeline } as const;
    const news = {
      ...(followed && addsIdentity(known.followed, followed) && { followed }),
      ...(known.timeline === undefined && isAccepted(known, source) && { acceptedUnder: token }),
      ...(failover && isNewFailover(known, failover) && { failover }),
    };
    const isKnown = Object.keys(news).length === 0 && timeline <= (known.timeline ?? 0);
    return isKnown || (await submit({ ...command, ...news })).ok;
  }

  /** Runs one remote task at a time, and then another pass of the reconciler. `task` must not reject. */
  #ask(stage: Current, task: () => Promise<void>): void {
    if (this.#isAsking || this.#options.clock.now() < stage.askAtMs) return;
    this.#isAsking = true;
    void task().finally(() => {
      this.#isAsking = false;
      this.#options.onPassDue();
    });
  }

  #report(problem: string | null): void {
    this.#problem = problem;
    if (problem !== null) this.#problems.warn(problem);
  }

  #logOnce(text: string): void {
    if (text !== this.#lastLogged) this.#options.log.info(text);
    this.#lastLogged = text;
  }
}
