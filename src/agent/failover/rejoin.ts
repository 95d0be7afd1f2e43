/**
 * Stops a server that cannot follow the primary, and reports the commits that it loses. `decideNode` has already chosen
 * between a rewind and a re-clone. `prepare` (`src/postgres/prepare`) carries that out before the next start.
 */

import { describeError } from "../../control/errors.js";
import type { NodeAction, RepairCause } from "../../control/failover/decisions.js";
import type { LossClaim } from "../../control/failover/lineage/loss.js";
import type { CommandBody } from "../../control/state/entries.js";
import type { Member } from "../../control/state/member.js";
import { compareLsn } from "../../control/values/lsn.js";
import type { Token } from "../../control/values/token.js";
import { formatToken, tokensEqual } from "../../control/values/token.js";
import type { RejoinNote } from "../../postgres/prepare/index.js";
import type { LocalServer } from "../../postgres/types.js";
import { isFullDisk } from "../../storage/index.js";
import type { NodeState } from "../../storage/types.js";
import type { Network } from "../environment.js";
import { Problems } from "../runtime/logger.js";
import { warnAndRecord } from "../server/history-notes.js";
import type { ServerMonitor } from "../server/monitor.js";
import type { NodeRecord } from "../server/node-record.js";
import type { CopyTerms, Shutdown } from "../server/shutdown.js";
import type { VolumeMonitor } from "../server/volumes.js";
import { CopyGuard, type CopyGuardOptions } from "./copy-guard.js";
import { keepLostWal } from "./diverged-wal.js";

export interface RejoinerOptions extends CopyGuardOptions {
  readonly server: Pick<LocalServer, "countCommits" | "divergedWal" | "unflushedToken">;
  readonly network: Pick<Network, "whyNoConnection" | "whyNoPrimary" | "whyNotCopyable">;
  /** True if the rejoin that `prepare` abandoned got as far as a full copy. */
  readonly hasCopyFailed?: boolean;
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
/** Delay after a rejoin that found no source, because each attempt stops the server. */
const retryRejoinMs = 10_000;
/** Interval between checks of the source. A shorter one would fill its log with rejected logins. */
const checkSourceAgainMs = 1000;
/** Interval between checks of whether a failed copy could now succeed. Each reads the directories of both nodes. */
const checkCopyAgainMs = 5000;
/**
 * If a rewind and the copy that replaced it both failed, the next attempt waits until a copy is possible. After this
 * long it runs anyway, because the cause of the failed rewind may have been fixed.
 */
const retryRewindMs = 300_000;
/**
 * For this long after the agent's start, an obstacle is not logged as a warning. It may only mean that the gossip about
 * the source's volumes has not arrived yet.
 */
const firstReportsMs = 3000;

export class Rejoiner {
  /** True from an operator's `reinit` until the server is stopped for it or the request is canceled. */
  rebuildAsked = false;
  /** The source named in that request. */
  rebuildSource: string | undefined;
  /** True while a rejoin is being written to disk. It is then too late for a `reinit` to replace it. */
  isStarting = false;
  readonly copyGuard: CopyGuard;
  readonly #options: RejoinerOptions;
  readonly #problems: Problems;
  readonly #startedAtMs: number;
  #lostDelayUnder: Token | null = null;
  #checkCopyAtMs = Number.NEGATIVE_INFINITY;

  constructor(options: RejoinerOptions) {
    this.#options = options;
    this.copyGuard = new CopyGuard(options);
    this.#problems = new Problems(options.log, options.clock.now);
    this.#startedAtMs = options.clock.now();
  }

  /** Returns without stopping the server if the rejoin cannot start yet. A later pass of the reconciler tries again. */
  async rejoin(action: Extract<NodeAction, { type: "rejoin" }>): Promise<void> {
    const { rejoinGivenUp, hasCopyFailed, log, clock, state, record, serverMonitor, unlessUrgent } = this.#options;
    const isRetry = rejoinGivenUp === formatToken(action.token) && !this.rebuildAsked;
    const uptimeMs = clock.now() - this.#startedAtMs;
    const source = action.primary.name;
    // An operator has also agreed to the loss of data from before a restore or upgrade.
    const isRequested = this.rebuildAsked || action.hold !== undefined;
    // A restart discards nothing, unless `prepare` finds the data damaged and turns to a copy.
    const isGuarded = !isRequested && (action.method !== "restart" || (isRetry && hasCopyFailed === true));
    // In quorum mode, a new primary may need this standby before it opens, and until then no command could release the node.
    const isAwaited = action.method === "rewind" && state().phase.kind !== "steady";
    if (isGuarded && !isAwaited && !this.copyGuard.trusts(action.token, source)) return;
    if (isRetry && uptimeMs < retryRejoinMs) {
      log.debug("the last rejoin found no source; waiting before the next attempt");
      return;
    }
    const obstacle = this.rebuildAsked ? null : this.#options.volumes?.whyNoRejoin();
    if (obstacle) {
      this.copyGuard.withdraw();
      const text = `cannot rejoin from node "${action.primary.name}": ${obstacle}`;
      const isEarly = uptimeMs < Math.max(firstReportsMs, state().leaseMs);
      return isEarly ? log.debug(text) : this.#problems.warn(text);
    }
    if (!(await this.#isSourceReady(action, isRetry))) return;
    // After a failed copy, keep serving readers until its cause is gone.
    const needsCopy = action.method === "rebuild" || (hasCopyFailed === true && uptimeMs < retryRewindMs);
    if (isRetry && needsCopy && !(await this.#canCopyAgain(action.primary))) return;
    const awaitsTurn = () => isGuarded && needsCopy && !this.copyGuard.takeTurn(source);
    if (awaitsTurn()) return this.#options.postponePoll(checkSourceAgainMs);
    const unfinished = record.rejoinUnder(serverMonitor.last?.markerToken ?? null);
    // Count while the lost WAL still exists, but yield to a failover that needs this node's position.
    await unlessUrgent(this.reportLoss(action.loss ?? null, action.token));
    if (action.cause !== undefined) await unlessUrgent(Promise.resolve(this.#options.noteRepair?.(action.cause)));
    if (action.method !== "restart" && !isRetry) await unlessUrgent(this.#reportLostDelay(action.token, source));
    if (!tokensEqual(state().current, action.token)) return;
    // A reinit has arrived meanwhile, and the next pass decides on a copy.
    if (this.rebuildAsked && action.method !== "rebuild" && state().phase.kind === "steady") return;
    // Another standby may have begun its copy during the count.
    if (awaitsTurn()) return;
    const terms = {
      ...(isRequested && { isRequested }),
      ...(this.rebuildAsked && this.rebuildSource !== undefined && { cloneSource: this.rebuildSource }),
      ...(!isRequested && !needsCopy && !this.copyGuard.isTurnFree(source) && { copyNeedsTurn: true }),
    };
    this.isStarting = true;
    try {
      await this.#start(action, unfinished, terms);
    } finally {
      this.isStarting = false;
    }
  }

  async #reportLostDelay(token: Token, source: string): Promise<void> {
    if (!this.#options.serverMonitor.last?.replayDelayMs || tokensEqual(this.#lostDelayUnder, token)) return;
    this.#lostDelayUnder = token;
    await warnAndRecord(
      this.#options,
      `loses its delay, because its rejoin brings it to the present state of ${source}`,
    );
  }

  async #start(
    action: Extract<NodeAction, { type: "rejoin" }>,
    unfinished: Token | null,
    terms: CopyTerms,
  ): Promise<void> {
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
    this.rebuildAsked = false;
  }

  cancelRebuild(why = "this node is not a standby of a writable primary"): void {
    this.rebuildAsked = false;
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
    // Commits that were still in memory at a crash have left no record to count.
    const isIncomplete = server.unflushedToken !== undefined && tokensEqual(await server.unflushedToken(), lost);
    if (isIncomplete && counted) log.warning(`the failover lost at least ${counted} committed transactions`);
    const transactions = isIncomplete ? null : counted;
    if (rejoinUnder && !isEmpty && transactions !== 0) await keepLostWal(this.#options, rejoinUnder, claim);
    await this.#options.propose({ type: "loss", token, lost, node, fromLsn, endLsn, transactions });
  }

  /** Only a rewind or a copy logs in to the source. A restart must not wait for a primary that has no free connection. */
  async #isSourceReady(action: Extract<NodeAction, { type: "rejoin" }>, isRetry: boolean): Promise<boolean> {
    const { network } = this.#options;
    // Only a standby cluster sets `otherSources`. Its source has just been checked, and need not be a primary.
    if (action.otherSources) return true;
    if (isRetry || action.unpromotedOn === undefined) return this.#canRejoinFrom(action.primary, network.whyNoPrimary);
    // A chosen node that never left recovery only restarts.
    if (action.method === "rewind") return true;
    // While the primary is down, the server would be just as stuck after the restart, and would restart again.
    return this.#canRejoinFrom(action.primary, (dsn) => network.whyNoConnection(dsn, connectMs));
  }

  async #canCopyAgain(source: Pick<Member, "name" | "dsn">): Promise<boolean> {
    const { clock, network } = this.#options;
    if (clock.now() < this.#checkCopyAtMs) return false;
    const canCopy = await this.#canRejoinFrom(source, network.whyNotCopyable);
    if (!canCopy) this.#checkCopyAtMs = clock.now() + checkCopyAgainMs;
    return canCopy;
  }

  /** Without a source, stopping the server would only disconnect its readers. */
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
      this.copyGuard.withdraw();
    }
    return why === null;
  }
}

/**
 * Applies the outcome that `prepare` has noted to this node's durable state, when the next agent starts. If the rejoin
 * left the WAL unchanged, the node's position counts in a failover again, unless an earlier rejoin is still unfinished.
 */
export function heedRejoinNote(state: NodeState, note: RejoinNote | null): NodeState {
  if (note === null || state.rejoin !== note.token) return state;
  const { ending, token, unfinished } = note;
  // The position counts once the marker is seen. The server may follow before that, even while it rejects connections.
  if (ending === "complete") return { ...state, pointedAt: token };
  if (ending === "given-up") return { ...state, rejoin: unfinished ?? "0.0" };
  // pg_rewind only compares timelines. It cannot tell whether the earlier rejoin has completed.
  if (unfinished !== null) return state;
  // pg_rewind found no divergence, so follow that primary. Otherwise the same uncertainty would cause another rewind.
  return { ...state, rejoin: "0.0", pointedAt: token };
}
