/** Builders for the inputs of the leader's decisions. The time is 100000, as in `leaderInput`. */
import assert from "node:assert/strict";
import { decideLeader } from "../../../src/control/failover/leader.js";
import type { Gossip } from "../../../src/control/peers/gossip.js";
import { type HeardGossip, hear } from "../../../src/control/peers/heard.js";
import type { Report } from "../../../src/control/state/promotion.js";
import { memberById } from "../../../src/control/state/queries.js";
import type { Tags } from "../../../src/control/state/tags.js";
import type { Lsn } from "../../../src/control/values/lsn.js";
import type { Token } from "../../../src/control/values/token.js";
import { type Cluster, gossip, leaderInput } from "./fixtures.js";

export type Change = NonNullable<Parameters<typeof leaderInput>[1]>;

export const now = 100_000;
export const down: Report = { kind: "unable", why: "down" };

export function retag(cluster: Cluster, id: number, change: Partial<Tags>): void {
  const member = memberById(cluster.state, id);
  assert.ok(member);
  cluster.apply({ type: "updateMember", member: { ...member, tags: { ...member.tags, ...change } } });
}

export function pause(cluster: Cluster, paused = true): void {
  cluster.apply({ type: "pause", paused });
}

/** Releases the newest granted token. */
export function release(cluster: Cluster, shutdownLsn: Lsn | null = null, text = ""): void {
  cluster.apply({ type: "release", token: cluster.state.lastGranted?.token as Token, shutdownLsn, text });
}

/** A failover to `node` as far as the grant. */
export function grantTo(cluster: Cluster, node: number, parent: Token | null): Token {
  cluster.begin();
  const token = cluster.promote(node, parent);
  cluster.grant();
  return token;
}

export function heard(reported: Record<number, Partial<Gossip>>, agoMs = 10): HeardGossip {
  return new Map(
    Object.entries(reported).map(([id, one]) => [+id, hear(gossip(+id, one), +id, new Map(), now - agoMs)]),
  );
}

/** The gossip of an agent that heard the primary of `token` to the end, and whose last commit was at 0/200. */
export function sighted(token: Token): Partial<Gossip> {
  return { sighting: { token, marks: [{ lsn: "0/200", afterMs: 0, byMs: 0 }], workedMs: 0, isUntilOutage: true } };
}

export function reports(given: Record<number, Report>): ReadonlyMap<number, Report> {
  return new Map(Object.entries(given).map(([id, report]) => [+id, report]));
}

/** Raft progress in which only these nodes respond. */
export function responding(...ids: number[]) {
  return { progress: ids.map((id) => ({ id, match: 50, recentActive: true })) };
}

/** The leader's decision in short: the proposal, the transfer, or the reason for waiting. */
export function decide({ state }: Cluster, change: Change = {}): string {
  const action = decideLeader(leaderInput(state, change));
  if (action.type === "transfer") return `transfer to ${action.to}`;
  if (action.type !== "propose") return action.text;
  const { command } = action;
  if (command.type === "begin") return `begin ${command.reason}${command.target ? ` for ${command.target}` : ""}`;
  return command.type === "promote" ? `promote ${command.node}` : command.type;
}

/** The decision on these reports, after the grace period for other nodes. */
export function elect(cluster: Cluster, given: Record<number, Report>, change: Change = {}): string {
  return decide(cluster, { reports: reports(given), firstReportMs: 0, ...change });
}

/** Like `elect`, but returns the `promote` command, which must be due. */
export function promotion({ state }: Cluster, given: Record<number, Report>, change: Change = {}) {
  const action = decideLeader(leaderInput(state, { reports: reports(given), firstReportMs: 0, ...change }));
  assert.ok(action.type === "propose" && action.command.type === "promote", JSON.stringify(action));
  return action.command;
}
