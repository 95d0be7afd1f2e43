/** The fields of a Raft node that are checked after every event, read without the deep copy that `status()` makes. */
import { peek } from "../../../src/raft/node.js";
import type { Configuration, LogIndex, NodeId, RaftNode, Role, Term } from "../../../src/raft/types.js";

export class RaftView {
  role: Role = "follower";
  term: Term = 0;
  vote: NodeId | 0 = 0;
  commit: LogIndex = 0;
  applied: LogIndex = 0;
  firstIndex: LogIndex = 0;
  lastIndex: LogIndex = 0;
  lastTerm: Term = 0;
  config: Configuration = { voters: [], votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false };

  configIndex: LogIndex = 0;

  /** True if a configuration after `index`, committed or not, is in effect. */
  configurationAfter(index: LogIndex): boolean {
    return this.configIndex > index;
  }

  take(raft: RaftNode): void {
    const state = peek(raft);
    const log = state === null ? { ...raft.status(), configIndex: 0 } : state.log;
    const { role, term, vote } = state ?? raft.status();
    this.role = role;
    this.term = term;
    this.vote = vote;
    this.commit = log.commit;
    this.applied = log.applied;
    this.firstIndex = log.firstIndex;
    this.lastIndex = log.lastIndex;
    this.lastTerm = log.lastTerm;
    this.config = log.config;
    this.configIndex = log.configIndex;
  }
}
