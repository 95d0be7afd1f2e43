/** Explains why the leader waits for an election, for a node to open or for the primary to return. The texts appear in the log and the status. */

import type { Millis, NodeId } from "../../raft/types.js";
import { describeSet, hasSet, neededPositions } from "../durability/rules.js";
import type { Recruit } from "../state/promotion.js";
import { currentHolder, isReleased, nodeName, promotionOf, unclaimedPermit } from "../state/queries.js";
import { tokensEqual } from "../values/token.js";
import { describeObstacles } from "./collations.js";
import type { LeaderInput } from "./decisions.js";
import { elect } from "./election/elect.js";
import { afterFullVolume } from "./full-volume.js";
import {
  aliveElectors,
  hasAlternative,
  heardFromHolder,
  holderName,
  isHolderBack,
  isRestarting,
  isSwitchingOver,
  mayHolderResume,
  retryDelayMs,
} from "./holder.js";
import { longestLeaseMs } from "./lease.js";
import { heardWithin, isStillReplaying } from "./presence.js";
import { howToChooseSingleCopy } from "./quorum/set-change.js";
import { quorumPolicy } from "./quorum/sync-set.js";

/**
 * Do not suggest accepting a loss before this time. A failover that loses nothing can take this long, because it waits
 * for the lease and for a WAL handover.
 */
const usualFailoverMs: Millis = 5000;

/** Begins the text of every wait of an election. Anonymous readers see these texts, so they must quote no error. */
export const noPrimaryYet = "no new primary yet: ";

/** Returns null if the election has a result. If accepting a loss would end the wait, it says so at the lag limit, and to an operator who has asked for the election. */
export function whyNotElected(input: LeaderInput, recruit: Recruit): string | null {
  const election = elect(input, recruit);
  if (election.ready) return null;
  const isRequested = recruit.reason === "operator" || recruit.target !== null;
  const phase = { ...recruit, allowDataLoss: true };
  const wouldLossHelp = () => elect({ ...input, state: { ...input.state, phase } }, phase).ready;
  const isOperatorNeeded = isRequested || election.isOverLagLimit === true;
  const advice = isOperatorNeeded && isOverdue(input) && wouldLossHelp() ? howToAcceptLoss(input, recruit.target) : "";
  return `${noPrimaryYet}${election.why}${advice}`;
}

function isOverdue({ now, outageSinceMs }: LeaderInput): boolean {
  return now - outageSinceMs >= usualFailoverMs;
}

function howToAcceptLoss({ state }: LeaderInput, candidate: NodeId | null): string {
  const option = candidate === null ? "" : ` --candidate ${nodeName(state, candidate)}`;
  return `. To go on at the risk of losing commits, run "pg_replica failover${option} --allow-data-loss"`;
}

export function whyNotOpen(input: LeaderInput): string {
  const { state } = input;
  const name = holderName(input);
  if (!isReleased(state)) {
    return reportedWait(input) ?? `waiting for ${name} to accept writes${acknowledgers(input)}`;
  }
  const next = state.paused
    ? "automatic failover is paused"
    : `promotion is retried at intervals of ${retryDelayMs(input) / 1000} s`;
  const cause = state.history.findLast(({ kind }) => kind === "release")?.text ?? "";
  return `${name} gave up its promotion; ${next}. ${cause}`;
}

export function whyPrimaryIsAwaited(input: LeaderInput): string | null {
  const name = holderName(input);
  if (input.state.paused && isHolderBack(input) && !mayHolderResume(input)) {
    return `${name} has restarted as a standby and is tagged nofailover or in maintenance; automatic failover is paused`;
  }
  const full = !input.state.paused && (isReleased(input.state) || input.silence !== null) && afterFullVolume(input);
  if (full && full.kind === "wait") return `${name} has stopped accepting writes: ${full.why}`;
  if (isReleased(input.state))
    return `${name} has stopped accepting writes; waiting for it: automatic failover is paused`;
  if (isRestarting(input)) return `waiting for ${name} to restart; to replace it now, run "pg_replica failover"`;
  if (unclaimedPermit(input.state) !== null && (input.state.paused || !hasAlternative(input))) {
    return `${name} has shut down; waiting for it: ${whyNobodyElse(input)}`;
  }
  if (input.silence === null) return reportedWait(input);
  if (isSwitchingOver(input)) return `waiting for ${name} to shut down for the switchover`;
  if (!input.state.paused && hasAlternative(input)) {
    const leftMs = Math.max(0, Math.ceil(input.failoverDelayMs - input.silence.observedMs));
    return `${name} has not renewed its lease; a failover begins unless it does within ${leftMs} ms (pg_replica.failover_delay)`;
  }
  return `${name} is not responding as the primary; waiting for it: ${whyNobodyElse(input)}`;
}

/** Describes the wait that the holder currently reports, if any. */
function reportedWait(input: LeaderInput): string | null {
  const { state } = input;
  const reported = heardFromHolder(input)?.gossip.promotionWait;
  if (reported === undefined || !tokensEqual(reported.token, state.current)) return null;
  if (!heardWithin(input, currentHolder(state), longestLeaseMs(state))) return null;
  return `${holderName(input)} was chosen as the primary, but cannot accept writes yet: ${reported.reason}`;
}

function whyNobodyElse(input: LeaderInput): string {
  if (input.state.paused) return "automatic failover is paused";
  const needed = neededPositions(input.state.durability);
  const alive = aliveElectors(input);
  if (alive.length < needed) {
    return `a failover needs ${needed} of the synchronous standbys, and can reach ${alive.length}`;
  }
  return alive.length === 0 ? "no other data node is available" : describeObstacles(input, alive);
}

function acknowledgers(input: LeaderInput): string {
  const { state, now, phaseSinceMs } = input;
  const { durability, current } = state;
  if (!hasSet(durability) || promotionOf(state, current)?.forkLsn === null) return "";
  // Suggest --allow-data-loss, which lets the chosen node commit alone. Not under a quorum policy, where the leader
  // would undo that.
  const wouldLossHelp = (durability.target ?? durability).acks > 0 && quorumPolicy(state) === undefined;
  const isStuck = isOverdue(input) && now - phaseSinceMs > state.leaseMs;
  const set = durability.target ?? durability;
  const replaying = set.members.filter((id) => isStillReplaying(input, id)).map((id) => nodeName(state, id));
  const cause =
    replaying.length === 0 ? "" : `, and the former primary's WAL is still being replayed on ${replaying.join(", ")}`;
  const lastResort = isStuck && wouldLossHelp ? howToAcceptLoss(input, currentHolder(state)) : "";
  const advice = (isStuck && howToChooseSingleCopy(input)) || lastResort;
  return `: its first commit has to reach ${describeSet(state, set)}${cause}${advice}`;
}
