/** Leaving: every way in which this agent has its own server stopped. From the first of them on nothing else is done. */
import type { NodeAction } from "../control/decisions.js";
import { formatToken } from "../control/index.js";
import type { ControlState, Lsn, Report, Token } from "../control/types.js";
import type { RejoinIntent } from "../postgres/types.js";
import type { NodeId } from "../raft/types.js";
import { monotonicMs } from "./clock.js";
import { describeError } from "./errors.js";
import type { LeaseKeeper } from "./lease-keeper.js";
import type { Logger } from "./logger.js";

export interface DepartureOptions {
  readonly selfId: NodeId;
  /** The server is down already, for a rejoin that an earlier agent has asked for. */
  readonly rejoining: boolean;
  readonly log: Logger;
  readonly lease: Pick<LeaseKeeper, "forget">;
  readonly state: () => ControlState;
  readonly saveRejoinIntent: (intent: RejoinIntent) => Promise<void>;
  /** Expires the lease word: no backend of this server writes from here on. */
  readonly expireWord: () => Promise<void>;
  readonly stopServer: (mode: "fast" | "immediate") => void;
  /** Sends gossip now. */
  readonly tell: () => void;
  /** Resolves with the end of the shutdown checkpoint once pg_control says that the server is shut down. */
  readonly waitForShutdownCheckpoint: (deadlineMs: number) => Promise<Lsn>;
  /** Processes of the server. @returns how many of them were there still */
  readonly endBackends: (pids: readonly number[]) => number;
}

/** How long a server may take to stop before it is stopped at once. */
const stopPatienceMs = 60_000;
const handoverPatienceMs = 10_000;
/** PostgreSQL ends when everybody has received all of its WAL, a subscriber that is stopped or far behind, too. */
const receiverPatienceMs = 2000;
const insistEveryMs = 500;

export class Departure {
  readonly #options: DepartureOptions;
  #underWay: boolean;
  #rejoining: boolean;
  #isRestart = false;
  #stopAskedAtMs = 0;

  constructor(options: DepartureOptions) {
    this.#options = options;
    this.#underWay = options.rejoining;
    this.#rejoining = options.rejoining;
  }

  /** From the moment that the server is told to stop, or fenced for a handover. */
  get isUnderWay(): boolean {
    return this.#underWay;
  }

  /** Until the server is there again, whoever runs for this node meanwhile. */
  get isRejoining(): boolean {
    return this.#rejoining;
  }

  /** What a leaving node answers to a recruit. */
  report(): Exclude<Report, { kind: "position" }> {
    return this.#rejoining ? { kind: "rejoining" } : { kind: "unable", why: "the server is being stopped" };
  }

  async demote(): Promise<void> {
    this.#underWay = true;
    this.#options.lease.forget();
    try {
      await this.#options.expireWord();
    } finally {
      // A supervisor that does not answer is no reason to stay: the word runs out by itself.
      this.#stop("immediate");
    }
  }

  /** An operator asked for it. What this node held is given back, as at every stop. */
  restart(): void {
    this.#isRestart = true;
    this.#underWay = true;
    this.#stop("fast");
  }

  /** @param unfinished token of an earlier rejoin that is not complete */
  async rejoin(action: Extract<NodeAction, { type: "rejoin" }>, unfinished: Token | null): Promise<void> {
    const { selfId, saveRejoinIntent } = this.#options;
    const state = this.#options.state();
    const { primary } = action;
    const others = state.members.filter(({ kind, id }) => kind === "data" && id !== selfId && id !== primary.id);
    await saveRejoinIntent({
      format: 1,
      token: formatToken(action.token),
      source: { node: primary.name, dsn: primary.dsn },
      candidates: others.map(({ name, dsn }) => ({ node: name, dsn })),
      method: action.method,
      why: action.text,
      ...(unfinished === null ? {} : { unfinished: formatToken(unfinished) }),
      timeline: action.timeline,
      ...(action.unpromotedOn === undefined ? {} : { unpromotedOn: action.unpromotedOn }),
      ...(action.sharedTimeline === undefined ? {} : { sharedTimeline: action.sharedTimeline }),
      systemIdentifier: state.systemIdentifier,
    });
    this.#underWay = true;
    this.#rejoining = true;
    this.#stop("fast");
  }

  /**
   * @param receivers processes that send WAL to others than the members
   * @returns the end of the shutdown checkpoint; null: not shut down in time (then the server's end, or the lease's, counts).
   */
  async handOver(receivers: readonly number[]): Promise<Lsn | null> {
    const { log, lease, expireWord, tell, waitForShutdownCheckpoint } = this.#options;
    this.#underWay = true;
    // Forgotten first: a confirmation that is still on its way moves nothing any more.
    lease.forget();
    try {
      await expireWord();
    } finally {
      this.#stop("fast");
      // The next primary lets clients wait from here on (`Arrivals`).
      tell();
      this.#endLate(receivers);
    }
    try {
      return await waitForShutdownCheckpoint(handoverPatienceMs);
    } catch (error) {
      // The word is expired and the token forgotten: nothing is acknowledged here any more, whatever the server does.
      log.warning(
        `the server did not shut down in time for the switchover: ${describeError(error)}; stopping it at once`,
      );
      this.#stop("immediate");
      return null;
    }
  }

  /** Before the shutdown checkpoint they cost an outage, and after it this node is missing until the last of them has gone. */
  #endLate(receivers: readonly number[]): void {
    const { endBackends, log } = this.#options;
    const sinceMs = monotonicMs();
    const timer = setInterval(() => {
      if (monotonicMs() - sinceMs < receiverPatienceMs) return;
      // One that is blocked in sending heeds the second signal only.
      const left = endBackends(receivers);
      if (left > 0) log.warning(`ending ${left} replication connections that have not received all WAL in time`);
      else clearInterval(timer);
    }, insistEveryMs);
    timer.unref();
  }

  /** A hanging archiver or a lost signal must not keep this node out of the cluster for ever. */
  insist(): void {
    if (monotonicMs() - this.#stopAskedAtMs < stopPatienceMs) return;
    if (this.#isRestart) {
      // Aborting a long shutdown checkpoint would cost a crash recovery and the contents of unlogged tables.
      this.#options.log.warning("still waiting for the server to shut down for the requested restart");
      this.#stop("fast");
      return;
    }
    this.#options.log.warning(`the server has not stopped within ${stopPatienceMs} ms; stopping it at once`);
    this.#stop("immediate");
  }

  #stop(mode: "fast" | "immediate"): void {
    this.#stopAskedAtMs = monotonicMs();
    this.#options.stopServer(mode);
  }
}
