import assert from "node:assert/strict";
import { test } from "node:test";
import type { Handicap } from "../../../../src/control/failover/handicap.js";
import type { Gossip } from "../../../../src/control/peers/gossip.js";
import {
  checkStreams,
  type Pursuit,
  pursue,
  type SuccessorInput,
  successorsOf,
} from "../../../../src/control/server/successors.js";
import type { Member } from "../../../../src/control/state/member.js";
import { gossip, quorumCluster, steadyCluster, tags } from "../fixtures.js";

type Reported = Record<number, Partial<Gossip> | "silent">;

/** Node 1 is the primary. It writes one byte a second, and a standby keeps up unless the test says otherwise. */
function primaryOf(nodes: number, members: Record<number, Partial<Member>> = {}, cascaded: number[] = []) {
  const cluster = steadyCluster(["a", "b", "c", "d", "e"].slice(0, nodes));
  const state = { ...cluster.state, members: cluster.state.members.map((one) => ({ ...one, ...members[one.id] })) };
  let pursuits = new Map<number, Pursuit>();
  let seconds = 0;
  const lsnAt = (second: number) => `0/${(0x1000 + second).toString(16).toUpperCase()}`;
  const inputWith = (reported: Reported): SuccessorInput => ({
    state,
    selfId: 1,
    voters: state.members.map(({ id }) => id),
    now: 1000 * seconds,
    flushLsn: lsnAt(seconds),
    reported: (id) => {
      const change = reported[id];
      return change === "silent"
        ? undefined
        : gossip(id, { token: cluster.first, receiveLsn: lsnAt(seconds), ...change });
    },
    isCascaded: (id) => cascaded.includes(id),
    handicapOf: (): Handicap => "fit",
  });
  return {
    lsnAgo: (ago: number) => lsnAt(seconds - ago),
    run(forSeconds: number, reported: Reported = {}) {
      for (let step = 0; step < forSeconds; step++) {
        seconds += 1;
        pursuits = pursue(inputWith(reported), pursuits);
      }
      return successorsOf(inputWith(reported), pursuits);
    },
    check(reported: Reported, isUsed: boolean) {
      return checkStreams(inputWith(reported), successorsOf(inputWith(reported), pursuits), { isUsed, refused: [] });
    },
  };
}

const waitsFor = (members: number[], forConsumers: number, forPublishers = forConsumers) => ({
  members,
  forConsumers,
  forPublishers,
});
const witness = { 3: { kind: "witness" } } as const;
const stuck = { 2: { state: "in recovery", receiveLsn: "0/200" } } as const;

test("enough standbys are required that every election hears from one of them", () => {
  assert.deepEqual(primaryOf(1).run(1), waitsFor([], 0));
  assert.deepEqual(primaryOf(3, witness).run(1), waitsFor([2], 1));
  assert.deepEqual(primaryOf(3).run(1), waitsFor([2, 3], 1));
  assert.deepEqual(primaryOf(4).run(1), waitsFor([2, 3, 4], 1));
  assert.deepEqual(primaryOf(5).run(1), waitsFor([2, 3, 4, 5], 2));
});

test("a standby that cannot be promoted does not count", () => {
  const nofailover = { tags: { ...tags, nofailover: true } };
  assert.deepEqual(primaryOf(3, { 2: nofailover }).run(1), waitsFor([3], 1));
  assert.deepEqual(primaryOf(5, { 2: nofailover }).run(1), waitsFor([3, 4, 5], 2));
  const primary = primaryOf(3, witness);
  primary.run(1);
  assert.deepEqual(primary.run(1, { 2: { state: "rejoining" } }), waitsFor([], 0));
});

test("cascaded standbys are waited for only if there are no others", () => {
  assert.equal(primaryOf(5, {}, [3, 4, 5]).run(1).forConsumers, 1);
  assert.deepEqual(primaryOf(3, { 2: { tags: { ...tags, nofailover: true } } }, [3]).run(1), waitsFor([3], 1));
});

test("a new primary does not wait for its dead predecessor", () => {
  assert.deepEqual(primaryOf(3, witness).run(1, { 2: "silent" }), waitsFor([], 0));
});

test("a standby that dies is left out after 10 s, and counts again when it has caught up", () => {
  const primary = primaryOf(3, witness);
  primary.run(1);
  assert.deepEqual(primary.run(10, { 2: "silent" }), waitsFor([2], 1));
  assert.deepEqual(primary.run(1, { 2: "silent" }), waitsFor([], 0));
  assert.deepEqual(primary.run(2), waitsFor([2], 1));
});

test("a running standby that receives nothing holds consumers for 10 s and confirmations for 5 minutes", () => {
  const primary = primaryOf(3, witness);
  primary.run(1);
  assert.deepEqual(primary.run(10, stuck), waitsFor([2], 1));
  assert.deepEqual(primary.run(289, stuck), waitsFor([2], 0, 1));
  assert.deepEqual(primary.run(1, stuck), waitsFor([], 0));
});

test("a standby that stays 20 s behind does not stall consumers each time it advances", () => {
  const primary = primaryOf(3, witness);
  primary.run(1);
  primary.run(20, stuck);
  for (let second = 0; second < 60; second++)
    assert.deepEqual(primary.run(1, { 2: { receiveLsn: primary.lsnAgo(20) } }), waitsFor([2], 0, 1));
});

test("a position under another marker is no progress", () => {
  assert.equal(primaryOf(3, witness).run(12, { 2: { token: null, receiveLsn: "1/0" } }).forConsumers, 0);
});

test("doctor warns if logical replication is in use and goes on without its standbys", () => {
  const primary = primaryOf(3, witness);
  primary.run(1);
  assert.deepEqual(primary.check({}, true), []);
  primary.run(11, stuck);
  assert.deepEqual(primary.check(stuck, false), []);
  assert.equal(primary.check(stuck, true)[0]?.fix, "Restore replication to b.");
  assert.deepEqual(primaryOf(1).check({}, true), []);
});

test("a standby that is shutting down is not waited for once it is late", () => {
  const primary = primaryOf(3, witness);
  primary.run(1);
  primary.run(11, stuck);
  assert.deepEqual(primary.run(1, { 2: { ...stuck[2], state: "stopping" } }), waitsFor([], 0));
});

test("a standby without a receive position keeps up by its replay position", () => {
  const primary = primaryOf(3, witness);
  const restoring = () => ({ 2: { state: "in recovery", receiveLsn: null, replayLsn: primary.lsnAgo(0) } }) as const;
  for (let second = 0; second < 20; second++) assert.deepEqual(primary.run(1, restoring()), waitsFor([2], 1));
});

/** Node 1 is the primary, and every standby keeps up. */
function inputOf({ state }: ReturnType<typeof steadyCluster>, voters: number[]): SuccessorInput {
  const reported = (id: number) => gossip(id, { token: state.current });
  return {
    state,
    selfId: 1,
    voters,
    now: 0,
    flushLsn: "0/200",
    reported,
    isCascaded: () => false,
    handicapOf: (): Handicap => "fit",
  };
}

test("a learner does not count, because no election reads its position", () => {
  const input = inputOf(steadyCluster(), [1, 2]);
  assert.deepEqual(successorsOf(input, pursue(input, new Map())), waitsFor([2], 1));
});

test("a standby with a handicap counts only if no standby without one keeps up", () => {
  const successors = (handicaps: Record<number, Handicap>, late?: number) => {
    const input = { ...inputOf(steadyCluster(), [1, 2, 3]), handicapOf: ({ id }: Member) => handicaps[id] ?? "fit" };
    const pursuits = [...pursue(input, new Map())].map(([id, one]) => [id, { ...one, isLate: id === late }] as const);
    return successorsOf(input, new Map(pursuits));
  };
  assert.deepEqual(successors({ 2: "other-collation" }), waitsFor([3], 1));
  assert.deepEqual(successors({ 2: "other-collation", 3: "unfit" }), waitsFor([3], 1));
  assert.deepEqual(successors({ 2: "unfit", 3: "unfit" }), waitsFor([2, 3], 1));
  assert.deepEqual(successors({ 2: "other-collation" }, 3), waitsFor([2, 3], 1));
});

test("doctor does not warn about lagging standbys while the quorum guarantee is in force", () => {
  const warnings = (cluster: ReturnType<typeof steadyCluster>) =>
    checkStreams(inputOf(cluster, [1, 2, 3]), waitsFor([], 0), { isUsed: true, refused: [] }).length;
  assert.equal(warnings(steadyCluster()), 1);
  assert.equal(warnings(quorumCluster()), 0);
});
