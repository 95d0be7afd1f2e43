// The pure rules of standby clusters.
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { decodeState, encodeState } from "../../../../src/control/consensus/codec.js";
import { withOrigin } from "../../../../src/control/failover/election/ballot.js";
import type { Candidate } from "../../../../src/control/failover/election/evidence.js";
import { decideLeader } from "../../../../src/control/failover/leader.js";
import { decideNode } from "../../../../src/control/failover/node.js";
import { defaultCandidate } from "../../../../src/control/failover/standby-leader.js";
import type { Heard } from "../../../../src/control/peers/heard.js";
import { commonPoints, type WalHistory } from "../../../../src/control/standby-cluster/history.js";
import { ownMarker } from "../../../../src/control/standby-cluster/origin.js";
import {
  chooseSource,
  judgePromotion,
  slotPosition,
  whyLeaderNotClonable,
  whyNoSource,
} from "../../../../src/control/standby-cluster/upstream.js";
import { judgeHistory } from "../../../../src/control/standby-cluster/verdict.js";
import type { Position, Recruit } from "../../../../src/control/state/promotion.js";
import type { HandedOver } from "../../../../src/control/state/standby.js";
import type { Token } from "../../../../src/control/values/token.js";
import { compareTokens } from "../../../../src/control/values/token.js";
import { sampleBefore } from "../../../../src/postgres/standby-cluster/compare-wal.js";
import { upstreamProblem } from "../../../../src/postgres/standby-cluster/input.js";
import { leaderInput, nodeInput, position, steadyCluster } from "../fixtures.js";
import { current, foreign, heard, history, promoted, server, standbyCluster, upstream } from "./builders.js";

describe("the log", () => {
  const demoting = () => {
    const cluster = steadyCluster();
    cluster.apply({ type: "demoteCluster", from: cluster.first, upstream, successor: "west" });
    return cluster;
  };

  test("a demotion takes effect at the release, and names the shutdown position and the successor", () => {
    const cluster = demoting();
    assert.equal(cluster.state.standby?.leader, undefined);
    cluster.apply({ type: "release", token: cluster.first, shutdownLsn: "0/300", text: "" });
    const { standby, promotions, lastGranted } = cluster.state;
    assert.deepEqual(
      [standby?.handedOver?.to, standby?.handedOver?.lsn, promotions, lastGranted],
      ["west", "0/300", [], null],
    );
    assert.deepEqual(decodeState(encodeState(cluster.state)), cluster.state);
  });

  test("a demotion's offer is forgotten once the upstream cannot be the successor", () => {
    const keepsHandover = (...steps: Array<number | "set-upstream">) => {
      const cluster = demoting();
      cluster.apply({ type: "release", token: cluster.first, shutdownLsn: "0/300", text: "" });
      for (const step of steps) {
        if (step === "set-upstream") {
          cluster.apply({ type: "setUpstream", from: current(cluster), upstream, discardsHistory: false, text: "" });
        } else
          cluster.apply({ type: "upstreamTimeline", since: cluster.state.standby?.since as Token, timeline: step });
      }
      assert.deepEqual(decodeState(encodeState(cluster.state)), cluster.state);
      return whyLeaderNotClonable(cluster.state, "a", { timeline: 1, lsn: "0/100" }) !== null;
    };
    assert(keepsHandover("set-upstream"), "the successor's address was corrected");
    assert(keepsHandover("set-upstream", 3), "the successor was promoted");
    assert(!keepsHandover("set-upstream", 2), "a primary on the handover's own timeline is followed");
    assert(!keepsHandover(3, "set-upstream"), "the upstream was changed after the swap");
  });

  test("a primary that crashes during a demotion is replaced, and the cluster keeps its role", () => {
    const cluster = demoting();
    cluster.apply({ type: "release", token: cluster.first, shutdownLsn: null, text: "" });
    const action = decideLeader(leaderInput(cluster.state));
    assert(action.type === "propose" && action.command.type === "begin");
    cluster.apply(action.command);
    assert.deepEqual([cluster.state.standby, cluster.state.handover], [undefined, null]);
  });

  test("a forced demotion stops the primary, whose lease the next grant still waits for", () => {
    const { state } = standbyCluster();
    assert.equal(state.lastGranted?.holder, 1);
    assert.equal(decideNode(nodeInput(state, { selfId: 1, server: { inRecovery: false } })).type, "demote");
  });

  test("a standby cluster begins no failover, and an ordinary one takes no upstream by accident", () => {
    const cluster = standbyCluster();
    const begin = {
      type: "begin",
      reason: "operator",
      target: null,
      waitLsn: null,
      allowDataLoss: true,
      text: "",
    } as const;
    assert.equal(cluster.try({ ...begin, from: current(cluster) }).ok, false);
    const ordinary = steadyCluster();
    assert.equal(
      ordinary.try({ type: "setUpstream", from: ordinary.first, upstream, discardsHistory: false, text: "" }).ok,
      false,
    );
  });

  test("the tokens of a promoted cluster are newer than the upstream's, and keep increasing", () => {
    const cluster = promoted(true);
    const first = current(cluster);
    assert(compareTokens(first, foreign) > 0);
    cluster.apply({
      type: "begin",
      from: first,
      reason: "operator",
      target: null,
      waitLsn: null,
      allowDataLoss: false,
      text: "",
    });
    assert(compareTokens(current(cluster), first) > 0);
    assert.deepEqual(decodeState(encodeState(cluster.state)), cluster.state);
  });
});

describe("the upstream's data", () => {
  test("cannot overtake a forced promotion with a marker that is replayed late", () => {
    const cluster = standbyCluster();
    const at = { node: 1, marker: null, timeline: 1, lsn: "0/10", text: "" };
    cluster.apply({ type: "promoteCluster", from: current(cluster), ...at, planned: false });
    assert.ok(compareTokens(current(cluster), current(promoted(true))) > 0);
  });

  test("a marker counts only after the promotion, on a node that has joined it", () => {
    const nowhere = { pointedAt: null, promotedUnder: null };
    assert.equal(ownMarker(steadyCluster().state, nowhere, foreign), foreign);
    assert.equal(ownMarker(standbyCluster().state, nowhere, foreign), null);
    const cluster = promoted(false);
    const own = current(cluster);
    const joined = { ...nowhere, pointedAt: own };
    assert.equal(ownMarker(cluster.state, joined, own), own);
    assert.equal(ownMarker(cluster.state, joined, foreign), null);
    assert.equal(ownMarker(cluster.state, { ...nowhere, pointedAt: { term: 1, index: 5 } }, own), null);
  });

  test("an election skips nodes on abandoned timelines, and after a planned promotion waits for the last WAL", () => {
    const at = (timeline: number, lsn: string) =>
      ({ member: { id: 2 }, report: position({ token: null, timeline, lsn }) as Position }) as Candidate;
    const [diverged, behind, level] = [at(3, "0/900"), at(4, "0/300"), at(4, "0/400")];
    const recruit = { allowDataLoss: false } as Recruit;
    assert.deepEqual(withOrigin(promoted(true).state, recruit, [diverged, behind, level]), [level]);
    assert.deepEqual(withOrigin(promoted(true).state, recruit, [diverged, behind]), []);
    assert.deepEqual(withOrigin(promoted(true).state, { ...recruit, allowDataLoss: true }, [behind]), [behind]);
    assert.deepEqual(withOrigin(promoted(false).state, recruit, [diverged, behind]), [behind]);
  });
});

describe("comparing histories", () => {
  const source = history(3, "0/500", [1, "0/100"], [2, "0/200"]);
  const judge = (
    own: WalHistory,
    change: { target?: WalHistory; oldestLsn?: string; skip?: number } = {},
    hasArchive = false,
  ) => {
    const { target = own, oldestLsn = "0/0", skip = 0 } = change;
    const shared = commonPoints(own, source)[skip] ?? null;
    return judgeHistory({ own, target, source: server({ history: source, oldestLsn }), shared }, hasArchive).kind;
  };

  test("a node follows up to the switch point, and rewinds past it", () => {
    assert.equal(judge(history(2, "0/200", [1, "0/100"])), "follow");
    assert.equal(judge(history(2, "0/201", [1, "0/100"])), "rewind");
    assert.equal(judge(history(3, "0/150", [1, "0/100"], [2, "0/120"])), "rewind");
  });

  test("equal numbers and switch points do not outweigh different WAL", () => {
    const own = history(3, "0/300", [1, "0/100"], [2, "0/200"]);
    assert.deepEqual([judge(own), judge(own, { skip: 1 }), judge(own, { skip: 3 })], ["follow", "rewind", "rebuild"]);
  });

  test("a node that is ahead keeps its WAL", () => {
    assert.equal(judge({ ...source, lsn: "0/600" }), "wait");
  });

  test("removed WAL requires a copy unless there is an archive", () => {
    const own = history(1, "0/50");
    assert.deepEqual(
      [judge(own, { oldestLsn: "0/60" }), judge(own, { oldestLsn: "0/60" }, true)],
      ["rebuild", "follow"],
    );
  });

  test("the history file of an abandoned timeline requires a restart", () => {
    const own = history(1, "0/50");
    assert.equal(judge(own, { target: history(2, "0/0", [1, "0/100"]) }), "follow");
    assert.equal(judge(own, { target: history(2, "0/0", [1, "0/90"]) }), "restart");
    assert.equal(judge(own, { target: history(4, "0/0", [1, "0/100"]) }), "restart");
  });

  test("the compared WAL stays within its segment, and avoids the padding after a switch", () => {
    assert.deepEqual(sampleBefore(0x100_0040n, 1 << 24), { offset: 0, length: 0x40 });
    assert.deepEqual(sampleBefore(0x110_0000n, 1 << 24), { offset: 0x10_0000 - 32_768, length: 32_768 });
    assert.deepEqual(sampleBefore(0x200_0000n, 1 << 24), { offset: 0, length: 8192 });
  });
});

describe("the standby leader", () => {
  const decide = (reported: Map<number, Heard>, cluster = standbyCluster(), phaseSinceMs = -10_000) => {
    const action = decideLeader({ ...leaderInput(cluster.state), now: 10_000, phaseSinceMs, gossip: reported });
    return action.type === "propose" && action.command.type === "standbyLeader" ? action.command.node : null;
  };

  test("is replaced by the node on the newest timeline with the most WAL", () => {
    assert.equal(decide(heard({ replayLsn: "0/1" }, { replayLsn: "0/2" }, { replayLsn: "0/3" })), null);
    assert.equal(decide(heard(null, { replayLsn: "0/2" }, { replayLsn: "0/3" })), 3);
    assert.equal(decide(heard(null, { replayLsn: "0/2", timeline: 2 }, { replayLsn: "0/3" })), 2);
  });

  test("yields to a newer timeline while it is not streaming", () => {
    const newer = { replayLsn: "0/2", timeline: 2 };
    assert.equal(decide(heard({ replayLsn: "0/3", state: "in recovery" }, newer)), 2);
    assert.equal(decide(heard({ replayLsn: "0/3" }, newer)), null);
  });

  test("has time to connect before it yields to a newer timeline", () => {
    const reported = heard({ replayLsn: "0/3", state: "in recovery" }, { replayLsn: "0/2", timeline: 2 });
    assert.equal(decide(reported, standbyCluster(), 9000), null);
  });

  test("is promoted rather than a node on a discarded timeline, or else the operator must choose", () => {
    const choose = (reported: Map<number, Heard>, handedOverOn: number | null) => {
      const { best, conflict } = defaultCandidate(
        { state: standbyCluster().state, gossip: reported, now: 10_000 },
        handedOverOn,
      );
      return [best?.id, conflict];
    };
    const reported = heard(
      { replayLsn: "0/300", timeline: 3 },
      { replayLsn: "0/50", timeline: 4, state: "in recovery" },
    );
    assert.deepEqual(choose(reported, 3), [1, null]);
    assert.match(String(choose(reported, null)[1]), /0\/50 on timeline 4, .* 0\/300 on timeline 3/);
    const sameNumber = heard({ replayLsn: "0/300" }, { replayLsn: "0/400", state: "in recovery", diverged: true });
    assert.equal(choose(sameNumber, 1)[0], 1);
    assert.match(String(choose(sameNumber, null)[1]), /0\/400 on timeline 1, .* 0\/300 on timeline 1/);
    assert.deepEqual(choose(heard({ replayLsn: "0/300" }, { replayLsn: "0/308" }), null), [1, null]);
    assert.deepEqual(choose(heard(null, { replayLsn: "0/300" }, { replayLsn: "0/308" }), null), [3, null]);
  });

  test("may be a server that rejects connections if no other is left, and then stays", () => {
    const rejecting = { role: "stopped", state: "unreachable", replayLsn: "0/2" } as const;
    assert.equal(decide(heard(null, rejecting, { replayLsn: "0/1" })), 3);
    assert.equal(decide(heard(null, rejecting, rejecting)), 2);
    assert.equal(decide(heard(rejecting, rejecting, rejecting)), null);
  });

  test("stays while it is being rewound, and during a pause", () => {
    const reported = heard({ role: "stopped", state: "rejoining" }, { replayLsn: "0/2" });
    reported.set(1, { ...(reported.get(1) as Heard), rejoiningAtMs: 10_000 });
    assert.equal(decide(reported), null);
    const paused = standbyCluster();
    paused.apply({ type: "pause", paused: true });
    assert.equal(decide(heard(null, { replayLsn: "0/2" }), paused), null);
  });

  test("follows only a writable server of this database that will not wait for it, and no replaced one", () => {
    const cluster = standbyCluster();
    const newer = server({ history: history(2, "0/500", [1, "0/100"]) });
    assert.equal(chooseSource(cluster.state, [server(), newer]), newer);
    for (const change of [{ isWritable: false }, { systemIdentifier: "other" }, { waitsForAnyStandby: true }]) {
      assert.equal(chooseSource(cluster.state, [server(change)]), undefined);
    }
    cluster.apply({ type: "upstreamTimeline", since: cluster.state.standby?.since as Token, timeline: 2 });
    assert.equal(chooseSource(cluster.state, [server()]), undefined);
    cluster.apply({ type: "setUpstream", from: current(cluster), upstream, discardsHistory: false, text: "" });
    assert.notEqual(chooseSource(cluster.state, [server()]), undefined);
  });

  test("keeps the upstream's slot at the last candidate, and gives up on one that stays silent", () => {
    const { state } = standbyCluster();
    const source = history(2, "0/900", [1, "0/500"]);
    const at = (reported: Map<number, Heard>, listeningForMs = 0) =>
      slotPosition({ state, gossip: reported, now: 10_000 }, source, listeningForMs);
    const leader = { timeline: 2, replayLsn: "0/800" };
    assert.equal(at(heard(leader, { replayLsn: "0/300" }, leader)), "0/300");
    assert.equal(at(heard(leader, { replayLsn: "0/600" }, leader)), null);
    assert.deepEqual([at(heard(leader, null, leader)), at(heard(leader, null, leader), 400_000)], [null, "0/800"]);
  });

  test("keeps the upstream's slot for itself whatever its tags, and for nodes in maintenance", () => {
    const { state } = standbyCluster();
    const at = (change: object) => {
      const members = state.members.map((member) => ({ ...member, ...change }));
      const reported = heard({ replayLsn: "0/400" }, { replayLsn: "0/300" }, { replayLsn: "0/400" });
      return slotPosition({ state: { ...state, members }, gossip: reported, now: 10_000 }, history(1, "0/900"), 0);
    };
    assert.equal(at({ maintenance: {} }), "0/300");
    assert.equal(at({ tags: { nofailover: true } }), "0/400");
  });
});

describe("a planned promotion", () => {
  const handedOver: HandedOver = { to: "west", slot: "east", token: foreign, timeline: 2, lsn: "0/300" };
  const demoted = (change: Partial<HandedOver> = {}) => ({
    name: "up",
    inRecovery: true,
    cluster: {
      clusterId: "east",
      role: "standby",
      standbyLeader: null,
      handedOver: { ...handedOver, ...change },
      isConfirmed: true,
    } as const,
  });
  const level = { timeline: 2, lsn: "0/300", marker: foreign };
  const west = { clusterId: "west" };

  test("needs a demotion's offer to this cluster, all of its WAL, and no primary", () => {
    assert.equal(judgePromotion(west, level, [demoted()]).kind, "proven");
    assert.equal(judgePromotion(west, { ...level, lsn: "0/2FF" }, [demoted()]).kind, "replaying");
    assert.equal(judgePromotion(west, level, [demoted({ to: "north" })]).kind, "unproven");
    assert.equal(judgePromotion(west, level, []).kind, "unproven");
    assert.equal(
      judgePromotion(west, level, [demoted(), { name: "b", inRecovery: false, cluster: null }]).kind,
      "writable",
    );
  });

  test("waits for an agent that is restarting, unless another one has answered", () => {
    const silent = { name: "b", inRecovery: true, cluster: null, isAgentSilent: true };
    const judge = (...servers: Parameters<typeof judgePromotion>[2]) => judgePromotion(west, level, servers).kind;
    assert.equal(judge(silent), "upstream-silent");
    assert.equal(judge({ ...silent, isAgentSilent: false }), "unproven");
    assert.equal(judge(silent, demoted()), "proven");
    assert.equal(judge(silent, demoted({ to: "north" })), "unproven");
  });

  test("keeps its WAL safe from a reinit until the standby leader has it", () => {
    const { state } = standbyCluster();
    const lacks = (timeline: number, lsn: string) =>
      whyLeaderNotClonable({ ...state, standby: { ...state.standby!, handedOver } }, "a", { timeline, lsn }) !== null;
    assert.deepEqual([lacks(2, "0/2FF"), lacks(2, "0/300"), lacks(3, "0/400")], [true, false, false]);
  });

  test("cannot use a demotion's offer again on a node that missed the promotion, or fetch WAL for it", () => {
    const cluster = standbyCluster();
    const offer = demoted({ to: cluster.state.clusterId });
    const source = server({ ...offer, isWritable: false, history: history(2, "0/300") });
    const verdicts = () => [judgePromotion(cluster.state, level, [offer]).kind, whyNoSource(cluster.state, source)];
    assert.deepEqual(verdicts(), ["proven", null]);

    cluster.apply({ type: "promoteCluster", from: current(cluster), node: 1, ...level, planned: true, text: "" });
    cluster.apply({ type: "setUpstream", from: current(cluster), upstream, discardsHistory: true, text: "" });
    assert.deepEqual(verdicts(), ["unproven", "it is not a writable primary"]);
    cluster.apply({ type: "upstreamTimeline", since: cluster.state.standby?.since as Token, timeline: 4 });
    assert.deepEqual(verdicts(), ["unproven", "it is not a writable primary"]);

    const next = { timeline: 4, lsn: "0/900" };
    const newer = demoted({ to: cluster.state.clusterId, ...next });
    assert.equal(judgePromotion(cluster.state, { ...level, ...next }, [offer, newer]).kind, "proven");
  });

  test("fetches the last WAL from the most advanced server that is not past the demotion", () => {
    const { state } = standbyCluster();
    const at = (lsn: string) =>
      server({ ...demoted({ to: state.clusterId }), isWritable: false, history: history(2, lsn) });
    assert.equal(chooseSource(state, ["0/200", "0/400", "0/300"].map(at))?.history.lsn, "0/300");
  });

  test("cannot use an earlier demotion's offer again", () => {
    assert.equal(
      judgePromotion(west, { timeline: 4, lsn: "0/900", marker: { term: 2000, index: 1 } }, [demoted()]).kind,
      "unproven",
    );
  });
});

test("an invalid upstream is refused without being quoted", () => {
  const problem = (change: object, major = 15) => upstreamProblem({ ...upstream, ...change }, major)?.message ?? "";
  assert.equal(problem({ dsn: "host=a,b port=1,2", restoreCommand: "cp /a/%f %p" }), "");
  assert.match(problem({ dsn: null }), /no upstream/);
  assert.match(problem({ dsn: "user=u" }), /names no host/);
  assert.match(problem({ slot: "pg_replica_1" }), /invalid slot name/);
  assert.match(problem({ restoreCommand: "cp /a/%f %p" }, 13), /PostgreSQL 13/);
  for (const change of [
    { dsn: "postgresql://u:hunter2@up/db" },
    { dsn: "host=up password='hunter2" },
    { restoreCommand: "hunter2\n%f %p" },
  ]) {
    assert.match(problem(change), /^invalid(?!.*hunter2)/s);
  }
});
