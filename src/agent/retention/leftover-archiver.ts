/** Archives the WAL that `prepare` has kept from this node's time as the primary, while the server is back in service. */

import { describeError } from "../../control/errors.js";
import { mustReleaseWal, type WalSpace } from "../../control/retention/wal-space.js";
import { forOver, stallLimitMs } from "../../control/server/stalls/timer.js";
import { currentHolder } from "../../control/state/queries.js";
import { nextPauseMs } from "../../control/values/backoff.js";
import { type Finding, warning } from "../../control/values/findings.js";
import { tokensEqual } from "../../control/values/token.js";
import type { ServerObservation } from "../../postgres/observation.js";
import { describeFiles } from "../../postgres/wal/archive-status.js";
import type { ArchiveLeftovers, LeftoverRequest, LeftoverResult } from "../../postgres/wal/leftover-wal.js";
import type { NodeContext } from "../context.js";
import type { GossipTable } from "../peers/gossip.js";
import { Problems } from "../runtime/logger.js";
import { warnAndRecord } from "../server/history-notes.js";

export interface LeftoverArchiverOptions
  extends Pick<NodeContext, "selfId" | "selfName" | "state" | "clock" | "log" | "submit"> {
  readonly archiveLeftovers?: ArchiveLeftovers | undefined;
  readonly gossipTable: Pick<GossipTable, "oldestLsn">;
  readonly slots: { readonly oldestLsn: LeftoverRequest["primaryFromLsn"] };
  readonly health: { readonly walSpace: WalSpace | null };
  readonly serverStatus: {
    readonly observation: Pick<ServerObservation, "inRecovery" | "markerToken" | "timeline"> | null;
    readonly leaving: boolean;
  };
}

/** A new primary takes this long to report its oldest WAL again. */
const settleMs = 5000;
/** Without a primary, every file is archived after this time. */
const primaryTimeoutMs = 30_000;
const backoff = { firstMs: 5000, longestMs: 300_000 };
/** A command that rejects existing files never accepts one that the primary has archived. */
const duplicatesHint = "If the archive already has the files, delete them here; see docs/reference/archive.md.";

export class LeftoverArchiver {
  readonly #options: LeftoverArchiverOptions;
  readonly #problems: Problems;
  readonly #startedAtMs: number;
  #followsSinceMs: number | null = null;
  #running: { readonly needsRoom: boolean; readonly abort: AbortController } | null = null;
  #retry: { atMs: number; pauseMs: number | null; failedOn: string } = { atMs: 0, pauseMs: null, failedOn: "" };
  #isDone = false;
  /** Since the first attempt or the last progress. */
  #wait: { readonly sinceMs: number; hasFailed: boolean } | null = null;

  constructor(options: LeftoverArchiverOptions) {
    this.#options = options;
    this.#problems = new Problems(options.log, options.clock.now);
    this.#startedAtMs = options.clock.now();
  }

  /** Leaves out the command's output, which may contain a password. */
  get findings(): Finding[] {
    if (this.#isDone || this.#wait === null || this.#options.clock.now() - this.#wait.sinceMs < stallLimitMs) return [];
    const [cause, fix] = this.#wait.hasFailed
      ? ["archiving fails", `Correct the error in this node's server log. ${duplicatesHint}`]
      : ["archive_command does not finish", "Check the archive. If the command hangs, end its process."];
    const problem = `it has archived none of the WAL left from its time as the primary ${forOver(stallLimitMs)}, because ${cause}`;
    const outlook = `The node may have the only copy, and tries again within ${backoff.longestMs / 60_000} minutes.`;
    return [warning("archiver", "unarchived WAL", problem, `${fix} ${outlook}`)];
  }

  /** Call this every few seconds. */
  tick(): void {
    const archive = this.#options.archiveLeftovers;
    if (archive === undefined || this.#isDone) return;
    const { clock, health, serverStatus, state } = this.#options;
    const nowMs = clock.now();
    const needsRoom = health.walSpace !== null && mustReleaseWal(health.walSpace);
    const follows =
      state().phase.kind === "steady" && tokensEqual(serverStatus.observation?.markerToken ?? null, state().current);
    this.#followsSinceMs = follows ? (this.#followsSinceMs ?? nowMs) : null;
    if (this.#running !== null) {
      if (needsRoom && !this.#running.needsRoom) this.#running.abort.abort();
      return;
    }
    const isSettled = nowMs - (this.#followsSinceMs ?? nowMs) >= settleMs;
    const isDue = nowMs >= this.#retry.atMs && (isSettled || nowMs - this.#startedAtMs >= primaryTimeoutMs);
    if ((isDue || needsRoom) && !serverStatus.leaving) void this.#run(archive, isSettled, needsRoom);
  }

  async #run(archive: ArchiveLeftovers, isSettled: boolean, needsRoom: boolean): Promise<void> {
    const { clock, log, gossipTable, serverStatus, selfId, slots, state } = this.#options;
    const holder = currentHolder(state()) ?? undefined;
    const oldestLsn = holder === selfId ? slots.oldestLsn : gossipTable.oldestLsn(holder);
    const timeline = serverStatus.observation?.timeline ?? null;
    const isInherited = isSettled && timeline !== null && state().archive !== undefined && !state().standby;
    const request: LeftoverRequest = {
      primaryFromLsn: isInherited ? oldestLsn : null,
      timeline: timeline ?? 0,
      isPrimary: serverStatus.observation?.inRecovery === false,
      needsRoom,
      failedOn: this.#retry.failedOn,
    };
    const abort = new AbortController();
    this.#running = { needsRoom, abort };
    this.#wait ??= { sinceMs: clock.now(), hasFailed: false };
    const onProgress = () => {
      this.#wait = { sinceMs: clock.now(), hasFailed: false };
    };
    const { archived, lost, failure } = await archive(request, abort.signal, onProgress).catch(
      (error: unknown): LeftoverResult => ({
        archived: [],
        lost: [],
        failure: { name: "", text: describeError(error) },
      }),
    );
    this.#running = null;
    if (archived.length > 0) log.info(`archived ${describeFiles(archived)} from this node's time as the primary`);
    if (lost.length > 0) this.#reportLost(lost, needsRoom);
    this.#isDone = failure === null;
    if (failure === null || abort.signal.aborted) return;
    this.#wait.hasFailed = true;
    const subject = "could not archive WAL from this node's time as the primary";
    this.#problems.warn(`${subject}, and will try again: ${failure.text}`, subject);
    const pauseMs = nextPauseMs(backoff, this.#retry.pauseMs);
    this.#retry = { atMs: clock.now() + pauseMs, pauseMs, failedOn: failure.name };
  }

  #reportLost(names: readonly string[], needsRoom: boolean): void {
    const why = needsRoom ? "its WAL volume is nearly full" : "the server had already overwritten them";
    const what = `gave up ${describeFiles(names)} from its time as the primary, because ${why}`;
    void warnAndRecord(this.#options, what);
  }
}
