import assert from "node:assert/strict";
import { test } from "node:test";
import { failoverOutlook } from "../../../../src/control/diagnosis/outlook.js";
import { electionFacts } from "../../../../src/control/diagnosis/rehearsal.js";
import { memberViews } from "../../../../src/control/diagnosis/view.js";
import type { Gossip } from "../../../../src/control/peers/gossip.js";
import { type Heard, hear } from "../../../../src/control/peers/heard.js";
import { formatLsn } from "../../../../src/control/values/lsn.js";
import { primaryView } from "../../http/fake-view.js";
import { beginSet, gossip, steadyCluster } from "../fixtures.js";

const lsnAt = (second: number) => formatLsn(BigInt(1 + Math.max(0, second)) * 20_000_000n);
const byAge = { maximumLagOnFailover: -1, maximumLagTimeMs: 10_000 };

interface Load {
  readonly cluster?: ReturnType<typeof steadyCluster>;
  /** The primary makes no commit after this second. */
  readonly commitsUntil?: number;
  readonly limits?: typeof byAge;
  readonly reported?: Readonly<Record<number, Partial<Gossip>>>;
}

/** The verdict, from a view that has passed through JSON, after a minute in which the standbys trail a by these seconds. */
function verdict(
  behind: readonly number[],
  { cluster = steadyCluster(), commitsUntil = 60, limits, reported }: Load = {},
) {
  const { state, first: token } = cluster;
  const all = new Map<number, Heard>();
  for (let second = 0; second <= 60; second += 1) {
    const written = { writeLsn: lsnAt(second), commitLsn: lsnAt(Math.min(second, commitsUntil)) };
    const changes: Array<Partial<Gossip>> = [
      { role: "primary", state: "running", lease: { token, remainingMs: 900 }, ...written },
      ...behind.map((lag) => ({ receiveLsn: lsnAt(second - lag), replayLsn: lsnAt(second - lag) })),
    ];
    for (const [at, change] of changes.entries())
      all.set(at + 1, hear(gossip(at + 1, { token, ...change, ...reported?.[at + 1] }), at + 1, all, second * 1000));
  }
  const members = memberViews(state, null, all, 60_000).map((member) => ({ ...member, raftRole: "voter" as const }));
  const view = { ...primaryView({ members, self: limits ?? byAge }), election: electionFacts(state, all, 60_000) };
  const sent = JSON.parse(JSON.stringify(view));
  assert.deepEqual(sent.election.heard[0].commits, all.get(1)?.commits);
  const outlook = failoverOutlook(sent);
  return outlook.ready ? outlook.candidates.join() : outlook.problem;
}

test("doctor applies the election's limit on the age of missing commits", () => {
  assert.equal(verdict([3, 30]), "b");
  assert.match(verdict([30, 30]), /^b would not be promoted: .* pg_replica.maximum_lag_time_on_failover \(10 s\)/);
});

test("doctor does not count WAL without commits as a loss, even under a size limit", () => {
  const limits = { maximumLagOnFailover: 1024, maximumLagTimeMs: -1 };
  assert.equal(verdict([30, 30], { limits, commitsUntil: 20 }), "b,c");
  assert.match(verdict([30, 30], { limits, commitsUntil: 40 }), /pg_replica.maximum_lag_on_failover \(1024\)/);
});

test("doctor does not name a standby that the election would pass over for its collations", () => {
  const libc = (version: string) => ({ collations: { libc: version } });
  assert.equal(
    verdict([0, 0], { reported: { 1: { ...libc("2.36"), reliedOn: [] }, 2: libc("2.41"), 3: libc("2.36") } }),
    "c",
  );
});

test("doctor requires the reports of a synchronous set whose guarantee is not in force yet", () => {
  const cluster = steadyCluster();
  const stopped = { reported: { 3: { role: "stopped", state: "rejoining" } } } as const;
  assert.equal(verdict([0, 0], { cluster, ...stopped }), "b");
  cluster.apply({ type: "durabilityMode", mode: "quorum" });
  beginSet(cluster, [1, 2, 3], 1);
  assert.match(verdict([0, 0], { cluster, ...stopped }), /need 1 more of a, c \(rejoining\)/);
});

test("the facts of an election contain neither the configuration nor keys", () => {
  const config = { version: 1, document: { name: "hunter2" }, earlier: [], atMs: 0, by: "a", summary: "" };
  const state = { ...steadyCluster().state, config, poolerKeys: ["hunter2"] };
  const heard = hear(gossip(1, { config: { version: 1, digest: "hunter2" } }), 1, new Map(), 0);
  assert.doesNotMatch(JSON.stringify(electionFacts(state, new Map([[1, heard]]), 0)), /hunter2/);
});
