import { acknowledge, answeringPeer } from "./replication.js";
import { replicateTo } from "./send.js";
import type { MessageOf, NodeState } from "./state.js";
import type { NodeId } from "./types.js";

export function onInstallSnapshot(s: NodeState, m: MessageOf<"InstallSnapshot">): void {
  const { log } = s;
  const { snapshot } = m;
  if (snapshot.index > log.commit) {
    // A matching entry proves that all earlier ones match, so the log can be kept.
    if (log.term(snapshot.index) === snapshot.term) log.commitTo(snapshot.index);
    else log.restore(snapshot);
  }
  s.sendAfterPersist({
    type: "InstallSnapshotResponse",
    from: s.id,
    to: m.from,
    term: s.term,
    matchIndex: log.commit,
  });
}

export function onInstallSnapshotResponse(s: NodeState, m: MessageOf<"InstallSnapshotResponse">): void {
  const peer = answeringPeer(s, m.from);
  if (peer !== undefined) acknowledge(s, peer, m.matchIndex);
}

/**
 * Handles the transport's report on a snapshot in flight. The follower's own response is more precise and may arrive
 * first.
 */
export function reportSnapshot(s: NodeState, id: NodeId, outcome: "installed" | "failed"): void {
  const peer = s.peerById.get(id);
  if (s.role !== "leader" || peer === undefined || peer.state !== "snapshot") return;
  if (outcome === "installed") {
    peer.becomeProbe();
    replicateTo(s, peer, true);
    return;
  }
  peer.snapshotFailed();
  // Do not retry until a heartbeat response shows that the follower is reachable.
  peer.probePaused = true;
}
