/** Examines the data files of a node that has returned (`src/control/failover/data-check.ts`). */

import { describeError } from "../../control/errors.js";
import { type DataVerdict, needsPageSearch } from "../../control/failover/data-check.js";
import { stuckMs } from "../../control/failover/repair.js";
import { type Finding, warning } from "../../control/values/findings.js";
import type { Lsn } from "../../control/values/lsn.js";
import type { Token } from "../../control/values/token.js";
import type { LocalServer } from "../../postgres/types.js";
import type { NodeContext } from "../context.js";
import type { DataDirectory } from "../environment.js";
import { sleep, withTimeout } from "../runtime/clock.js";
import { Problems } from "../runtime/logger.js";
import { modeOf } from "../runtime/mode.js";
import type { ServerMonitor } from "./monitor.js";
import type { NodeRecord } from "./node-record.js";
import type { ServerStatus } from "./status.js";

export interface DataCheckOptions extends NodeContext {
  readonly server: Pick<LocalServer, "findFileAhead">;
  readonly dataDirectory: Pick<DataDirectory, "findLostCheckpoint"> | undefined;
  readonly record: NodeRecord;
  readonly serverStatus: ServerStatus;
  readonly serverMonitor: Pick<ServerMonitor, "sample">;
  readonly onVerdict: () => void;
}

/** Interval between attempts if the files cannot be read. */
const retryMs = 5000;
/** A shorter search is not worth a finding. */
const longSearchMs = 10_000;

export class DataCheck {
  readonly #options: DataCheckOptions;
  readonly #problems: Problems;
  readonly #promotedUnder: Token | null;
  readonly #abort = new AbortController();
  /** The results of the two examinations, which an agent makes at most once each. */
  #pages: DataVerdict | null = null;
  #checkpoint: DataVerdict | null = null;
  #running: Promise<void> | null = null;
  #retryAtMs = Number.NEGATIVE_INFINITY;
  #searchSinceMs: number | null = null;
  #failure: { readonly text: string; readonly atMs: number } | null = null;

  constructor(options: DataCheckOptions) {
    this.#options = options;
    this.#problems = new Problems(options.log, options.clock.now);
    this.#promotedUnder = options.record.promotedUnder;
  }

  get verdict(): DataVerdict {
    const { observation } = this.#options.serverStatus;
    if (this.#checkpoint?.kind === "no-checkpoint" && !observation?.reachable) return this.#checkpoint;
    if (observation?.shortWal === undefined) return this.#pages ?? { kind: this.#isInDoubt ? "pending" : "sound" };
    const { endLsn, minRecoveryLsn } = observation.shortWal;
    return { kind: "short", why: `this node's disk has lost the WAL from ${endLsn} to ${minRecoveryLsn}` };
  }

  /** Tells why this node stands aside. */
  get findings(): Finding[] {
    const { selfName, clock } = this.#options;
    const { verdict } = this;
    const found = (problem: string, fix: string) => [warning("recovery", selfName, problem, fix)];
    if ("why" in verdict)
      return found(verdict.why, "Check its storage. The node is repaired once another is the primary.");
    if (verdict.kind === "sound" || this.#searchSinceMs === null || this.#abort.signal.aborted) return [];
    const waits = "it neither follows a primary nor is promoted until it has checked its data files after a crash";
    if (this.#failure !== null && clock.now() - this.#failure.atMs <= 2 * retryMs) {
      const fix = `Make the files readable. If they are damaged and another node is the primary, run "pg_replica reinit ${selfName}".`;
      return found(`${waits}, and that check fails: ${this.#failure.text}`, fix);
    }
    const fix = `Wait. If the cluster has no primary and needs this node at once, run "pg_replica failover --candidate ${selfName} --allow-data-loss".`;
    return clock.now() - this.#searchSinceMs < longSearchMs ? [] : found(waits, fix);
  }

  get ranCrashRecovery(): boolean {
    return this.#options.config().server.lastStop === "crash";
  }

  /** Begins the examination that is due, if any. Call after each observation, and while the server is down. */
  poll(): void {
    const { serverStatus, serverMonitor, config } = this.#options;
    const { replayDone, replayLsn, rejectingForMs = 0 } = serverMonitor.sample;
    const { isRejoining, isBlocked } = modeOf(config());
    if (serverStatus.serverGone || serverStatus.leaving || this.#isPrimary) this.#abort.abort();
    if (serverStatus.leaving || isRejoining || isBlocked) return;
    if (replayDone && replayLsn !== null) void this.#searchPages(replayLsn);
    // Without its checkpoint, a primary exits at once, and a standby waits for that WAL.
    else if (serverStatus.serverGone || rejectingForMs >= stuckMs) this.#findCheckpoint();
  }

  /** Resolves when the pages have been read, or after `timeoutMs`. @param endLsn where replay has finished */
  async settle(endLsn: Lsn, timeoutMs: number): Promise<void> {
    const search = this.#searchPages(endLsn);
    if (search !== null) await withTimeout(this.#options.clock, timeoutMs, search);
  }

  /** An operator can have the node promoted during the search. Its new pages are then all past the former end of the WAL. */
  get #isPrimary(): boolean {
    return this.#options.serverStatus.observation?.inRecovery === false;
  }

  get #isInDoubt(): boolean {
    const { config, state, record, serverStatus } = this.#options;
    const marker = serverStatus.lastMarker ?? null;
    if (this.#isPrimary || record.rejoinUnder(marker) !== null) return false;
    return needsPageSearch({
      lastStop: config().server.lastStop,
      promotedUnder: this.#promotedUnder,
      pointedAt: record.pointedAt,
      marker,
      dataNodes: state().members.filter(({ kind }) => kind === "data").length,
    });
  }

  #searchPages(endLsn: Lsn): Promise<void> | null {
    const { server, record, log, clock } = this.#options;
    if (this.#pages !== null || !this.#isInDoubt) return null;
    return this.#examine(async () => {
      const trustsFileTimes = record.isPromotedInThisBoot;
      const files = trustsFileTimes ? "recently changed data files" : "all data files";
      log.info(`reading ${files}, to check that none is newer than the end of the WAL at ${endLsn}`);
      this.#searchSinceMs ??= clock.now();
      const onUnreadable = (error: Error) => {
        this.#noteFailure(error);
        return sleep(clock, retryMs, this.#abort.signal);
      };
      const path = await server.findFileAhead({ endLsn, trustsFileTimes, signal: this.#abort.signal, onUnreadable });
      if (this.#isPrimary) return;
      const why = `this node's disk has lost the WAL after ${endLsn} that it wrote as the primary`;
      this.#pages = path === null ? { kind: "sound" } : { kind: "ahead", why };
      if (path !== null) log.warning(`${why}: file "${path}" has a newer page`);
    });
  }

  #findCheckpoint(): void {
    const { dataDirectory, log } = this.#options;
    if (this.#checkpoint !== null || dataDirectory === undefined) return;
    void this.#examine(async () => {
      const lsn = await dataDirectory.findLostCheckpoint();
      const why = `this node's disk has lost the WAL of its last checkpoint at ${lsn}`;
      this.#checkpoint = lsn === null ? { kind: "sound" } : { kind: "no-checkpoint", why };
      if (lsn !== null) log.warning(`${why}, so its server cannot start`);
    });
  }

  #noteFailure(error: unknown): void {
    this.#failure = { text: describeError(error), atMs: this.#options.clock.now() };
    this.#problems.warn(`could not check the data files: ${this.#failure.text}`);
  }

  /** Runs one examination at a time, because each can occupy a thread for as long as a volume hangs. */
  #examine(work: () => Promise<void>): Promise<void> | null {
    const { clock, onVerdict } = this.#options;
    if (this.#running !== null || clock.now() < this.#retryAtMs) return this.#running;
    const failed = (error: unknown) => {
      this.#retryAtMs = clock.now() + retryMs;
      if (!this.#abort.signal.aborted) this.#noteFailure(error);
    };
    this.#running = work()
      .then(onVerdict, failed)
      .finally(() => {
        this.#running = null;
      });
    return this.#running;
  }
}
