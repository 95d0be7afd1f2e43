/**
 * When an agent whose server is down may exit, whether it has outlived that server or votes between two attempts to start it.
 * It also yields to a signal, and to the next agent, which can continue all of its work.
 */
import type { Verdict } from "../lifecycle/verdict.js";
import type { LastCommit } from "./failover/last-commit.js";
import { type Clock, sleep } from "./runtime/clock.js";

type Node = { readonly clock: Clock; readonly lastCommit: LastCommit };

export interface Stay {
  readonly sinceMs: number;
  readonly isVoteNeeded: boolean;
  /** True if the server cannot start before this agent has exited. */
  readonly delaysStart: boolean;
}

/** Time allowed for the first gossip, which connected peers send within milliseconds. */
const firstGossipMs = 1000;
const pollIntervalMs = 200;

export function mayExit({ clock, lastCommit }: Node, { sinceMs, isVoteNeeded, delaysStart }: Stay): boolean {
  if (isVoteNeeded || lastCommit.isSendingWal) return false;
  // An election waits for this server only while an agent on its host answers.
  if (delaysStart || !lastCommit.mayBeAwaited) return true;
  return clock.now() - Math.max(sinceMs, lastCommit.progressAtMs) >= lastCommit.waitMs;
}

/**
 * Resolves with the first verdict that lets this agent exit.
 * @param onBusy called repeatedly while the agent should not be stopped for another attempt
 */
export async function stayBetweenStarts(node: Node, judge: () => Verdict | null, onBusy: () => void): Promise<Verdict> {
  const { clock } = node;
  const stay = { sinceMs: clock.now(), delaysStart: true, isVoteNeeded: false };
  for (; ; await sleep(clock, pollIntervalMs)) {
    const verdict = clock.now() - stay.sinceMs < firstGossipMs ? null : judge();
    if (!mayExit(node, stay)) onBusy();
    else if (verdict !== null) return verdict;
  }
}
