/** After the server has exited, the agent releases the lease and keeps voting until the next agent takes over. */

import { leaseTimings } from "../control/failover/lease.js";
import { currentHolder, isReleased } from "../control/state/queries.js";
import type { Token } from "../control/values/token.js";
import { tokensEqual } from "../control/values/token.js";
import type { RaftDriver } from "./consensus/raft-driver.js";
import type { NodeContext } from "./context.js";
import type { Postmaster } from "./environment.js";
import { mayExit } from "./exit-rule.js";
import type { ExitNotice } from "./failover/exit-notice.js";
import type { LastCommit } from "./failover/last-commit.js";
import { passLeadership } from "./failover/leadership.js";
import { type Clock, waitUntil, withTimeout } from "./runtime/clock.js";
import type { LeaseKeeper } from "./server/lease.js";
import type { NodeRecord } from "./server/node-record.js";
import type { RestartInPlace } from "./server/restart-in-place.js";

export interface ServerExitOptions extends NodeContext {
  readonly postmaster: Postmaster;
  readonly driver: RaftDriver;
  readonly serverStatus: { readonly rejoining: boolean };
  readonly record: NodeRecord;
  readonly lease: LeaseKeeper;
  readonly startBlocker: { readonly isWritten: boolean };
  readonly inPlace: RestartInPlace;
  readonly exitNotice: ExitNotice;
  readonly lastCommit: LastCommit;
  readonly isMissed: (sinceMs: number) => boolean;
  readonly lock: { readonly wanted: boolean } | null;
  /** True if the server was asked to stop, as opposed to crashing. */
  readonly wasStopping: () => boolean;
  /** Whether the supervisor found that no backend can run again, or null if it has not reported yet. */
  readonly backendsGone: () => boolean | null;
  /** True if this agent is about to serve a hold. Every other node is stopping too, so none would lead better. */
  readonly keepsLeadership?: () => boolean;
  /** Called when the only remaining task is to vote until the next agent starts. */
  readonly onOnlyVotes: () => void;
}

/** The longest time that the agent keeps running after its server's exit to help elect a successor. */
const lingerMs = 3000;
/**
 * How long to keep voting before a rejoin or a hold, or while this node's vote is needed. The agent exits earlier if
 * the next agent wants the lock.
 */
const voteOnMs = 10_000;
/**
 * How long to keep voting after a crash. This exceeds a service manager's delay between restarts of a failing server.
 */
const voteAfterCrashMs = 60_000;
/** The minimum wait for the report that all backends have exited. The supervisor needs a little less than this. */
const shortestProofWaitMs = 1000;
const proofPollMs = 2;
/**
 * How long the release waits for the end of WAL to be read, so that the standbys hear the offer before the election.
 */
const readTimeoutMs = 100;
/**
 * How long to keep running after the data directory is removed. This is enough to release the lease and transfer the
 * leadership, if the other nodes answer.
 */
const withoutDataMs = 250;
const dataPollMs = 100;

/**
 * Resolves when this agent may exit.
 * If the data directory was removed, exit at once, because a new node may need our ports.
 */
export async function handleServerExit(options: ServerExitOptions): Promise<void> {
  const { clock, postmaster, serverStatus } = options;
  let isOver = false;
  const work = releaseAndLinger(options).finally(() => {
    isOver = true;
  });
  const isRemoved = () => !serverStatus.rejoining && !postmaster.hasDataDirectory();
  await Promise.race([work, waitUntil(clock, () => isOver || isRemoved(), Number.POSITIVE_INFINITY, dataPollMs)]);
  await withTimeout(clock, withoutDataMs, work);
}

async function releaseAndLinger(options: ServerExitOptions): Promise<void> {
  const { clock, postmaster, serverStatus, driver, lease, selfId, lock, onOnlyVotes } = options;
  const endedAtMs = clock.now();
  const token = lease.token ?? replacedToken(options);
  if (token !== null) await releaseLease(options, token);
  const isFinished = () => isReplaced(options) || !postmaster.hasDataDirectory();
  // Stay for longer during a restart in place, so that a slow `prepare` is not taken for a lost host.
  const staysMs = options.inPlace.isReplacedIfSilent ? voteOnMs : lingerMs;
  // Before a rejoin or a hold, keep voting until `prepare` asks for an agent.
  await keepRunning(
    clock,
    lock,
    serverStatus.rejoining || options.startBlocker.isWritten
      ? { isDone: () => false, timeoutMs: voteOnMs }
      : { isDone: isFinished, timeoutMs: endedAtMs + staysMs - clock.now() },
  );
  // Keep voting for longer after a crash. A fault that keeps one standby from starting may affect all of them, and the
  // primary would then lose its majority.
  const crashed = postmaster.hasCrashed();
  const sinceMs = clock.now();
  const voteUntilMs = sinceMs + (crashed ? voteAfterCrashMs : voteOnMs);
  const isDone = () => {
    const isVoteNeeded = clock.now() < voteUntilMs && (crashed || options.isMissed(endedAtMs));
    return !postmaster.hasDataDirectory() || mayExit(options, { sinceMs, isVoteNeeded, delaysStart: false });
  };
  if (!serverStatus.rejoining && !isDone()) {
    onOnlyVotes();
    await keepRunning(clock, lock, { isDone, timeoutMs: Number.POSITIVE_INFINITY });
  }
  if (options.keepsLeadership?.()) return;
  // Transfer the Raft leadership, or a failover in progress would stall until the other nodes elect a leader.
  await passLeadership(clock, driver, {
    selfId,
    primary: currentHolder(driver.state),
    timeoutMs: leaseTimings(options.leaseMs()).electionTimeoutMs,
  });
}

/**
 * The token of a primary that was stopped because an election had begun. The agent no longer renews that lease, but a release
 * lets the WAL handover and the next grant go ahead without waiting for its expiry.
 */
function replacedToken({ driver, lease }: ServerExitOptions): Token | null {
  const { phase, lastGranted } = driver.state;
  if (phase.kind !== "recruit" || lastGranted === null || isReleased(driver.state)) return null;
  return lease.mayHaveOpened(lastGranted.token) ? lastGranted.token : null;
}

/**
 * Stops renewing, and releases the lease if it is proven that no backend can commit again. A server that restarts in
 * place keeps its token instead.
 * Enforces invariant release-is-final.
 */
async function releaseLease(options: ServerExitOptions, token: Token): Promise<void> {
  const { clock, log, lease, inPlace, exitNotice, lastCommit, record, submit } = options;
  const proof = await proofOfExit(options, lease.remainingMs());
  // Forget the token before sending the release, so that a confirmation in flight cannot extend the lease.
  lease.forget();
  if (proof?.shutdownLsn && (await inPlace.keepToken(token, proof.shutdownLsn))) return;
  inPlace.cancel();
  if (!tokensEqual(exitNotice.token, token)) exitNotice.ended(token, null);
  if (proof === null) {
    log.warning("could not confirm that all backends of the crashed server have exited; the lease must expire first");
    return;
  }
  lease.markEnded();
  await withTimeout(clock, readTimeoutMs, lastCommit.refresh());
  await record.renounce(token);
  const outcome = await submit({ type: "release", token, ...proof });
  if (!outcome.ok)
    log.warning(`could not release the lease: ${outcome.message}; the other nodes will wait for it to expire`);
}

/** Returns proof that no backend of the exited server can acknowledge a commit, or null if there is none. */
async function proofOfExit(
  { clock, postmaster, selfName, wasStopping, backendsGone }: ServerExitOptions,
  leaseRemainingMs: number,
): Promise<{ readonly shutdownLsn: string | null; readonly text: string } | null> {
  if (wasStopping()) {
    const shutdownLsn = await postmaster.waitForShutdownCheckpoint(200).catch(() => null);
    if (shutdownLsn !== null) {
      return { shutdownLsn, text: `Node ${selfName} was shut down cleanly.` };
    }
  }
  // Without a report from the supervisor, check the processes directly. After a backend crash, the postmaster also
  // kills the supervisor, so no report arrives.
  const haveEnded = () => backendsGone() ?? (postmaster.hasEndedWhole() || null);
  if (!(await awaitExitProof(clock, haveEnded, leaseRemainingMs))) return null;
  return {
    shutdownLsn: null,
    text: `The server of node ${selfName} crashed or was killed.`,
  };
}

/**
 * Returns true if the exit is confirmed. A backend that is writing to a slow disk exits late. Giving up before the
 * lease expires would save no time, because without a release the other nodes wait for the expiry anyway.
 */
export async function awaitExitProof(
  clock: Clock,
  reported: () => boolean | null,
  leaseRemainingMs: number,
): Promise<boolean> {
  await waitUntil(clock, () => reported() !== null, Math.max(shortestProofWaitMs, leaseRemainingMs), proofPollMs);
  return reported() === true;
}

/**
 * Resolves when `isDone` holds, when this node's next agent is waiting for the lock, or after `timeoutMs`. The next
 * agent can do everything that this one can.
 */
export async function keepRunning(
  clock: Clock,
  lock: { readonly wanted: boolean } | null,
  { isDone, timeoutMs }: { isDone: () => boolean; timeoutMs: number },
): Promise<void> {
  await waitUntil(clock, () => lock?.wanted !== false || isDone(), timeoutMs);
}

/** True once another node is the primary and this node is not the Raft leader. */
function isReplaced({ driver, selfId }: ServerExitOptions): boolean {
  const { phase, lastGranted } = driver.state;
  const isOther = lastGranted !== null && lastGranted.holder !== selfId && phase.kind === "steady";
  return driver.status().role !== "leader" && isOther;
}
