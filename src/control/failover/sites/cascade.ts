/**
 * Chooses the upstream of a standby tagged `replicatefrom`. Nodes are ranked by their depth in the configured tree and
 * stream only from a lower rank, so they cannot form a loop, however stale their gossip is.
 */
import type { Millis, NodeId } from "../../../raft/types.js";
import type { HeardGossip } from "../../peers/heard.js";
import type { ControlState } from "../../state/control-state.js";
import type { Member } from "../../state/member.js";
import { inSameSite } from "../../state/policy.js";
import { currentHolder, memberById, nodeName } from "../../state/queries.js";
import type { Lsn } from "../../values/lsn.js";
import { compareLsn } from "../../values/lsn.js";
import { tokensEqual } from "../../values/token.js";

export interface CascadeInput {
  readonly state: ControlState;
  readonly selfId: NodeId;
  readonly gossip: HeardGossip;
  readonly now: Millis;
  readonly replayLsn: Lsn;
  /** Standbys that this node recently failed to stream from. */
  readonly failed: readonly NodeId[];
}

/** Tries the named node, then its own site, then the named node's upstreams. Undefined means the primary. */
export function cascadeUpstream(input: CascadeInput): Member | undefined {
  const { state, selfId } = input;
  const self = memberById(state, selfId);
  // Commits wait for a newly tagged node until it has left the synchronous set.
  if (self?.tags.replicatefrom === undefined || state.durability.members.includes(selfId)) return undefined;
  const ancestors = ancestorsOf(state, self);
  const byRank = (a: Member, b: Member) => ancestorsOf(state, a).length - ancestorsOf(state, b).length || a.id - b.id;
  const neighbors = state.members.filter((other) => inSameSite(other, self) && byRank(other, self) < 0).sort(byRank);
  const holder = currentHolder(state);
  const found = [...ancestors.slice(0, 1), ...neighbors, ...ancestors.slice(1)].find(
    (member) => member.id === holder || canServe(input, member),
  );
  return found?.id === holder ? undefined : found;
}

/** Follows the tags upwards, nearest first. The primary's tag is ignored, and so is that of the lowest ID in a ring. */
function ancestorsOf(state: ControlState, member: Member): Member[] {
  const chain = [member];
  for (let last = member; last.id !== currentHolder(state);) {
    const next = state.members.findLast(({ name }) => name === last.tags.replicatefrom);
    if (next === undefined) break;
    if (chain.includes(next)) {
      const root = Math.min(...chain.slice(chain.indexOf(next)).map(({ id }) => id));
      return chain.slice(1, chain.findIndex(({ id }) => id === root) + 1);
    }
    chain.push(next);
    last = next;
  }
  return chain.slice(1);
}

/** The marker proves that the standby's WAL is the current primary's. */
function canServe(input: CascadeInput, { id, maintenance }: Member): boolean {
  const heard = input.gossip.get(id);
  if (heard === undefined || input.now - heard.receivedAtMs > input.state.leaseMs) return false;
  const { state, token, oldestLsn } = heard.gossip;
  if (state !== "streaming" || !tokensEqual(token, input.state.current)) return false;
  const hasWal = compareLsn(oldestLsn ?? "0/0", input.replayLsn) <= 0;
  return hasWal && maintenance === undefined && !input.failed.includes(id) && !streamsFromSelf(input, id);
}

/** After a change of tags, a node that is now ranked lower may not have left this one yet. */
function streamsFromSelf({ state, selfId, gossip }: CascadeInput, id: NodeId): boolean {
  const upstreams = new Map([...gossip.values()].map((heard) => [heard.gossip.name, heard.gossip.upstream]));
  const path = new Set([nodeName(state, id)]);
  for (const name of path) path.add(upstreams.get(name) ?? name);
  return path.has(nodeName(state, selfId));
}
