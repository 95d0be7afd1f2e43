/** Checks that receiving, replay, archiving and the slot copies advance. `judgeStandby` decides on a repair from `sample`. */

import { primaryPosition } from "../../control/diagnosis/view.js";
import { describeError } from "../../control/errors.js";
import type { Stalls } from "../../control/failover/decisions.js";
import { refetchLimit } from "../../control/failover/repair.js";
import { ArchivingWatch } from "../../control/server/stalls/archiving.js";
import { DamageWatch } from "../../control/server/stalls/damaged-wal.js";
import { ReceivingWatch } from "../../control/server/stalls/receiving.js";
import { ReplayWatch, replayFinding } from "../../control/server/stalls/replay.js";
import { SlotCopiesWatch } from "../../control/server/stalls/slot-copies.js";
import { offeredPosition, upstreamId } from "../../control/server/stalls/standby-sample.js";
import { describeDamagedWal } from "../../control/state/history-texts.js";
import { memberById } from "../../control/state/queries.js";
import { describeFinding, type Finding } from "../../control/values/findings.js";
import type { Lsn } from "../../control/values/lsn.js";
import { tokensEqual } from "../../control/values/token.js";
import type { ServerObservation } from "../../postgres/observation.js";
import type { StallProbes } from "../../postgres/observe/stall-probes-types.js";
import type { SlotAccess } from "../../postgres/retention/slot-access-types.js";
import type { NodeContext } from "../context.js";
import { singleFlight } from "../runtime/single-flight.js";
import { recordArchiveGap, warnAndRecord } from "./history-notes.js";
import { InterruptionMonitor } from "./interruption-monitor.js";
import { RefusalMonitor, type RefusalMonitorOptions } from "./refusal-monitor.js";

export interface StallMonitorOptions
  extends Pick<NodeContext, "selfId" | "selfName" | "state" | "gossip" | "clock" | "log" | "submit"> {
  readonly store: RefusalMonitorOptions["store"];
  readonly rejoinGivenUp: string;
  /** Asks the reconciler for a pass. */
  readonly onStall: () => void;
  readonly loop: { readonly activeMs: number };
  readonly server: { readonly stallProbes?: StallProbes; readonly slotAccess?: Pick<SlotAccess, "list"> };
  readonly isServerUp: () => boolean;
  readonly serverStatus: {
    readonly observation: Pick<ServerObservation, "inRecovery" | "markerToken" | "lowerThanPrimary"> | null;
  };
  readonly upstream: { readonly name: string | undefined };
  readonly retention: { readonly findings: readonly Finding[] };
}

type Activity = "receiving" | "replay" | "archiving" | "slot synchronization";

export class StallMonitor {
  readonly interruptions: InterruptionMonitor;
  readonly refusals: RefusalMonitor;
  /** `Gossip.isReceiverStuck`. */
  isReceiverStuck = false;
  readonly #options: StallMonitorOptions;
  readonly #receiving = new ReceivingWatch();
  readonly #replay = new ReplayWatch();
  readonly #damage = new DamageWatch();
  readonly #archiving = new ArchivingWatch();
  readonly #slots = new SlotCopiesWatch();
  #silentReceiver: Stalls["silentReceiver"] = null;
  /** `damagedUpTo` is null if the WAL merely ends inside a record. */
  #parked: { readonly lsn: Lsn; readonly damagedUpTo: Lsn | null } | null = null;
  #refetching: Promise<void> | undefined;
  readonly #findings = new Map<Activity, Finding>();
  /** They run independently, because the fault that stalls one activity may also block its probe. */
  readonly #checks: ReadonlyArray<() => void>;

  constructor(options: StallMonitorOptions) {
    const { stallProbes: probes } = options.server;
    const failed = (error: unknown) => options.log.debug(`could not check for a stall: ${describeError(error)}`);
    const checks = probes && [
      () => this.#checkStandby(probes),
      () => this.#checkArchiving(probes),
      () => this.#checkSlots(),
    ];
    this.#options = options;
    this.interruptions = new InterruptionMonitor(options);
    this.refusals = new RefusalMonitor({
      store: options.store,
      rejoinGivenUp: options.rejoinGivenUp,
      couldStream: async () => (await probes?.couldStream()) ?? false,
      recordNotice: (what) => warnAndRecord(options, what),
    });
    this.#checks = (checks ?? []).map((check) => singleFlight(() => check().catch(failed)));
  }

  /** A server that is down is reported as such. */
  get findings(): readonly Finding[] {
    return this.#options.isServerUp() ? [...this.#findings.values()] : [];
  }

  /** `NodeInput.stalls`. */
  get sample(): Stalls | undefined {
    if (!this.#options.isServerUp()) return undefined;
    return {
      interruptedPid: this.interruptions.stuckPid,
      silentReceiver: this.#silentReceiver,
      parkedAt: this.#parked?.lsn ?? null,
      damage: this.#damage.damage,
      ...this.refusals.sample,
    };
  }

  /** The remedy "reconnect". */
  endReceiver(pid: number): void {
    if (pid === this.interruptions.stuckPid) this.interruptions.stuckPid = null;
    else this.#receiving.noteEnded(pid, this.#options.loop.activeMs);
    this.#silentReceiver = null;
    this.#options.server.stallProbes?.endReceiver(pid);
  }

  /** The remedy "refetch". It runs in the background, because a pledge must not wait for it. */
  refetch(): void {
    const damagedUpTo = this.#parked?.damagedUpTo ?? null;
    this.#parked = null;
    this.#refetching = this.#refetch(damagedUpTo).catch((error: unknown) =>
      this.#options.log.debug(`could not have the WAL fetched again: ${describeError(error)}`),
    );
  }

  /** Call this every few seconds. */
  tick(): void {
    if (this.#options.isServerUp()) for (const check of this.#checks) check();
  }

  get #isStandby(): boolean {
    return this.#options.serverStatus.observation?.inRecovery === true;
  }

  /** True if this standby streams from the primary, which reports that the WAL for it is damaged. */
  get #isWithheld(): boolean {
    const { selfId, state, gossip, clock, upstream } = this.#options;
    const heard = gossip.get(upstreamId(state(), upstream.name));
    if (heard === undefined || clock.now() - heard.receivedAtMs > state().leaseMs) return false;
    return state().phase.kind === "steady" && heard.gossip.facts?.cannotSendTo?.includes(selfId) === true;
  }

  /** A failover or switchover needs the workers. */
  get #isSteady(): boolean {
    const { phase, handover } = this.#options.state();
    return phase.kind === "steady" && handover === null;
  }

  async #checkStandby(probes: StallProbes): Promise<void> {
    const { selfId, state, gossip, clock, loop, serverStatus, upstream, onStall } = this.#options;
    this.#silentReceiver = null;
    this.#parked = null;
    await this.#refetching;
    const sample = this.#isStandby ? await probes.standby() : null;
    if (sample === null) {
      this.isReceiverStuck = false;
      this.#report("receiving", null);
      this.#report("replay", null);
      return;
    }
    const offered = offeredPosition({ state: state(), gossip, now: clock.now() }, selfId, upstream.name);
    this.#report("receiving", this.#receiving.observe(sample, offered, loop.activeMs));
    this.#silentReceiver = this.#receiving.silentReceiver(sample);
    this.isReceiverStuck = this.#receiving.isStuck(sample);
    const isWithheld = this.#isWithheld;
    if (this.#damage.isStuck(sample, loop.activeMs, isWithheld)) {
      const { replayLsn: lsn } = sample;
      const damagedUpTo = await probes.damage.damagedUpTo();
      this.#parked = { lsn, damagedUpTo };
      if (damagedUpTo !== null || isWithheld) this.#damage.note(lsn, damagedUpTo !== null);
    }
    if (this.#silentReceiver !== null || this.#parked !== null) onStall();
    // In a standby cluster, a re-clone needs the operator's consent.
    await this.refusals.check(sample, offered !== null && state().standby === undefined, loop.activeMs);
    const stall = this.#replay.observe(sample, offered, loop.activeMs);
    if (stall === null || this.#damage.finding !== null) return this.#report("replay", this.#damage.finding);
    const conflict = await probes.recoveryConflict().catch(() => "unknown" as const);
    // The conflict may have ended in between, and replay would then look hung.
    if (conflict === "none" && (await probes.standby())?.replayLsn !== sample.replayLsn) return;
    this.#report("replay", replayFinding(stall, conflict, serverStatus.observation?.lowerThanPrimary ?? []));
  }

  async #refetch(damagedUpTo: Lsn | null): Promise<void> {
    // If only the primary's copy is damaged, the receiver is trying anyway, and must not forget what it has confirmed.
    const isOnlyWithheld = damagedUpTo === null && this.#isWithheld;
    if (!isOnlyWithheld) await this.#options.server.stallProbes?.damage.refetch(damagedUpTo);
    if ((damagedUpTo === null && !isOnlyWithheld) || this.#damage.damage === null) return;
    const damage = { ...this.#damage.damage, refetches: this.#damage.damage.refetches + 1 };
    this.#damage.damage = damage;
    if (damage.refetches <= refetchLimit || damage.isInHistory) return;
    const outcome = await recordArchiveGap(this.#options, describeDamagedWal(damage.lsn), damage.lsn);
    // If the notice was refused, try again after the next attempt.
    this.#damage.damage = { ...damage, isInHistory: outcome.ok };
  }

  async #checkArchiving(probes: StallProbes): Promise<void> {
    if (!this.#isSteady) return;
    const sample = await probes.archiver(this.#isStandby);
    this.#report("archiving", this.#archiving.observe(sample, this.#options.loop.activeMs));
  }

  async #checkSlots(): Promise<void> {
    const { server, state, retention, loop } = this.#options;
    const isCarrying = this.#carriesSlots();
    const listing = isCarrying ? await server.slotAccess?.list().catch(() => null) : undefined;
    if (listing === null) {
      // The health probes report a primary whose worker does not answer.
      return this.#report("slot synchronization", this.#isStandby ? this.#slots.observeFailure(loop.activeMs) : null);
    }
    const explained = new Set(retention.findings.map(({ subject }) => subject));
    const recorded = (state().slots?.slots ?? []).filter(({ name }) => !explained.has(name));
    this.#report("slot synchronization", this.#slots.observe(listing ?? null, recorded, loop.activeMs));
  }

  /** True if there are recorded slots, and this node is on the history of a live primary and could succeed it. */
  #carriesSlots(): boolean {
    const { selfId, gossip, clock, serverStatus } = this.#options;
    const state = this.#options.state();
    if (!state.slots?.slots.length || !this.#isSteady || state.standby !== undefined) return false;
    if (memberById(state, selfId)?.tags.novote || primaryPosition(state, gossip, clock.now()) === null) return false;
    return tokensEqual(serverStatus.observation?.markerToken ?? null, state.current);
  }

  #report(activity: Activity, finding: Finding | null): void {
    const { log } = this.#options;
    if (finding?.problem === this.#findings.get(activity)?.problem) return;
    if (finding === null) {
      this.#findings.delete(activity);
      log.info(`${activity} is no longer stalled`);
      return;
    }
    this.#findings.set(activity, finding);
    log.warning(`this node ${describeFinding(finding)}. ${finding.fix}`);
  }
}
