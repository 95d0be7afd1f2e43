/** One Raft node, the public interface of this layer. It dispatches each input to the module that implements the rule. */

import { appendEntry } from "./append.js";
import {
  areAllCampaigning,
  electionTimeout,
  inRestartGrace,
  isSticky,
  onPreVote,
  onPreVoteResponse,
  onRequestVote,
  onRequestVoteResponse,
  onToldRemoved,
  preCampaign,
  requestPreVotes,
  tellIfRemoved,
} from "./election.js";
import { RaftOptionsError } from "./errors.js";
import { proposeConfChange } from "./membership.js";
import { checkOwnDisk, noteDurableTerm } from "./memory.js";
import { forgetOverdueDepartures } from "./peers.js";
import { onReadIndex, onReadIndexResponse, readIndex } from "./read-index.js";
import { advance, hasReady, takeReady, takeUnblocked } from "./ready.js";
import {
  answerStaleLeader,
  noteLeaderContact,
  onAppendEntries,
  onAppendResponse,
  onHeartbeat,
  onHeartbeatResponse,
} from "./replication.js";
import { becomeFollower } from "./roles.js";
import { broadcastHeartbeat, quorumContactMs } from "./send.js";
import { onInstallSnapshot, onInstallSnapshotResponse, reportSnapshot } from "./snapshot.js";
import { type MessageOf, NodeState } from "./state.js";
import { statusOf } from "./status.js";
import { abortOverdueTransfer, onTimeoutNow, transferLeadership, transferToUpToDateVoter } from "./transfer.js";
import type {
  ConfChange,
  LogIndex,
  Message,
  Millis,
  NodeId,
  ProposeResult,
  RaftNode,
  RaftOptions,
  ReadToken,
  Ready,
  Snapshot,
  Status,
  Unblocked,
} from "./types.js";

/** A peer's term may be ahead of ours by at most this much. Larger jumps could exhaust the term numbers (R53). */
const maxTermLead = 2 ** 32;

/**
 * A leader steps down after this many election timeouts without a majority (R23). That is longer than the primary's lease,
 * so followers that return in time can renew it without an election.
 */
const checkQuorumTimeouts = 3;

/**
 * Builds a node from what storage held at start. It comes up as a follower and trusts nothing volatile (R52).
 *
 * @throws RaftOptionsError on options that no node can run with.
 * @throws RaftInvariantError when the persistent state contradicts itself.
 */
export function createRaftNode(options: RaftOptions): RaftNode {
  checkOptions(options);
  return new Node(new NodeState({ ...options }));
}

/**
 * Gives the simulator read-only access to the state without the cost of `status()`, because it checks every node after
 * every event.
 */
export function peek(node: RaftNode): Readonly<NodeState> | null {
  return node instanceof Node ? node.peek() : null;
}

class Node implements RaftNode {
  readonly #s: NodeState;

  constructor(state: NodeState) {
    this.#s = state;
  }

  tick(now: Millis): void {
    const s = this.#s;
    s.observe(now);
    receiveEarlyPreVotes(s);
    if (s.role === "leader") tickLeader(s);
    else if (now >= s.electionDeadlineMs) electionTimeout(s);
    else if (s.role === "preCandidate" && now >= s.heartbeatDeadlineMs) requestPreVotes(s);
  }

  step(message: Message, now: Millis): void {
    this.#s.observe(now);
    receive(this.#s, message);
  }

  propose(data: Uint8Array, now: Millis): ProposeResult {
    const s = this.#s;
    s.observe(now);
    const refusal = proposalRefusal(s);
    if (refusal !== null) return refusal;
    const bytes = s.uncommittedBytes + data.length;
    if (s.uncommittedBytes > 0 && bytes > s.options.maxUncommittedBytes) {
      const message = `${bytes} bytes would be uncommitted, but the limit is ${s.options.maxUncommittedBytes}: try again later`;
      return { ok: false, reason: "busy", message };
    }
    const index = s.log.lastIndex + 1;
    appendEntry(s, { term: s.term, index, type: "data", data: new Uint8Array(data) });
    s.appendsDue = true;
    return { ok: true, term: s.term, index };
  }

  proposeConfChange(change: ConfChange, now: Millis): ProposeResult {
    this.#s.observe(now);
    return proposalRefusal(this.#s) ?? proposeConfChange(this.#s, change);
  }

  readIndex(now: Millis): ReadToken {
    this.#s.observe(now);
    return readIndex(this.#s);
  }

  transferLeadership(to: NodeId, now: Millis): void {
    this.#s.observe(now);
    transferLeadership(this.#s, to);
  }

  campaign(now: Millis): void {
    this.#s.observe(now);
    if (this.#s.role !== "leader" && this.#s.promotable()) preCampaign(this.#s);
    receiveEarlyPreVotes(this.#s);
  }

  reportUnreachable(peer: NodeId): void {
    const s = this.#s;
    if (s.role === "leader") {
      const progress = s.peerById.get(peer);
      if (progress?.state === "replicate") progress.becomeProbe();
      return;
    }
    if (s.leader === 0 || s.leader !== peer || s.stickinessWaived) return;
    const deadline = s.electionDeadlineMs;
    // Use a short timer for the next three campaigns, in case the first ones collide.
    s.shortTimersLeft = 3;
    s.stickinessWaived = true;
    s.drawElectionTimer();
    s.electionDeadlineMs = Math.min(s.electionDeadlineMs, deadline);
  }

  reportReachable(peer: NodeId, now: Millis): void {
    const s = this.#s;
    s.observe(now);
    if (s.role !== "leader" || !s.peerById.has(peer)) return;
    // Treat this as a tick, so that a leader whose time is up steps down instead.
    s.heartbeatDeadlineMs = now;
    tickLeader(s);
  }

  retime(timings: Pick<RaftOptions, "electionTimeoutMs" | "heartbeatIntervalMs">, now: Millis): void {
    const s = this.#s;
    s.observe(now);
    checkTimings(timings);
    s.options = { ...s.options, ...timings };
    s.retimedAtMs = now;
    if (s.role === "leader") s.heartbeatDeadlineMs = now;
    else s.drawElectionTimer();
  }

  reportSnapshot(peer: NodeId, outcome: "installed" | "failed"): void {
    reportSnapshot(this.#s, peer, outcome);
  }

  hasReady(): boolean {
    return hasReady(this.#s);
  }

  ready(): Ready {
    return takeReady(this.#s);
  }

  takeUnblocked(): Unblocked | null {
    return takeUnblocked(this.#s);
  }

  advance(ready: Ready): void {
    advance(this.#s, ready);
  }

  compact(upTo: LogIndex, data?: Uint8Array): Snapshot {
    return this.#s.log.compact(upTo, data === undefined ? new Uint8Array(0) : new Uint8Array(data));
  }

  status(): Status {
    return statusOf(this.#s);
  }

  peek(): Readonly<NodeState> {
    return this.#s;
  }
}

function tickLeader(s: NodeState): void {
  // Without responses from a majority, another leader may have been elected, so stop accepting proposals (R23).
  if (s.now - Math.max(quorumContactMs(s), s.retimedAtMs) >= checkQuorumTimeouts * s.options.electionTimeoutMs) {
    becomeFollower(s, s.term, 0);
    // Campaign soon. This node may be the only one whose log can win, so it must be asking when the others return.
    s.electionDeadlineMs = s.now + s.options.heartbeatIntervalMs;
    return;
  }
  // A stalled leader transfers leadership once the others commit without it. If they cannot, no other leader would do better (R28).
  if (applyBlockedMs(s) >= s.options.electionTimeoutMs) {
    transferToUpToDateVoter(s);
    becomeFollower(s, s.term, 0);
    return;
  }
  abortOverdueTransfer(s);
  forgetOverdueDepartures(s);
  if (s.now >= s.heartbeatDeadlineMs && !s.heartbeatQueued) broadcastHeartbeat(s);
}

/** How long the outstanding write has kept this leader from applying a committed entry. */
function applyBlockedMs({ inFlight, log, now }: NodeState): Millis {
  if (inFlight === null || log.applied === log.commit) return 0;
  inFlight.blocksApplySinceMs ??= now;
  return now - inFlight.blocksApplySinceMs;
}

function proposalRefusal(s: NodeState): ProposeResult | null {
  if (s.role !== "leader") {
    const whom = s.leader === 0 ? "no leader is known" : `node ${s.leader} leads`;
    return { ok: false, reason: "not-leader", message: `this node is not the leader in term ${s.term}: ${whom}` };
  }
  if (s.transferTarget === 0) return null;
  const message = `leadership is being transferred to node ${s.transferTarget}`;
  return { ok: false, reason: "transferring", message };
}

/** Handles the message's term first, and then its content. */
function receive(s: NodeState, m: Message): void {
  if (m.to !== s.id || m.from === s.id || m.term > s.term + maxTermLead) return;
  checkOwnDisk(s, m);
  noteDurableTerm(s, m);
  if ((m.type === "PreVote" || m.type === "RequestVote") && ignoresVoteRequest(s, m)) {
    if (m.type === "PreVote" && inRestartGrace(s)) {
      s.earlyPreVotes.set(m.from, m);
      receiveEarlyPreVotes(s);
    }
    tellIfRemoved(s, m);
    return;
  }
  if ((m.type === "PreVoteResponse" || m.type === "RequestVoteResponse") && m.removedAt !== undefined) {
    onToldRemoved(s, m.removedAt);
  }
  if (m.term > s.term && !isHypothetical(m)) becomeFollower(s, m.term, isFromLeader(m) ? m.from : 0);
  if (m.term < s.term) answerStale(s, m);
  else dispatch(s, m);
}

/**
 * Handle the deferred requests as if the network had delayed them. Their senders have used up their short timers, and
 * would otherwise retry only after one or two full election timeouts.
 */
function receiveEarlyPreVotes(s: NodeState): void {
  if (s.earlyPreVotes.size === 0) return;
  s.hasHeardAllVoters ||= areAllCampaigning(s);
  if (inRestartGrace(s)) return;
  for (const m of s.earlyPreVotes.values()) receive(s, m);
  s.earlyPreVotes.clear();
}

function ignoresVoteRequest(s: NodeState, m: MessageOf<"PreVote"> | MessageOf<"RequestVote">): boolean {
  if (m.type === "RequestVote" && m.transfer) return false;
  // Stickiness does not apply to a request from the leader itself, which must have stepped down.
  return inRestartGrace(s) || (m.term > s.term && m.from !== s.leader && isSticky(s));
}

/** A pre-vote, and a response that grants it, carry a term that no node has entered yet (R6). */
function isHypothetical(m: Message): boolean {
  return m.type === "PreVote" || (m.type === "PreVoteResponse" && m.granted);
}

function isFromLeader(m: Message): boolean {
  return m.type === "AppendEntries" || m.type === "Heartbeat" || m.type === "InstallSnapshot";
}

function answerStale(s: NodeState, m: Message): void {
  if (isFromLeader(m)) answerStaleLeader(s, m.from);
  else if (m.type === "PreVote") onPreVote(s, m);
  else if (m.type === "RequestVote") onRequestVote(s, m);
}

function dispatch(s: NodeState, m: Message): void {
  switch (m.type) {
    case "AppendEntries":
      followLeader(s, m.from);
      onAppendEntries(s, m);
      return;
    case "AppendEntriesResponse":
      onAppendResponse(s, m);
      return;
    case "Heartbeat":
      followLeader(s, m.from);
      onHeartbeat(s, m);
      return;
    case "HeartbeatResponse":
      onHeartbeatResponse(s, m);
      return;
    case "InstallSnapshot":
      followLeader(s, m.from);
      onInstallSnapshot(s, m);
      return;
    case "InstallSnapshotResponse":
      onInstallSnapshotResponse(s, m);
      return;
    case "RequestVote":
      onRequestVote(s, m);
      return;
    case "RequestVoteResponse":
      onRequestVoteResponse(s, m);
      return;
    case "PreVote":
      onPreVote(s, m);
      return;
    case "PreVoteResponse":
      onPreVoteResponse(s, m);
      return;
    case "TimeoutNow":
      onTimeoutNow(s, m);
      return;
    case "ReadIndex":
      onReadIndex(s, m);
      return;
    case "ReadIndexResponse":
      onReadIndexResponse(s, m);
      return;
    default:
      m satisfies never;
  }
}

/** Handles a message from this term's leader, becoming its follower if necessary. */
function followLeader(s: NodeState, from: NodeId): void {
  if (s.role !== "follower" && s.role !== "leader") becomeFollower(s, s.term, from);
  noteLeaderContact(s, from);
}

function checkOptions(options: RaftOptions): void {
  const { id, maxInflightAppends } = options;
  if (!Number.isSafeInteger(id) || id < 1) throw new RaftOptionsError(`id ${id} is not a safe integer >= 1`);
  checkTimings(options);
  if (!Number.isSafeInteger(maxInflightAppends) || maxInflightAppends < 1) {
    throw new RaftOptionsError(`maxInflightAppends ${maxInflightAppends} must be an integer >= 1`);
  }
}

function checkTimings(timings: Pick<RaftOptions, "electionTimeoutMs" | "heartbeatIntervalMs">): void {
  const { electionTimeoutMs, heartbeatIntervalMs } = timings;
  if (heartbeatIntervalMs > 0 && heartbeatIntervalMs < electionTimeoutMs) return;
  throw new RaftOptionsError(
    `heartbeatIntervalMs ${heartbeatIntervalMs} must be positive and less than electionTimeoutMs ${electionTimeoutMs}`,
  );
}
