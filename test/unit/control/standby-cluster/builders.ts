/** Builders for the tests of standby clusters. */

import type { Gossip } from "../../../../src/control/peers/gossip.js";
import type { Heard } from "../../../../src/control/peers/heard.js";
import type { WalHistory } from "../../../../src/control/standby-cluster/history.js";
import type { RemoteServer } from "../../../../src/control/standby-cluster/upstream.js";
import type { Member } from "../../../../src/control/state/member.js";
import type { Token } from "../../../../src/control/values/token.js";
import { type Cluster, gossip, steadyCluster } from "../fixtures.js";

export const upstream = { dsn: "host=up", slot: "standby", restoreCommand: null };
export const foreign: Token = { term: 50, index: 9 };
export const current = ({ state }: Cluster) => state.current as Token;

export function standbyCluster(): Cluster {
  const cluster = steadyCluster();
  cluster.apply({ type: "setUpstream", from: cluster.first, upstream, discardsHistory: true, text: "" });
  cluster.apply({ type: "standbyLeader", from: current(cluster), node: 1, text: "" });
  return cluster;
}

export function promoted(planned: boolean): Cluster {
  const cluster = standbyCluster();
  cluster.apply({
    type: "promoteCluster",
    from: current(cluster),
    node: 1,
    marker: foreign,
    timeline: 4,
    lsn: "0/400",
    planned,
    text: "",
  });
  return cluster;
}

/** `history(3, "0/500", [1, "0/100"], [2, "0/200"])` is at 0/500 on timeline 3. */
export function history(timeline: number, lsn: string, ...forks: Array<[number, string]>): WalHistory {
  return { timeline, lsn, ancestors: forks.map(([ancestor, at]) => ({ timeline: ancestor, lsn: at })) };
}

export function server(change: Partial<RemoteServer> = {}): RemoteServer {
  const facts = {
    name: "up:5432",
    dsn: "host=up",
    major: 15,
    systemIdentifier: steadyCluster().state.systemIdentifier,
  };
  const role = { inRecovery: false, isWritable: true, waitsForAnyStandby: false, cluster: null };
  return { ...facts, ...role, history: history(1, "0/900"), oldestLsn: "0/0", ...change };
}

export function heard(...reported: Array<Partial<Gossip> | null>): Map<number, Heard> {
  const standby = { role: "standby", state: "streaming", timeline: 1, receiveLsn: null } as const;
  return new Map(
    reported.flatMap((change, index) =>
      change === null
        ? []
        : [
            [
              index + 1,
              { receivedAtMs: 10_000, positionAtMs: 10_000, gossip: gossip(index + 1, { ...standby, ...change }) },
            ],
          ],
    ),
  );
}

export function tagNofailover(cluster: Cluster, id: number): Cluster {
  const member = cluster.state.members.find((one) => one.id === id) as Member;
  cluster.apply({ type: "updateMember", member: { ...member, tags: { ...member.tags, nofailover: true } } });
  return cluster;
}
