/** After the server has exited, the agent releases the lease and keeps voting until the next agent takes over. */
import { currentHolder, leaseTimings, tokensEqual } from "../../control/index.js";
import type { Token } from "../../control/types.js";
import type { Components } from "../components.js";
import { provenEnd } from "./exit-proof.js";
import { passLeadership, stayOn } from "./leadership-transfer.js";

export interface ServerExitOptions {
  readonly components: Components;
  readonly lock: { readonly wanted: boolean } | null;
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
export async function handleServerExit(options: ServerExitOptions): Promise<void> {
  const { components, lock, onOnlyVotes } = options;
  const { clock, postmaster, reconciler, driver, lease, selfId } = components;
  const endedAtMs = clock.now();
  if (lease.token !== null) await giveBack(options, lease.token);
  // During a rejoin there is a vote to give, for as long as nobody stands in.
  await stayOn(
    clock,
    lock,
    reconciler.rejoining
      ? { isDone: () => false, patienceMs: voteOnMs }
      : { isDone: () => isReplaced(components), patienceMs: endedAtMs + lingerMs - clock.now() },
  );
  // What keeps one standby's server from starting may keep all of them, and would take the primary's majority along.
  const crashed = postmaster.hasCrashed();
  // Who removes the directory wants its ports for another node.
  const isNeeded = () => (crashed || components.isMissed(endedAtMs)) && postmaster.hasDataDirectory();
  if (!reconciler.rejoining && isNeeded()) {
    onOnlyVotes();
    await stayOn(clock, lock, { isDone: () => !isNeeded(), patienceMs: crashed ? outliveMs : voteOnMs });
  }
  // The failover that is under way would stand still until the others have elected a leader.
  await passLeadership(clock, driver, {
    selfId,
    primary: currentHolder(driver.state),
    patienceMs: leaseTimings(components.leaseMs()).electionTimeoutMs,
  });
}

async function giveBack(options: ServerExitOptions, token: Token): Promise<void> {
  const { components } = options;
  const { log } = components;
  const proof = await nobodyWrites(options, components.lease.remainingMs());
  // Forgotten before the release is sent: a confirmation that is still on its way moves nothing.
  components.lease.forget();
  if (proof?.shutdownLsn && (await components.inPlace.keepToken(token, proof.shutdownLsn))) return;
  components.inPlace.cancel();
  if (!tokensEqual(components.exitNotice.token, token)) components.exitNotice.ended(token, null);
  if (proof === null) {
    log.warning("could not confirm that all backends of the crashed server have exited; the lease must expire first");
    return;
  }
  await components.reconciler.record.renounce(token);
  await components.exitNotice.answered();
  const outcome = await components.submit({ type: "release", token, ...proof });
  if (!outcome.ok)
    log.warning(`could not release the lease: ${outcome.message}; the other nodes will wait for it to expire`);
}

/** The primary is another one, and so is the leader that the others need. */
function isReplaced({ driver, selfId }: Components): boolean {
  const { phase, lastGranted } = driver.state;
  const isOther = lastGranted !== null && lastGranted.holder !== selfId && phase.kind === "steady";
  return driver.status().role !== "leader" && isOther;
}

/** How it is certain that no backend of the dead server acknowledges anything any more; null: it is not. */
async function nobodyWrites(
  { components, wasStopping, backendsGone }: ServerExitOptions,
  leaseRemainingMs: number,
): Promise<{ readonly shutdownLsn: string | null; readonly text: string } | null> {
  const { clock, postmaster, selfName: nodeName } = components;
  if (wasStopping()) {
    const shutdownLsn = await postmaster.waitForShutdownCheckpoint(200).catch(() => null);
    if (shutdownLsn !== null) {
      return { shutdownLsn, text: `${nodeName} was shut down cleanly at ${shutdownLsn}.` };
    }
  }
  // Where a backend has crashed, the postmaster has ended the supervisor too, and nobody tells.
  const haveEnded = () => backendsGone() ?? (postmaster.hasEndedWhole() || null);
  if (!(await provenEnd(clock, haveEnded, leaseRemainingMs))) return null;
  return {
    shutdownLsn: null,
    text: `The server of ${nodeName} died, and all of its backends have exited.`,
  };
}
