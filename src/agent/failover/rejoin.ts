/**
 * Stops a server that cannot follow the primary, and reports the commits that it loses. `decideNode` has already chosen
 * between a rewind and a re-clone. `prepare` (`src/postgres/prepare`) carries that out before the next start.
 */

import { describeError } from "../../control/errors.js";
import type { RepairCause } from "../../control/failover/decisions.js";
import { discardsNoCommits, type LossClaim, unkeptWalAdvice } from "../../control/failover/lineage/loss.js";
import {
  checksBeforeRejoin,
  isRequested,
  isRetry,
  isSuperseded,
  type RejoinAction,
  type RejoinCheck,
  type RejoinInput,
} from "../../control/failover/rejoin-checks.js";
import type { CommandBody } from "../../control/state/entries.js";
import type { Member } from "../../control/state/member.js";
import { promotionOf } from "../../control/state/queries.js";
import { compareLsn } from "../../control/values/lsn.js";
import type { Token } from "../../control/values/token.js";
import { formatToken, tokensEqual } from "../../control/values/token.js";
import type { RejoinOutcome } from "../../lifecycle/record.js";
import type { LocalServer } from "../../postgres/types.js";
import { isFullDisk } from "../../storage/index.js";
import type { NodeState } from "../../storage/types.js";
import type { Network } from "../environment.js";
import { Problems } from "../runtime/logger.js";
import { warnAndRecord } from "../server/history-notes.js";
import type { ServerMonitor } from "../server/monitor.js";
import type { NodeRecord } from "../server/node-record.js";
import type { RecloneTerms, Shutdown } from "../server/shutdown.js";
import type { VolumeMonitor } from "../server/volumes.js";
import { keepLostWal } from "./diverged-wal.js";
import { RecloneGuard, type RecloneGuardOptions } from "./reclone-guard.js";

export interface RejoinerOptions extends RecloneGuardOptions {
  readonly server: Pick<LocalServer, "countCommits" | "divergedWal" | "unflushedToken" | "relaxedToken">;
  readonly network: Pick<Network, "whyNoConnection" | "whyNoPrimary" | "whyNotClonable">;
  /** The token of the rejoin that `prepare` abandoned before this start, or "". */
  readonly rejoinGivenUp: string;
  /** True if the rejoin that `prepare` abandoned got as far as a re-clone. */
  readonly hasRecloneFailed?: boolean;
  readonly volumes?: Pick<VolumeMonitor, "whyNoRejoin">;
  readonly record: NodeRecord;
  readonly serverMonitor: ServerMonitor;
  readonly shutdown: Shutdown;
  /** Like `submit`, but a refusal is only logged. */
  readonly propose: (command: CommandBody) => Promise<void>;
  /** Waits for `work`, or returns undefined as soon as the reconciler has an urgent action. */
  readonly unlessUrgent: <T>(work: Promise<T>) => Promise<T | undefined>;
  /** Records a repair that is about to begin. */
  readonly noteRepair?: (cause: RepairCause) => Promise<void>;
  readonly postponePoll: (ms: number) => void;
}

/** Time allowed for counting the lost transactions, which delays the rejoin. */
const countMs = 10_000;
/** Time allowed for the source's port to accept a connection. */
const connectMs = 5000;
/** Interval between checks of the source. A shorter one would fill its log with rejected logins. */
const checkSourceAgainMs = 1000;
/** Interval between checks of whether a failed re-clone could now succeed. Each reads the directories of both nodes. */
const checkCloneAgainMs = 5000;
/** Interval between attempts to keep diverged WAL. */
const keepWalAgainMs = 10_000;
/**
 * For this long after the agent's start, an obstacle is not logged as a warning. It may only mean that the gossip about
 * the source's volumes has not arrived yet.
 */
const firstReportsMs = 3000;

export class Rejoiner {
  /** True from an operator's `reinit` until the server is stopped for it or the request is canceled. */
  isRecloneAsked = false;
  /** The source named in that request. */
  recloneSource: string | undefined;
  /** True while a rejoin is being written to disk. It is then too late for a `reinit` to replace it. */
  isStarting = false;
  readonly recloneGuard: RecloneGuard;
  readonly #options: RejoinerOptions;
  readonly #problems: Problems;
  readonly #startedAtMs: number;
  #lostDelayUnder: Token | null = null;
  #checkCloneAtMs = Number.NEGATIVE_INFINITY;
  #keepWalAtMs = Number.NEGATIVE_INFINITY;

  constructor(options: RejoinerOptions) {
    this.#options = options;
    this.recloneGuard = new RecloneGuard(options);
    this.#problems = new Problems(options.log, options.clock.now);
    this.#startedAtMs = options.clock.now();
  }

  /** Returns without stopping the server if the rejoin cannot start yet. A later pass of the reconciler tries again. */
  async rejoin(action: RejoinAction): Promise<void> {
    const { record, serverMonitor, unlessUrgent } = this.#options;
    const source = action.primary.name;
    const input = this.#input(action);
    const checks = checksBeforeRejoin(input);
    for (const check of checks) if (!(await this.#passes(check, action))) return;

    const unfinished = record.rejoinUnder(serverMonitor.last?.markerToken ?? null);
    // Count while the lost WAL still exists, but yield to a failover that needs this node's position.
    await unlessUrgent(this.reportLoss(action.loss ?? null, action.token));
    if (action.cause !== undefined) await unlessUrgent(Promise.resolve(this.#options.noteRepair?.(action.cause)));
    if (action.method !== "restart" && !isRetry(input)) await unlessUrgent(this.#reportLostDelay(action.token, source));
    const walMayExpire = await unlessUrgent(this.#discardsNoCommits(action.token));

    // Nothing may be awaited from here until `isStarting` is set.
    if (isSuperseded(this.#input(action))) return;
    // Check again, because a fact may have changed during the count, or another standby may have begun its re-clone.
    const isCleared = this.recloneGuard.clears(source);
    if (checks.includes("turn") && !(isCleared && this.recloneGuard.takeTurn(source))) return;
    // `prepare` may turn a rewind or a restart into a re-clone, which has not passed these checks.
    const isUnchecked = !isRequested(input) && !checks.includes("turn");
    const terms = {
      ...(isRequested(input) && { isRequested: true }),
      ...(this.isRecloneAsked && this.recloneSource !== undefined && { cloneSource: this.recloneSource }),
      ...(walMayExpire && { walMayExpire }),
      ...(isUnchecked && !isCleared && { copyNeedsChecks: true }),
      ...(isUnchecked && !this.recloneGuard.isTurnFree(source) && { copyNeedsTurn: true }),
    };
    this.isStarting = true;
    try {
      await this.#start(action, unfinished, terms);
    } finally {
      this.isStarting = false;
    }
  }

  #input(action: RejoinAction): RejoinInput {
    const { rejoinGivenUp, hasRecloneFailed, clock, state } = this.#options;
    return {
      action,
      state: state(),
      isRecloneAsked: this.isRecloneAsked,
      wasGivenUp: rejoinGivenUp === formatToken(action.token),
      hasRecloneFailed: hasRecloneFailed === true,
      uptimeMs: clock.now() - this.#startedAtMs,
    };
  }

  #passes(check: RejoinCheck, { primary, token }: RejoinAction): boolean | Promise<boolean> {
    const { log, network, postponePoll } = this.#options;
    switch (check) {
      case "trusted-source":
        return this.recloneGuard.trusts(primary.name);
      case "known-facts":
        return this.recloneGuard.knowsFacts(primary.name);
      case "retry-delay":
        log.debug("the last rejoin found no source; waiting before the next attempt");
        return false;
      case "kept-wal":
        return this.#hasKeptWal(token);
      case "volumes":
        return this.#hasVolumes(primary.name);
      case "source-is-primary":
        return this.#canRejoinFrom(primary, network.whyNoPrimary);
      case "source-listens":
        return this.#canRejoinFrom(primary, (dsn) => network.whyNoConnection(dsn, connectMs));
      case "source-can-be-cloned":
        return this.#canCloneAgain(primary);
      case "turn": {
        const isTurn = this.recloneGuard.takeTurn(primary.name);
        if (!isTurn) postponePoll(checkSourceAgainMs);
        return isTurn;
      }
    }
  }

  async #discardsNoCommits(target: Token): Promise<boolean> {
    const { server, record, serverMonitor, state } = this.#options;
    const relaxed = (await server.relaxedToken?.()) ?? null;
    const { markerToken: marker = null, timeline = null } = serverMonitor.last ?? {};
    const { pointedAt, promotedUnder } = record;
    return discardsNoCommits(state(), target, { marker, timeline, pointedAt, promotedUnder }, relaxed);
  }

  /** Repeats a copy of diverged WAL that has failed. The server keeps running meanwhile, because `prepare` would only give up again. */
  async #hasKeptWal(token: Token): Promise<boolean> {
    const { server, clock, selfName, unlessUrgent } = this.#options;
    if (clock.now() < this.#keepWalAtMs) return false;
    if (server.divergedWal === undefined || (await unlessUrgent(this.#discardsNoCommits(token)))) return true;
    const why = await unlessUrgent(server.divergedWal.retry(formatToken(token)).then(() => null, describeError));
    if (typeof why === "string") {
      this.#keepWalAtMs = clock.now() + keepWalAgainMs;
      const text = `could not keep the WAL that this rejoin discards: ${why}. ${unkeptWalAdvice(selfName)}`;
      this.#problems.warn(text, text.replace(/\d+ MB/g, ""));
      this.recloneGuard.withdraw();
    }
    return why === null;
  }

  async #reportLostDelay(token: Token, source: string): Promise<void> {
    if (!this.#options.serverMonitor.last?.replayDelayMs || tokensEqual(this.#lostDelayUnder, token)) return;
    this.#lostDelayUnder = token;
    await warnAndRecord(
      this.#options,
      `loses its delay, because its rejoin brings it to the present state of ${source}`,
    );
  }

  async #start(action: RejoinAction, unfinished: Token | null, terms: RecloneTerms): Promise<void> {
    const { record, shutdown } = this.#options;
    // A rejoin can discard WAL that this node has confirmed, so no election may count its position until it has the new
    // primary's marker. Save that fact first, so that it survives a crash.
    await record.saveRejoin(action.token);
    try {
      await shutdown.rejoin(action, unfinished, terms);
    } catch (error) {
      // The disk was too full to request the rejoin, so the data is untouched. Undo the record (0.0 means none),
      // because this node may be the only candidate in the next failover.
      if (isFullDisk(error)) await record.saveRejoin(unfinished ?? { term: 0, index: 0 });
      throw error;
    }
    this.isRecloneAsked = false;
  }

  cancelReclone(why = "this node is not a standby of a writable primary"): void {
    this.isRecloneAsked = false;
    this.#options.log.warning(`reinit canceled: ${why}`);
  }

  /** Records in the history how many of the transactions that this node committed as primary are lost, and where it keeps them. */
  async reportLoss(claim: LossClaim | null, rejoinUnder?: Token): Promise<void> {
    if (claim === null) return;
    const { server, log, selfId: node } = this.#options;
    const { token, lost, fromLsn, endLsn } = claim;
    const isEmpty = compareLsn(fromLsn, endLsn) === 0;
    const counted = isEmpty
      ? 0
      : await server.countCommits(claim, countMs).catch((error: unknown) => {
          log.warning(`could not count the lost transactions: ${describeError(error)}`);
          return null;
        });
    // Treat the count as unknown if commits may have been only in memory at a crash. They have left no record to count.
    const isIncomplete = server.unflushedToken !== undefined && tokensEqual(await server.unflushedToken(), lost);
    if (isIncomplete && counted) log.warning(`the failover lost at least ${counted} committed transactions`);
    // Nor does the WAL tell the commits that were exempt from quorum mode from those that were never acknowledged.
    const mayBeExempt = counted !== 0 && tokensEqual((await server.relaxedToken?.()) ?? null, lost);
    const transactions = isIncomplete || mayBeExempt ? null : counted;
    if (rejoinUnder && !isEmpty && transactions !== 0) {
      // Without the quorum guarantee, the commits that were just counted overrule the election's estimate.
      const isPromised = promotionOf(this.#options.state(), lost)?.promised === true;
      await keepLostWal(this.#options, rejoinUnder, claim, isPromised && (await this.#discardsNoCommits(rejoinUnder)));
    }
    await this.#options.propose({ type: "loss", token, lost, node, fromLsn, endLsn, transactions });
  }

  #hasVolumes(source: string): boolean {
    const { volumes, log, clock, state } = this.#options;
    const obstacle = volumes?.whyNoRejoin();
    if (!obstacle) return true;
    this.recloneGuard.withdraw();
    const text = `cannot rejoin from node "${source}": ${obstacle}`;
    if (clock.now() - this.#startedAtMs < Math.max(firstReportsMs, state().leaseMs)) log.debug(text);
    else this.#problems.warn(text);
    return false;
  }

  async #canCloneAgain(source: Pick<Member, "name" | "dsn">): Promise<boolean> {
    const { clock, network } = this.#options;
    if (clock.now() < this.#checkCloneAtMs) return false;
    const canClone = await this.#canRejoinFrom(source, network.whyNotClonable);
    if (!canClone) this.#checkCloneAtMs = clock.now() + checkCloneAgainMs;
    return canClone;
  }

  async #canRejoinFrom(
    { name, dsn }: Pick<Member, "name" | "dsn">,
    whyNot: (dsn: string) => Promise<string | null>,
  ): Promise<boolean> {
    const { unlessUrgent, postponePoll } = this.#options;
    const why = await unlessUrgent(whyNot(dsn));
    if (typeof why === "string") {
      const text = `cannot rejoin from node "${name}" yet: ${why}`;
      this.#problems.warn(text, text.replace(/\d+ MB/g, ""));
      postponePoll(checkSourceAgainMs);
      this.recloneGuard.withdraw();
    }
    return why === null;
  }
}

/**
 * Applies the outcome that `prepare` has noted to this node's durable state, when the next agent starts. If the rejoin
 * left the WAL unchanged, the node's position counts in a failover again, unless an earlier rejoin is still unfinished.
 */
export function applyRejoinOutcome(state: NodeState, note: RejoinOutcome | null): NodeState {
  return note === null ? state : applyEnding(applySuspicion(state, note), note);
}

/** A suspicion protects the data that the node had, and ends when that has been replaced. */
function applySuspicion(state: NodeState, { ending, damagedSource: source }: RejoinOutcome): NodeState {
  if (source !== undefined) return { ...state, suspicion: { cause: "pages", source } };
  const { suspicion: _, ...cleared } = state;
  return ending === "complete" ? cleared : state;
}

function applyEnding(state: NodeState, note: RejoinOutcome): NodeState {
  if (state.rejoin !== note.token) return state;
  const { ending, token, unfinished } = note;
  // Record the new upstream now, because the server may follow it even while it rejects connections. The position
  // counts only once the marker is seen.
  if (ending === "complete") return { ...state, pointedAt: token };
  if (ending === "given-up") return { ...state, rejoin: unfinished ?? "0.0" };
  // Keep an earlier, unfinished rejoin. pg_rewind only compares timelines, and cannot tell whether that one has
  // completed.
  if (unfinished !== null) return state;
  // pg_rewind found no divergence, so follow that primary. Otherwise the same uncertainty would cause another rewind.
  return { ...state, rejoin: "0.0", pointedAt: token };
}
