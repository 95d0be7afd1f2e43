/** What a leader sends to its followers: entries, snapshots and heartbeats. */

import { holdingsOf } from "./memory.js";
import type { Progress } from "./progress.js";
import type { NodeState } from "./state.js";

export function broadcastAppend(s: NodeState): void {
  for (const peer of s.peers) replicateTo(s, peer, false);
}

/**
 * Sends what the follower lacks, as far as its window goes. With `evenEmpty` at least one message goes out (unless it
 * is paused): it carries a new commit index, or it finds out whether what is in flight was lost (R16).
 */
export function replicateTo(s: NodeState, peer: Progress, evenEmpty: boolean): void {
  let sendEmpty = evenEmpty;
  while (sendAppend(s, peer, sendEmpty)) {
    sendEmpty = false;
    if (peer.state !== "replicate") return;
  }
}

function sendAppend(s: NodeState, peer: Progress, evenEmpty: boolean): boolean {
  if (peer.state === "snapshot" || (peer.state === "probe" && peer.probePaused)) return false;
  const prevIndex = peer.next - 1;
  const prevTerm = s.log.term(prevIndex);
  if (prevTerm === undefined) {
    sendSnapshot(s, peer);
    return false;
  }
  const entries = peer.windowFull ? [] : s.log.slice(peer.next, s.options.maxBytesPerAppend);
  if (entries.length === 0 && !evenEmpty) return false;
  const { commit } = s.log;
  s.send({ type: "AppendEntries", from: s.id, to: peer.id, term: s.term, prevIndex, prevTerm, entries, commit });
  peer.sentAppend(entries.length, Math.min(commit, prevIndex + entries.length));
  return true;
}

/** Heartbeats carry no more commit index than the follower is known to match (R13), and the newest read round. */
export function broadcastHeartbeat(s: NodeState): void {
  s.heartbeatDeadlineMs = s.now + s.options.heartbeatIntervalMs;
  s.heartbeatQueued = true;
  const holdings = holdingsOf(s);
  for (const peer of s.peers) {
    s.send({
      type: "Heartbeat",
      from: s.id,
      to: peer.id,
      term: s.term,
      commit: Math.min(peer.match, s.log.commit),
      round: s.readSequence,
      reachedTerm: s.remembered.get(peer.id)?.term ?? 0,
      heldIndex: peer.match,
      holdings,
    });
  }
}

function sendSnapshot(s: NodeState, peer: Progress): void {
  const { snapshot } = s.log;
  s.send({ type: "InstallSnapshot", from: s.id, to: peer.id, term: s.term, snapshot });
  peer.sentSnapshot(snapshot.index, s.now);
}
