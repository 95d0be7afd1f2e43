/**
 * Restarts the primary under its current token (docs/internals/protocol.md section 12). The agent that sees the server
 * stop leaves a note in the lifecycle record. That agent, or a new vote-only agent, then claims the permit. The agent
 * that starts with the server removes the note.
 */

import { describeError } from "../../control/errors.js";
import type { Gossip } from "../../control/peers/gossip.js";
import { startTogetherMs, wouldFailOver } from "../../control/server/restart-permit.js";
import type { CommandBody, Outcome } from "../../control/state/entries.js";
import { currentHolder, unclaimedPermit } from "../../control/state/queries.js";
import type { Lsn } from "../../control/types.js";
import { compareLsn } from "../../control/values/lsn.js";
import type { Token } from "../../control/values/token.js";
import { tokensEqual } from "../../control/values/token.js";
import { type Lifecycle, type RestartNote, without } from "../../lifecycle/record.js";
import type { UnloggedCatalog, UnloggedFile, UnloggedSurvey } from "../../postgres/server/unlogged.js";
import { Queue } from "../../storage/queue.js";
import type { RaftDriver } from "../consensus/raft-driver.js";
import type { NodeContext } from "../context.js";
import type { StateStore } from "../environment.js";
import { waitUntil, withTimeout } from "../runtime/clock.js";
import { modeOf } from "../runtime/mode.js";
import type { LeaseKeeper } from "./lease.js";
import type { NodeRecord } from "./node-record.js";
import type { ServerStatus } from "./status.js";
import {
  dataAmong,
  ifMeasuredInTime,
  listTables,
  scanTimeoutMs,
  surveyUnlogged,
  type UnloggedSources,
} from "./unlogged.js";

export interface RestartInPlaceOptions extends NodeContext, UnloggedSources {
  readonly store: Pick<StateStore, "updateLifecycle">;
  readonly driver: Pick<RaftDriver, "refusalOf" | "status" | "campaign">;
  readonly lease: Pick<LeaseKeeper, "token" | "live">;
  readonly record: Pick<NodeRecord, "saveLeaseBoot">;
  readonly serverStatus: Pick<ServerStatus, "observation" | "serverGone" | "leaving">;
}

/** A search for unlogged data that has begun with the shutdown. */
interface Scan {
  /** Null if the files could not be read. */
  readonly data: Promise<readonly UnloggedFile[] | null>;
  readonly untilMs: number;
  /** False if the agent has stopped the server. */
  readonly isStopOfService: boolean;
}

/** How long the leader waits for a restarting primary whose agents have gone silent, if it may have unlogged data. */
const longestSilenceMs = 30_000;
/** The least wait without such data, however short the lease is. No agent runs while the postmaster starts. */
const shortestSilenceMs = 7000;
/** How long the leader waits for a primary that restarts in place, unless a request says otherwise. */
export const defaultRestartWaitMs = 300_000;
/** A standby that starts beside a running primary hears from it within this time. */
const firstGossipMs = 1000;
const shortestClaimTimeoutMs = 30_000;
/** How long the leader waits for a primary that starts after a hold. */
const afterHoldWaitMs = 60_000;
const claimRetryMs = 100;
/** Time allowed for writing the note. It is limited because poolers stay paused meanwhile. */
const noteLimitMs = 10_000;
const finalRefusals: ReadonlySet<string> = new Set(["stale-token", "no-permit"]);

export class RestartInPlace {
  readonly #options: RestartInPlaceOptions;
  #note: RestartNote | null = null;
  readonly #writes = new Queue();
  #scan: Scan | null = null;
  /** What was found before the planned restart. A stop of the service leaves no time for that. */
  #survey: UnloggedSurvey | null = null;
  /** Null until the search has begun, and true while it runs. */
  #mayHaveUnloggedTables: boolean | null = null;
  readonly #startedAtMs: number;

  constructor(options: RestartInPlaceOptions) {
    this.#options = options;
    this.#startedAtMs = options.clock.now();
  }

  /** Reads the previous agent's note. Call this before the first gossip. */
  async load({ restart }: Lifecycle): Promise<void> {
    if (restart === undefined) return;
    const { hasServer } = modeOf(this.#options.config());
    if (hasServer) await this.#save(null);
    if ((restart.claimed === true) === hasServer) this.#note = restart;
  }

  /** Forgets a claimed note, because it applied only to the start of the server that has now exited. */
  serverDetached(): void {
    if (!this.isPlanned) this.#note = null;
  }

  /** True if the server is stopping and is meant to come back as the primary. */
  get isPlanned(): boolean {
    return this.#note !== null && this.#note.claimed !== true;
  }

  /** `Gossip.restartWaitMs`; zero once the restart has succeeded or failed. */
  waitMs(): number {
    const { clock, lease, serverStatus, config } = this.#options;
    if (this.#note?.claimed === true && !modeOf(config()).votesOnly) {
      if (lease.live || serverStatus.serverGone || serverStatus.observation?.inRecovery === true) this.#note = null;
    }
    if (this.#note === null) return 0;
    return Math.max(0, Math.min(this.#silenceMs(), Math.floor(this.#note.awaitedUntilMs - clock.wallMs())));
  }

  /** True if this node is replaced as soon as any other silent primary, because there is no unlogged data to wait for. */
  get isReplacedIfSilent(): boolean {
    return this.#note?.isUnloggedEmpty === true;
  }

  #silenceMs(): number {
    const { leaseMs, config } = this.#options;
    if (!this.isReplacedIfSilent) return longestSilenceMs;
    return Math.min(longestSilenceMs, Math.max(shortestSilenceMs, leaseMs() + config().failoverDelayMs));
  }

  /** Says whether a silent primary may have been stopped cleanly, for a leader that has not heard it since its own start. */
  gossip(): Pick<Gossip, "awaitsPrimary" | "primaryCannotResume"> {
    const { clock, state, selfId, gossip, leaseMs } = this.#options;
    const holder = currentHolder(state());
    if (holder === null || state().phase.kind !== "steady") return {};
    if (holder === selfId) return this.#cannotResume ? { primaryCannotResume: true } : {};
    const heard = gossip.get(holder);
    if (heard?.written === undefined) return this.#awaitsPrimary() ? { awaitsPrimary: true } : {};
    const wasServing = heard.gossip.state === "running" && heard.gossip.restartWaitMs === undefined;
    return wasServing && clock.now() - heard.receivedAtMs > leaseMs() ? { primaryCannotResume: true } : {};
  }

  /** Without a note, a server can only start as a standby if it is down, or was not last shut down as a primary. */
  get #cannotResume(): boolean {
    const { config, serverStatus, lease } = this.#options;
    if (this.#note !== null || lease.token !== null || modeOf(config()).isBlocked) return false;
    const isStandby = serverStatus.observation?.inRecovery === true;
    return isStandby || serverStatus.serverGone || (config().server.lastStop ?? "shutdown") !== "shutdown";
  }

  /**
   * True if this standby has just started, and the primary may have been stopped with unlogged rows. Their tables' definitions
   * have to do, because the primary may have written the first row after this node had stopped.
   */
  #awaitsPrimary(): boolean {
    const { clock, state, config, postmaster } = this.#options;
    const runningMs = clock.now() - this.#startedAtMs;
    if (runningMs < firstGossipMs || runningMs > startTogetherMs || !modeOf(config()).hasServer) return false;
    // If this server has crashed and the primary is gone too, a power failure has taken both, and the rows are lost already.
    // Only a permit shows that the primary had been shut down by then.
    if (config().server.wasShutDown === false && unclaimedPermit(state()) === null) return false;
    if (this.#mayHaveUnloggedTables === null) {
      this.#mayHaveUnloggedTables = true;
      const found = postmaster.unloggedFiles().then(
        (files) => files.length > 0,
        () => true,
      );
      void found.then((hasTables) => {
        this.#mayHaveUnloggedTables = hasTables;
      });
    }
    return this.#mayHaveUnloggedTables;
  }

  surveyUnlogged(): Promise<UnloggedSurvey> {
    return surveyUnlogged(this.#options);
  }

  /** Returns why this server cannot restart as the primary, or null. */
  whyNot(): string | null {
    const { lease, driver, selfName } = this.#options;
    const { phase, handover, current } = this.#options.state();
    const { token } = lease;
    if (token === null || !tokensEqual(token, current)) return "it does not hold the primary lease";
    // Refuse after an exit. The exit may have been announced, and then the token must not be used again.
    if (this.#options.serverStatus.serverGone) return "it has already stopped";
    if (phase.kind !== "steady" || handover !== null) return "a failover or switchover is in progress";
    return (
      driver.refusalOf({ type: "permitRestart", token, shutdownLsn: "0/0", atMs: 0, by: selfName })?.message ?? null
    );
  }

  /**
   * Call this before the server stops. The note tells `prepare`, which may run before this agent has seen the exit, to
   * wait for the outcome. Returns false if the restart cannot be made in place.
   * @param waitMs how long the leader should refrain from a failover
   * @param survey null if it is unknown whether there is unlogged data
   */
  async plan(waitMs: number, survey: UnloggedSurvey | null = null): Promise<boolean> {
    const { lease, clock, sendGossip, log } = this.#options;
    if (lease.token === null || this.whyNot() !== null) return false;
    this.#survey = survey;
    const awaitedUntilMs = waitMs > 0 ? clock.wallMs() + waitMs : 0;
    const note = { token: lease.token, awaitedUntilMs, ...(survey?.data.length === 0 && { isUnloggedEmpty: true }) };
    const isSaved = await withTimeout(clock, noteLimitMs, this.#save(note));
    if (isSaved === undefined) {
      log.warning(`could not record the restart in the state directory within ${noteLimitMs / 1000} s`);
      this.cancel();
      return false;
    }
    if (isSaved) sendGossip();
    else this.#note = null;
    return isSaved;
  }

  /**
   * Plans a restart in place when the service manager stops the primary, provided that no other node would take over, or that
   * unlogged tables have rows. Nobody can tell such a stop from the first half of a restart.
   */
  serverStopping(): void {
    const { state, selfId, serverStatus } = this.#options;
    if (this.#scan !== null) return;
    // Look again before a requested restart, because rows may have been written since the survey.
    if (this.isPlanned && this.isReplacedIfSilent) this.#beginScan({ isStopOfService: false });
    if (this.isPlanned || serverStatus.leaving || this.whyNot() !== null) return;
    const hasSuccessor = wouldFailOver(state(), selfId);
    // Plan first, because the server may exit and `prepare` may run before the tables have been measured.
    void this.plan(hasSuccessor ? defaultRestartWaitMs : 0);
    void this.#beginScan({ isStopOfService: true }).data.then((data) => {
      if (data?.length === 0 && hasSuccessor && this.#scan !== null) this.cancel();
    });
  }

  #beginScan({ isStopOfService }: Pick<Scan, "isStopOfService">): Scan {
    const data = this.#findData().catch(() => null);
    this.#scan = { data, untilMs: this.#options.clock.now() + scanTimeoutMs, isStopOfService };
    return this.#scan;
  }

  async #findData(): Promise<readonly UnloggedFile[]> {
    return dataAmong(await this.#options.postmaster.unloggedFiles(), this.#catalog);
  }

  get #catalog(): UnloggedCatalog {
    return this.#survey?.catalog ?? new Map();
  }

  /**
   * Returns the unlogged data of the stopped server, or null if it is unknown. The scan has had the whole shutdown, which is long
   * where the storage is slow. It gets little more, because the machine may be about to go down before the shutdown is recorded.
   */
  async #endScan(scan: Scan): Promise<readonly UnloggedFile[] | null> {
    const { clock } = this.#options;
    const data = await withTimeout(clock, Math.max(0, scan.untilMs - clock.now()), scan.data);
    // A later result must not cancel a restart for which the token has been kept.
    this.#scan = null;
    if (!data?.length || !data.every(({ looksUnused }) => looksUnused)) return data ?? null;
    // Read the sequences again, because only now do their files show whether they have advanced.
    const written = await ifMeasuredInTime(clock, this.#findData());
    return written?.filter(({ looksUnused }) => !looksUnused) ?? null;
  }

  cancel(): void {
    if (this.isPlanned) void this.#save(null);
  }

  /**
   * Call this after a clean shutdown, once the token is forgotten. If it returns true, the caller must neither release
   * the lease nor announce the exit: either could take effect after the server has resumed writing.
   */
  async keepToken(token: Token, shutdownLsn: Lsn): Promise<boolean> {
    const { state, selfId, record, submit, sendGossip, log } = this.#options;
    const scan = this.isPlanned ? this.#scan : null;
    const data = scan === null ? this.#survey?.data : await this.#endScan(scan);
    const mayHaveData = data?.length !== 0;
    const hasSuccessor = wouldFailOver(state(), selfId);
    if (scan?.isStopOfService && !mayHaveData && hasSuccessor) this.cancel();
    const note = this.#note;
    if (note === null || !this.isPlanned || !tokensEqual(state().current, token) || state().handover !== null)
      return false;
    // Stop tying the lease to this boot. A clone of this machine could claim the permit, so starting as a standby here
    // no longer proves that the lease has ended.
    await record.saveLeaseBoot(false);
    const forData = scan?.isStopOfService ? this.#shortWait() : { isUnloggedEmpty: false };
    // Keep the token even if this write fails, because a write that reports an error may still have reached the disk.
    await this.#save({ ...note, token, shutdownLsn, ...(scan !== null && mayHaveData && forData) });
    if (note.isUnloggedEmpty && mayHaveData) sendGossip();
    if (data !== undefined && mayHaveData && hasSuccessor) {
      const wait = `the cluster waits ${longestSilenceMs / 1000} s for this server to return, to keep its unlogged tables`;
      const names = data === null ? "" : ` (${listTables(data, this.#catalog)})`;
      log.warning(`${wait}${names}; to fail over now, run "pg_replica failover" on another node`);
    }
    const outcome = await submit({ type: "permitRestart", token, shutdownLsn });
    if (!outcome.ok) log.info(`the restart permit will be requested again at the next start: ${outcome.message}`);
    return true;
  }

  /**
   * Runs in a vote-only agent. Returns true if the server may start outside recovery once.
   * @param shutdownLsn the end of the shutdown checkpoint that is now in the data directory
   * @param claim a random ID that is never stored locally, so that no copy of the disk can repeat the claim
   */
  async claim(shutdownLsn: Lsn, claim: string): Promise<boolean> {
    const note = this.#note;
    const refusal =
      note?.shutdownLsn === shutdownLsn
        ? await this.#commitClaim(note.token, shutdownLsn, claim)
        : "the agent did not record this shutdown";
    if (note === null || refusal !== null) {
      this.#options.log.warning(`cannot restart as the primary, so starting as a standby: ${refusal}`);
      await this.#save(null);
      return false;
    }
    await this.#options.record.saveLeaseBoot(true);
    await this.#save({ ...note, claimed: true, ...(note.hasUnloggedRows && this.#shortWait()) });
    if (note.hasUnloggedRows) this.#options.sendGossip();
    return true;
  }

  /** The wait for a service that was stopped with unlogged rows. It is short, because the service may stay down. */
  #shortWait(): Pick<RestartNote, "hasUnloggedRows" | "awaitedUntilMs"> {
    return { hasUnloggedRows: true, awaitedUntilMs: this.#options.clock.wallMs() + longestSilenceMs };
  }

  /** Replaces the note after a swap. `permit` is that of the new generation, if this node is to open it. */
  async expect(permit: { readonly token: Token; readonly shutdownLsn: Lsn } | null): Promise<void> {
    if (!(await this.#save(permit && { ...permit, awaitedUntilMs: 0 })))
      throw new Error("could not record the restart");
  }

  /**
   * Like `claim`, in a blocked agent. The work of an aborted upgrade may have added WAL since the recorded shutdown.
   * @param shutdownLsn null unless this node is the primary and has stopped cleanly
   */
  async claimAfterHold(shutdownLsn: Lsn | null, claim: string): Promise<boolean> {
    const note = this.#note;
    if (note?.shutdownLsn === undefined || shutdownLsn === null || compareLsn(shutdownLsn, note.shutdownLsn) < 0) {
      await this.#save(null);
      return false;
    }
    this.#note = { ...note, shutdownLsn, awaitedUntilMs: this.#options.clock.wallMs() + afterHoldWaitMs };
    return this.claim(shutdownLsn, claim);
  }

  /** Returns the reason for a refusal, or null. */
  async #commitClaim(token: Token, shutdownLsn: Lsn, claim: string): Promise<string | null> {
    const { clock, leaseMs, driver, selfId } = this.#options;
    if (driver.status().config.voters.every((id) => id === selfId)) driver.campaign();
    const timeoutMs = this.#note?.hasUnloggedRows ? startTogetherMs : shortestClaimTimeoutMs;
    const untilMs = clock.now() + Math.max(timeoutMs, 3 * leaseMs());
    let outcome = await this.#submitUntil(untilMs, { type: "permitRestart", token, shutdownLsn });
    if (outcome.ok) outcome = await this.#submitUntil(untilMs, { type: "claimRestart", token, shutdownLsn, claim });
    if (outcome.ok) return null;
    return outcome.code === "stale-token" ? "a failover has begun since the shutdown" : outcome.message;
  }

  #submitUntil(untilMs: number, command: CommandBody): Promise<Outcome> {
    const { clock, submit } = this.#options;
    const isFinal = (outcome: Outcome) => outcome.ok || finalRefusals.has(outcome.code);
    return waitUntil(clock, () => submit(command), untilMs - clock.now(), claimRetryMs, isFinal);
  }

  /** Writes are queued, so that the last note wins. Returns false if the write failed. */
  #save(note: RestartNote | null): Promise<boolean> {
    const { store, log } = this.#options;
    this.#note = note;
    return this.#writes.run(async () => {
      try {
        await store.updateLifecycle((record) =>
          note === null ? without(record, "restart") : { ...record, restart: note },
        );
        return true;
      } catch (error) {
        log.warning(`could not record the restart in the state directory: ${describeError(error)}`);
        return false;
      }
    });
  }
}
