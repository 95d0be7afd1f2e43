/** Builders for the tests of an election. */
import type { Gossip } from "../../../../../src/control/peers/gossip.js";
import { type HeardGossip, hear } from "../../../../../src/control/peers/heard.js";
import type { Position, Report } from "../../../../../src/control/state/promotion.js";
import type { Token } from "../../../../../src/control/values/token.js";
import { type Cluster, gossip, position } from "../../fixtures.js";
import { now } from "../../leader-fixtures.js";

export const five = ["a", "b", "c", "d", "e"];

/** Every limited wait of the election is over. */
export const late = { phaseSinceMs: 0, outageSinceMs: 0 };

export const leaseEnded = { mayGrant: { ok: true, why: "" } };

export const unfit: Partial<Gossip> = { facts: { cannotBePromoted: true } };

export function at(token: Token | null, lsn: string, more: Partial<Position> = {}): Report {
  return position({ token, lsn, ...more });
}

/** The gossip of a standby that has yet to replay up to `lsn`, on timeline 2. */
export function bound({ state }: Cluster, token: Token, lsn: string): Partial<Gossip> {
  return { walBound: { election: state.current as Token, token, timeline: 2, lsn } };
}

/** The gossip of a primary that has flushed a commit at `commitLsn`. */
export function committed(token: Token, commitLsn: string): Partial<Gossip> {
  return { role: "primary", token, commitLsn, isCommitFlushed: true };
}

/** The gossip of a primary whose server has exited, and whose last commit ends at `lsn`. */
export function crashed(token: Token, lsn: string): Partial<Gossip> {
  return { role: "stopped", state: "stopped", replayLsn: null, endOf: token, lastCommit: { token, lsn } };
}

/** Adds gossip that has just arrived from one node. */
export function thenHeard(before: HeardGossip, id: number, change: Partial<Gossip>): HeardGossip {
  return new Map([...before, [id, hear(gossip(id, change), id, before, now)]]);
}
