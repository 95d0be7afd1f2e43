/** What an agent still does when its server has ended: it gives the lease back, and votes until the next agent comes. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { currentHolder, leaseTimings } from "../control/index.js";
import type { Token } from "../control/types.js";
import { hasCrashed } from "../postgres/control-file.js";
import { hasEndedWhole, waitForShutdownCheckpoint } from "../postgres/postmaster.js";
import type { StateDirLock } from "../storage/index.js";
import { monotonicMs } from "./clock.js";
import type { Logger } from "./logger.js";
import type { Parts } from "./parts.js";
import { provenEnd } from "./proven-end.js";
import { passLeadership, stayOn } from "./succession.js";

export interface AfterlifeOptions {
  readonly parts: Parts;
  readonly nodeName: string;
  readonly pgdata: string;
  readonly lock: StateDirLock | null;
  readonly log: Logger;
  /** The server was told to stop, and did not crash by itself. */
  readonly wasStopping: () => boolean;
  /** Whether the supervisor has seen all backends end; null: it has not said so yet. */
  readonly backendsGone: () => boolean | null;
  /** Nothing is left to do but to vote until the next agent comes. */
  readonly onOnlyVotes: () => void;
}

/** How long a dead server's agent goes on at most, to hand over. */
const lingerMs = 3000;
/** The same before a rejoin or for its vote's sake, until another process votes; it ends as soon as that one waits for its place. */
const voteOnMs = 10_000;
/** The same after a crash: longer than a supervisor takes between two starts of a server that ends at once. */
const outliveMs = 60_000;

/** Resolves when this agent may end. */
export async function outliveServer(options: AfterlifeOptions): Promise<void> {
  const { parts, lock, pgdata, onOnlyVotes } = options;
  const { executor, driver, lease, selfId } = parts;
  const endedAtMs = monotonicMs();
  if (lease.token !== null) await giveBack(options, lease.token);
  // During a rejoin there is a vote to give, for as long as nobody stands in.
  await stayOn(
    lock,
    executor.rejoining
      ? { isDone: () => false, patienceMs: voteOnMs }
      : { isDone: () => isReplaced(parts), patienceMs: endedAtMs + lingerMs - monotonicMs() },
  );
  // What keeps one standby's server from starting may keep all of them, and would take the primary's majority along.
  const crashed = hasCrashed(pgdata);
  // Who removes the directory wants its ports for another node.
  const isNeeded = () => (crashed || parts.isMissed(endedAtMs)) && existsSync(join(pgdata, "PG_VERSION"));
  if (!executor.rejoining && isNeeded()) {
    onOnlyVotes();
    await stayOn(lock, { isDone: () => !isNeeded(), patienceMs: crashed ? outliveMs : voteOnMs });
  }
  // The failover that is under way would stand still until the others have elected a leader.
  await passLeadership(driver, {
    selfId,
    primary: currentHolder(driver.state),
    patienceMs: leaseTimings(parts.leaseMs()).electionTimeoutMs,
  });
}

async function giveBack(options: AfterlifeOptions, token: Token): Promise<void> {
  const { parts, log } = options;
  const proof = await nobodyWrites(options, parts.lease.remainingMs());
  // Forgotten before the release is sent: a confirmation that is still on its way moves nothing.
  parts.lease.forget();
  if (proof === null) {
    log.warning("not every backend of the dead server was seen to have ended: the lease has to run out");
    return;
  }
  await parts.executor.renounce(token);
  await parts.tenureEnd.answered();
  const outcome = await parts.submit({ type: "release", token, ...proof });
  if (!outcome.ok) log.warning(`the lease was not given back: ${outcome.message}; the others wait it out`);
}

/** The primary is another one, and so is the leader that the others need. */
function isReplaced({ driver, selfId }: Parts): boolean {
  const { phase, lastGranted } = driver.state;
  const isOther = lastGranted !== null && lastGranted.holder !== selfId && phase.kind === "steady";
  return driver.status().role !== "leader" && isOther;
}

/** How it is certain that no backend of the dead server acknowledges anything any more; null: it is not. */
async function nobodyWrites(
  { nodeName, pgdata, wasStopping, backendsGone }: AfterlifeOptions,
  leaseRemainingMs: number,
): Promise<{ readonly shutdownLsn: string | null; readonly text: string } | null> {
  if (wasStopping()) {
    const shutdownLsn = await waitForShutdownCheckpoint(pgdata, 200).catch(() => null);
    if (shutdownLsn !== null) {
      return { shutdownLsn, text: `${nodeName} was shut down in good order at ${shutdownLsn}.` };
    }
  }
  // Where a backend has crashed, the postmaster has ended the supervisor too, and nobody tells.
  const haveEnded = () => backendsGone() ?? (hasEndedWhole(pgdata) || null);
  if (!(await provenEnd(haveEnded, leaseRemainingMs))) return null;
  return {
    shutdownLsn: null,
    text: `The server of ${nodeName} died, and all of its backends were seen to have ended.`,
  };
}
