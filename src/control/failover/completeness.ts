/**
 * Whether a candidate is known to have every commit. Every step of the election uses this one definition.
 *
 * The evidence comes from the last primary (`lastGranted`): the end of its shutdown checkpoint, the end of its last commit,
 * or the end of the WAL that its agent offers to the standbys (`wal-handover.ts`). False means only that there is no proof.
 */
import type { Lsn } from "../values/lsn.js";
import { tokensEqual } from "../values/token.js";
import type { LeaderInput } from "./decisions.js";
import { type Candidate, diskWasRolledBack, hasReached } from "./positions.js";
import { boundOf } from "./wal-bound.js";
import { hasFinalOffer } from "./wal-handover.js";

export function hasEveryCommit(input: LeaderInput, candidate: Candidate): boolean {
  if (hasAllWal(input, candidate)) return true;
  const { lastGranted } = input.state;
  // The last primary gets here only if its disk was rolled back. The checks below would not notice, because it finds its
  // last commit on that same disk.
  if (lastGranted === null || lastGranted.holder === candidate.member.id) return false;
  const end = finalCommitOf(input);
  if (end !== null && hasReached(candidate.report, lastGranted.token, end)) return true;
  // If the last holder has a bound (`wal-bound.ts`), it never accepted writes. It then has only the commits with which
  // it was chosen, so its marker or its bound is enough.
  const unopened = boundOf(input, lastGranted.holder);
  if (unopened === null) return false;
  return (
    tokensEqual(candidate.report.token, lastGranted.token) || hasReached(candidate.report, unopened.token, unopened.lsn)
  );
}

/** Stronger than `hasEveryCommit`: the node also has the WAL after the last commit, so no node can be ahead of it. */
export function hasAllWal(input: LeaderInput, candidate: Candidate): boolean {
  const { lastGranted, released } = input.state;
  if (lastGranted === null || diskWasRolledBack(input, candidate)) return false;
  // The last primary has all of its own WAL. Its marker is not checked, because it may have been granted its lease
  // without ever writing one.
  if (lastGranted.holder === candidate.member.id) return true;
  if (input.state.durability.inForce === null && hasFinalOffer(input, candidate)) return true;
  if (!released?.shutdownLsn || !tokensEqual(released.token, lastGranted.token)) return false;
  return hasReached(candidate.report, released.token, released.shutdownLsn);
}

/**
 * True if the last primary may have acknowledged commits that never reached its own disk, as with synchronous_commit = off.
 * No choice of a node can keep them.
 */
export function mayHaveUnflushedCommits({ state: { lastGranted, released }, gossip }: LeaderInput): boolean {
  if (lastGranted === null) return false;
  if (released?.shutdownLsn && tokensEqual(released.token, lastGranted.token)) return false;
  return tokensEqual(gossip.get(lastGranted.holder)?.gossip.unflushedUnder ?? null, lastGranted.token);
}

/** Where the last primary has reported that its acknowledged commits end, or null. */
export function lastCommitOf({ state: { lastGranted }, gossip }: Pick<LeaderInput, "state" | "gossip">): Lsn | null {
  const reported = lastGranted === null ? undefined : gossip.get(lastGranted.holder)?.gossip.lastCommit;
  return reported !== undefined && tokensEqual(reported.token, lastGranted?.token ?? null) ? reported.lsn : null;
}

/**
 * `lastCommitOf`, if it is final. A primary whose lease has lapsed could renew it and commit again. That is impossible
 * once its server has exited or its agent has applied or heard of `begin`, so the gossip must show one of those. The time of its
 * arrival proves nothing, because a confirmation may still have been on its way.
 *
 * Under the quorum guarantee, it is never final. It is read from one disk, which may have lost WAL that a standby has.
 */
export function finalCommitOf(input: LeaderInput): Lsn | null {
  const { current, lastGranted, durability } = input.state;
  const heard = lastGranted && input.gossip.get(lastGranted.holder);
  if (!heard || !input.mayGrant.ok || durability.inForce !== null) return null;
  const knownIndex = Math.max(heard.gossip.applied, heard.gossip.lastCommit?.heardOf ?? 0);
  const knowsOfBegin = current !== null && !tokensEqual(current, lastGranted.token) && knownIndex >= current.index;
  return hasExited(input) || knowsOfBegin ? lastCommitOf(input) : null;
}

/** Whether the last primary has announced the exit of its server. */
export function hasExited({ state: { lastGranted }, gossip }: LeaderInput): boolean {
  const reported = lastGranted && gossip.get(lastGranted.holder)?.gossip;
  return reported?.role === "stopped" && tokensEqual(reported.endOf ?? null, lastGranted?.token ?? null);
}
