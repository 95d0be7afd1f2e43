/** Probes the local server and carries out the verdict of `decideHealth`: keep the lease, give it up, or switch over. */

import { describeError } from "../../control/errors.js";
import { giveWayAfterMs } from "../../control/failover/give-way.js";
import { handicapOf } from "../../control/failover/handicap.js";
import { lagLimits } from "../../control/failover/lag.js";
import { whyNoReplacement } from "../../control/failover/replacement.js";
import type { Gossip } from "../../control/peers/gossip.js";
import type { HeardGossip } from "../../control/peers/heard.js";
import { fillBytesPerSecond, reserveOf, type WalSample, type WalSpace } from "../../control/retention/wal-space.js";
import {
  type CheckpointAge,
  decideHealth,
  type FailedDisk,
  type Health,
  mustAskForCheckpoint,
  successorsOf,
} from "../../control/server/health.js";
import { CommitSpeed, ReplaySpeed } from "../../control/server/speed.js";
import type { Member } from "../../control/state/member.js";
import { currentHolder } from "../../control/state/queries.js";
import type { Finding } from "../../control/values/findings.js";
import type { Lsn } from "../../control/values/lsn.js";
import { ServerError } from "../../postgres/errors.js";
import type { LocalServer } from "../../postgres/types.js";
import type { NodeId } from "../../raft/types.js";
import type { NodeContext } from "../context.js";
import type { Postmaster, StateStore } from "../environment.js";
import { Problems } from "../runtime/logger.js";
import { singleFlight } from "../runtime/single-flight.js";
import { DamagedWalMonitor } from "./damaged-wal.js";
import type { LeaseKeeper } from "./lease.js";
import type { ServerStatus } from "./status.js";
import { StorageCheck } from "./storage-check.js";
import { TableVolumes } from "./table-volumes.js";
import type { VolumeMonitor } from "./volumes.js";

export interface HealthMonitorOptions extends NodeContext {
  readonly loop: { readonly activeMs: number };
  readonly server: Pick<LocalServer, "probeCommit" | "probeConnection" | "checkpoint" | "tableVolumes">;
  readonly postmaster: Pick<Postmaster, "isAsleep" | "walFreeBytes" | "readControlFile" | "probeWalWrite">;
  readonly store: Pick<StateStore, "probeWrite">;
  readonly lease: Pick<LeaseKeeper, "token" | "open" | "live" | "expire">;
  readonly driver: { status(): { readonly config: { readonly voters: readonly NodeId[] } } };
  readonly serverStatus: Pick<ServerStatus, "observation">;
  readonly volumes?: Pick<VolumeMonitor, "reasonToLeave">;
}

/** Minimum interval between two switchover requests. */
const leaveAgainMs = 60_000;
const walSamplesMs = 5000;
/** With this much free space beyond the reserve, only every Nth regular measurement is made. */
const plentyBytes = 8 * 1024 * 1024 * 1024;
const plentyMeasureEvery = 3;
/**
 * How often to check the postmaster, and how often to connect in any case, in probe intervals. Connections are rare
 * while the postmaster looks idle, because each one costs the server a process.
 */
const checkPostmasterEvery = 2;
const connectEvery = 8;
/**
 * How many leases to wait for a failover after giving up the lease. A failover begins within three, even if the Raft
 * leader has to be replaced first. A leader that gives way adds its own wait.
 */
const failoverLeases = 5;

/**
 * SQLSTATEs that mean the server cannot work: shutdown or crash (57P), disk full (53100), system or internal error (58, XX).
 * Any other error, such as a refusal by the fence, shows that the server responds.
 */
const failures = /^(57P|53100|58|XX)/;

/** A repeated request to the server. Tracks how long it has gone without success, and logs its failures. */
class Probe {
  readonly #name: string;
  readonly #clock: HealthMonitorOptions["loop"];
  readonly #problems: Problems;
  #sinceMs: number | null = null;
  #isPending = false;
  /** True if the last attempt ended with an error from the server, as opposed to a timeout. */
  isFailing = false;

  constructor(name: string, { loop, log }: HealthMonitorOptions) {
    this.#name = name;
    this.#clock = loop;
    this.#problems = new Problems(log, () => loop.activeMs);
  }

  /**
   * Does nothing while the previous request is pending. Never rejects.
   * @param ignoresRefusal true if a refusal must leave the verdict as it is
   */
  async run(request: () => Promise<void>, ignoresRefusal = () => false): Promise<void> {
    if (this.#isPending) return;
    this.#isPending = true;
    this.#sinceMs ??= this.#clock.activeMs;
    try {
      await request();
      this.reset();
    } catch (error) {
      const sqlState = error instanceof ServerError ? error.sqlState : null;
      if (sqlState === null || failures.test(sqlState)) {
        this.isFailing = sqlState !== null;
        this.#problems.warn(`${this.#name} failed: ${describeError(error)}`);
      } else if (!ignoresRefusal()) this.reset();
    } finally {
      this.#isPending = false;
    }
  }

  reset(): void {
    this.#sinceMs = null;
    this.isFailing = false;
    this.#problems.forget();
  }

  get waitingMs(): number | null {
    return this.#sinceMs === null ? null : this.#clock.activeMs - this.#sinceMs;
  }
}

export class HealthMonitor {
  readonly #options: HealthMonitorOptions;
  readonly #commit: Probe;
  readonly #connection: Probe;
  readonly #lateCheckpoint: Probe;
  readonly #storage: StorageCheck;
  readonly #tableVolumes: TableVolumes;
  readonly #damagedWal: DamagedWalMonitor;
  readonly #commitSpeed = new CommitSpeed();
  readonly #replaySpeed = new ReplaySpeed();
  /** When this primary last gave up its lease; null once a commit has succeeded since. */
  #gaveUpAtMs: number | null = null;
  #probes = 0;
  #loggedHealth = "";
  #expiring = false;
  #leftAtMs: number | null = null;
  #walSamples: WalSample[] = [];
  #walSegmentBytes: number | null = null;
  #skippedMeasures = 0;
  /** The last checkpoint, and since when the next one has been due. */
  #checkpoint: { readonly redoLsn: Lsn; readonly sinceMs: number } | null = null;
  #checkpointAdvancedAtMs = Number.NEGATIVE_INFINITY;
  #unreadableSinceMs: number | null = null;

  constructor(options: HealthMonitorOptions) {
    this.#options = options;
    this.#commit = new Probe("the commit probe", options);
    this.#connection = new Probe("the connection probe", options);
    this.#lateCheckpoint = new Probe("the requested checkpoint", options);
    this.#tableVolumes = new TableVolumes(options);
    this.#damagedWal = new DamagedWalMonitor(options);
    this.#storage = new StorageCheck({
      log: options.log,
      clock: options.loop,
      leaseMs: options.leaseMs,
      unresponsiveTimeoutMs: this.#unresponsiveTimeoutMs,
      probeStorage: async () => {
        await options.store.probeWrite();
        // The primary tests only its state directory, because a failover needs nothing from it but its Raft log.
        if (options.lease.token !== null) return;
        await options.postmaster.probeWalWrite();
        await this.#tableVolumes.test();
      },
    });
  }

  readonly #unresponsiveTimeoutMs = () => this.#options.config().unresponsiveTimeoutMs;

  /** Call five times per lease. */
  probe(): void {
    const { server, lease, gossip, state } = this.#options;
    this.#tableVolumes.tick(lease.token !== null);
    if (gossip.get(currentHolder(state()) ?? 0)?.gossip.unresponsive === true) this.#storage.run();
    if (lease.token === null) {
      this.#commit.reset();
      this.#connection.reset();
      this.#commitSpeed.reset();
      this.#gaveUpAtMs = null;
      this.#probes = 0;
      this.#loggedHealth = "";
      return;
    }
    // A fenced server is probed only to find out whether it has recovered. So is one that has taken its lease back, because it
    // cannot open again while its storage still hangs.
    const isServing = lease.live && (lease.open || this.#gaveUpAtMs !== null);
    if (isServing || this.#commit.waitingMs !== null) {
      void this.#commit.run(
        () => this.#probeCommit(),
        () => this.#awaitsFailover,
      );
    }
    if (this.#mustConnect()) void this.#connection.run(() => server.probeConnection());
  }

  async #probeCommit(): Promise<void> {
    const { server, config, loop } = this.#options;
    const startedAtMs = loop.activeMs;
    await server.probeCommit(config().markerKey, this.#unresponsiveTimeoutMs());
    this.#commitSpeed.note(loop.activeMs - startedAtMs, loop.activeMs);
    this.#gaveUpAtMs = null;
  }

  /**
   * True for a while after giving up the lease. The fence then refuses the commit probe before it reaches the storage, so the
   * refusal is no sign of recovery. If no failover comes, only taking the lease back can show whether the server works.
   */
  get #awaitsFailover(): boolean {
    const { loop, leaseMs } = this.#options;
    const limitMs = Math.max(this.#unresponsiveTimeoutMs(), failoverLeases * leaseMs() + giveWayAfterMs(leaseMs()));
    return this.#gaveUpAtMs !== null && loop.activeMs - this.#gaveUpAtMs <= limitMs;
  }

  #mustConnect(): boolean {
    const number = this.#probes++;
    if (number % connectEvery === 0) return true;
    if (number % checkPostmasterEvery !== 0) return false;
    return this.#connection.waitingMs !== null || !this.#options.postmaster.isAsleep();
  }

  /** Call every second. */
  regularMeasure(): void {
    this.#measureReplay();
    if (this.#walSegmentBytes !== null) this.#damagedWal.recordGap(this.#walSegmentBytes);
    const space = this.walSpace;
    const isPlenty =
      this.#unreadableSinceMs === null && space !== null && space.freeBytes - space.reserveBytes > plentyBytes;
    if (isPlenty && ++this.#skippedMeasures < plentyMeasureEvery) return;
    this.#skippedMeasures = 0;
    this.measure();
  }

  /** Measures free WAL space and, on a primary, checkpoint progress. */
  measure(): void {
    this.#measureWalVolume();
    if (this.#options.serverStatus.observation?.inRecovery === false) {
      this.#measureCheckpoint();
      return;
    }
    this.#checkpoint = null;
    this.#unreadableSinceMs = null;
  }

  /** Samples the speed of replay. Skips a delayed standby, whose backlog is intended. */
  #measureReplay(): void {
    const { serverStatus, loop } = this.#options;
    const seen = serverStatus.observation;
    if (!seen?.inRecovery || !seen.replayLsn || !seen.receiveLsn || seen.replayDelayMs) this.#replaySpeed.reset();
    else this.#replaySpeed.note(seen.replayLsn, seen.receiveLsn, loop.activeMs);
  }

  readonly #measureWalVolume = singleFlight(async () => {
    const { postmaster, loop, serverStatus, log } = this.#options;
    try {
      const freeBytes = await postmaster.walFreeBytes();
      const seen = serverStatus.observation;
      const sample = { atMs: loop.activeMs, freeBytes, writeLsn: seen?.writeLsn ?? seen?.receiveLsn ?? null };
      this.#walSamples = [...this.#walSamples.filter(({ atMs }) => sample.atMs - atMs <= walSamplesMs), sample];
      this.#walSegmentBytes ??= (await postmaster.readControlFile())?.walSegmentBytes ?? null;
    } catch (error) {
      log.debug(`could not measure the WAL volume: ${describeError(error)}`);
    }
  });

  readonly #measureCheckpoint = singleFlight(async () => {
    const { postmaster, loop, log } = this.#options;
    try {
      const control = await postmaster.readControlFile();
      this.#unreadableSinceMs = null;
      if (control !== null) this.#noteCheckpoint(control.redoLsn);
    } catch (error) {
      if (this.#unreadableSinceMs === null) log.warning(describeError(error));
      this.#unreadableSinceMs ??= loop.activeMs;
    }
  });

  #noteCheckpoint(redoLsn: Lsn): void {
    const age = this.#checkpointAge();
    // An idle server skips checkpoints and reports no timeout. That time does not count toward the age.
    if (age === null || redoLsn !== this.#checkpoint?.redoLsn) {
      this.#checkpoint = { redoLsn, sinceMs: this.#options.loop.activeMs };
    } else if (mustAskForCheckpoint(age)) this.#requestCheckpoint();
  }

  #checkpointAge(): CheckpointAge | null {
    const timeoutMs = this.#options.serverStatus.observation?.checkpointTimeoutMs ?? null;
    if (this.#checkpoint === null || timeoutMs === null) return null;
    const nowMs = this.#options.loop.activeMs;
    return {
      unchangedMs: nowMs - this.#checkpoint.sinceMs,
      advancedAgoMs: nowMs - this.#checkpointAdvancedAtMs,
      timeoutMs,
    };
  }

  #requestCheckpoint(): void {
    const { server, loop, log } = this.#options;
    void this.#lateCheckpoint.run(async () => {
      await server.checkpoint(() => {
        this.#checkpointAdvancedAtMs = loop.activeMs;
      });
      log.warning(
        "forced a checkpoint after none completed for twice checkpoint_timeout; the storage may be slow, or the system clock may have been set back",
      );
    });
  }

  get walSpace(): WalSpace | null {
    const last = this.#walSamples[this.#walSamples.length - 1];
    if (last === undefined) return null;
    return {
      freeBytes: last.freeBytes,
      reserveBytes: reserveOf(this.#options.config().walSpaceReserve, this.#walSegmentBytes ?? 0),
      fillBytesPerSecond: fillBytesPerSecond(this.#walSamples),
    };
  }

  health(): Health {
    const { loop, leaseMs, clock, state, selfId, gossip } = this.#options;
    return decideHealth({
      leaseMs: leaseMs(),
      unresponsiveTimeoutMs: this.#unresponsiveTimeoutMs(),
      paused: state().paused,
      commitWaitingMs: this.#commit.waitingMs,
      isCommitFailing: this.#commit.isFailing,
      connectionWaitingMs: this.#connection.waitingMs,
      volumeStall: this.#tableVolumes.stall,
      checkpoint: this.#checkpointAge(),
      unreadableMs: this.#unreadableSinceMs === null ? null : loop.activeMs - this.#unreadableSinceMs,
      wal: this.walSpace,
      lostVolume: this.#options.volumes?.reasonToLeave() ?? null,
      failedDisk: this.#failedDisk(),
      successors: () => successorsOf(state(), selfId, gossip, clock.now()),
      whyNoReplacement: () => this.#whyNoReplacement(gossip),
    });
  }

  #whyNoReplacement(gossip: HeardGossip): string | null {
    const { clock, state, selfId, driver, config } = this.#options;
    const { voters } = driver.status().config;
    return whyNoReplacement({ state: state(), selfId, voters, gossip, nowMs: clock.now(), ...lagLimits(config()) });
  }

  #failedDisk(): FailedDisk | null {
    const why = this.#damagedWal.whyDiskHasFailed();
    if (why === null) return null;
    const presumedSound = [...this.#options.gossip].map(
      ([id, heard]) => [id, { ...heard, gossip: { ...heard.gossip, storageVerified: true } }] as const,
    );
    return { why, mayBeReplaced: this.#whyNoReplacement(new Map(presumedSound)) === null };
  }

  /** Why the lease must not be renewed, or null. */
  unfit(): string | null {
    const health = this.health();
    return health.kind === "hung" ? health.why : null;
  }

  /** Why this primary counts as unresponsive, whether or not it keeps its lease; otherwise null. */
  unresponsive(): string | null {
    if (this.#options.lease.token === null) return null;
    const health = this.health();
    return health.kind === "hung" || health.kind === "slow" ? health.why : null;
  }

  /** The standby that an operator could name in place of this primary, preferably one that is not slow; null if there is none. */
  suggestedCandidate(): string | null {
    const { state, selfId, gossip, clock } = this.#options;
    const input = { state: state(), gossip, now: clock.now() };
    const streams = (member: Member) =>
      successorsOf(input.state, selfId, gossip, input.now).some(({ id }) => id === member.id);
    const fit = input.state.members.filter((member) => streams(member) && handicapOf(input, member) === "fit");
    return (fit.find(({ id }) => !gossip.get(id)?.gossip.facts?.isSlow) ?? fit[0])?.name ?? null;
  }

  /** Slow commits, slow replay, slow or hung volumes with tables, and damaged WAL. */
  get findings(): Finding[] {
    return [
      ...this.#commitSpeed.findings(this.#options.loop.activeMs, () => this.suggestedCandidate()),
      ...this.#replaySpeed.findings,
      ...this.#tableVolumes.findings,
      ...this.#damagedWal.findings,
    ];
  }

  /** The gossip fields that decide whether an unresponsive primary is replaced. */
  gossip(): Pick<Gossip, "unresponsive" | "storageVerified" | "paused"> {
    const { state, serverStatus } = this.#options;
    return {
      paused: state().paused,
      ...(this.unresponsive() === null ? {} : { unresponsive: true }),
      ...(serverStatus.observation?.reachable === true ? { storageVerified: this.#storage.isVerified } : {}),
    };
  }

  /** Call several times per lease. */
  act(): void {
    const { lease } = this.#options;
    if (lease.token === null) return;
    const health = this.health();
    // Do not log "keeps its lease" once the lease has ended. A fenced primary is judged "slow" when its standbys leave
    // it during the failover.
    if (health.kind !== "slow" || lease.live) this.#logChange(health);
    if (health.kind === "hung" && (lease.open || (lease.live && this.#gaveUpAtMs !== null))) this.#giveUp();
    if (health.kind === "leave" && lease.open) this.#leave(health);
  }

  #giveUp(): void {
    const { lease, loop, log } = this.#options;
    if (this.#expiring) return;
    this.#gaveUpAtMs = loop.activeMs;
    this.#expiring = true;
    lease
      .expire()
      // The lease is no longer renewed, so it expires even if the supervisor does not answer.
      .catch((error: unknown) => log.warning(`could not give up the lease: ${describeError(error)}`))
      .finally(() => {
        this.#expiring = false;
      });
  }

  /** True if this primary has just requested a switchover for its own health. */
  get wantsToLeave(): boolean {
    return this.#leftAtMs !== null && this.#options.loop.activeMs - this.#leftAtMs < leaveAgainMs;
  }

  #leave({ target, why }: Extract<Health, { kind: "leave" }>): void {
    const { loop, lease, state, submit, log } = this.#options;
    const { phase, handover } = state();
    if (lease.token === null || phase.kind !== "steady" || handover !== null) return;
    if (this.wantsToLeave) return;
    this.#leftAtMs = loop.activeMs;
    submit({ type: "handover", from: lease.token, target, why }).then(
      (outcome) => {
        if (!outcome.ok) log.warning(`the switchover was not accepted: ${outcome.message}`);
      },
      (error: unknown) => log.warning(`could not propose a switchover: ${describeError(error)}`),
    );
  }

  /** Logs once per cause. Numbers are ignored in the comparison because they change with every measurement. */
  #logChange(health: Health): void {
    const text = health.kind === "fit" ? "" : `this server ${verdicts[health.kind]}: ${health.why}`;
    const key = text.replace(/\d+/g, "");
    if (key === this.#loggedHealth) return;
    this.#loggedHealth = key;
    if (text === "") this.#options.log.info("the local server is healthy again");
    else this.#options.log.warning(text);
  }
}

const verdicts = {
  warning: "needs attention",
  slow: "is unresponsive but keeps its lease",
  hung: "gives up its lease",
  leave: "requests a switchover",
};
