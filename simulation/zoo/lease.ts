/** Bugs of the primary lease (R55 to R58, docs/internals/protocol.md section 4): the leader's side, the holder's, the voters'. */
import { alsoRaft, type Mutant, raft } from "./mutant.js";

export const lease: readonly Mutant[] = [
  raft(
    "lease-on-older-round",
    "protocol 4.2",
    "Whoever has answered within an election timeout counts as having confirmed the newest round.",
    "read-index",
    `return id === s.id ? s.readSequence : s.peerById.get(id)?.ackedRound;`,
    `const peer = s.peerById.get(id);
     const heard = peer !== undefined && s.now - peer.contactMs < s.options.electionTimeoutMs;
     return id === s.id || heard ? s.readSequence : peer?.ackedRound;`,
  ),
  raft(
    "hold-by-maximum",
    "protocol 4.2",
    "The hold takes the largest elapsed time of the votes, and not the smallest.",
    "election",
    `s.grantedElapsedMs = Math.min(s.grantedElapsedMs, m.elapsedMs);`,
    `s.grantedElapsedMs = s.grantedElapsedMs === Number.MAX_SAFE_INTEGER ? m.elapsedMs : Math.max(s.grantedElapsedMs, m.elapsedMs);`,
    alsoRaft(
      "roles",
      `Math.min(s.grantedElapsedMs, s.elapsedSinceAck())`,
      `s.grantedElapsedMs < 1e9 ? Math.max(s.grantedElapsedMs, s.elapsedSinceAck()) : s.elapsedSinceAck()`,
    ),
  ),
  raft(
    "hold-without-own-promise",
    "protocol 4.9",
    "A new leader does not count when it last acknowledged a leader itself.",
    "roles",
    `s.electionElapsedMs = Math.min(s.grantedElapsedMs, s.elapsedSinceAck());`,
    `s.electionElapsedMs = s.grantedElapsedMs;`,
  ),
  raft(
    "hold-by-first-contact",
    "protocol 4.2",
    "A voter tells how long ago it first acknowledged a leader, and not how long ago it did so last.",
    "replication",
    `s.lastAckMs = s.now;`,
    `;`,
  ),
];
