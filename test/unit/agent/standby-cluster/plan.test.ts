import assert from "node:assert/strict";
import { describe, test } from "node:test";
import {
  type Plan,
  planFromLeader,
  planFromPrimary,
  planFromUpstream,
  type Situation,
} from "../../../../src/agent/standby-cluster/plan.js";
import type { Member } from "../../../../src/control/state/member.js";
import type { Upstream } from "../../../../src/control/state/standby.js";
import { type Cluster, steadyCluster } from "../../control/fixtures.js";
import { current, history } from "../../control/standby-cluster/builders.js";
import {
  afterPromotion,
  appoint,
  archiveOnly,
  demoted,
  FakeUpstream,
  fenced,
  following,
  forkedEarlier,
  forkedLater,
  local,
  longer,
  neverPromoted,
  primary,
  type Servers,
  shorter,
  standby,
  streamOnly,
  withArchive,
} from "./fake-upstream.js";

type Change = Partial<Situation> & { readonly upstream?: Upstream };
type Case = [name: string, servers: Servers, change: Change, expected: string | RegExp];

function situation(cluster: Cluster, servers: Servers, change: Change = {}): Situation {
  const token = current(cluster);
  const own = {
    pointedAt: token,
    end: { timeline: 2, lsn: "0/200" },
    isRecloneAsked: false,
    isStuckAtSwitchPoint: false,
  };
  return { access: new FakeUpstream(servers), state: cluster.state, token, ...own, ...change };
}

/** A cluster whose leader has used the operator's consent to follow this timeline. */
function followed(timeline = 2): Cluster {
  const cluster = following(streamOnly);
  const since = cluster.state.standby?.since ?? assert.fail();
  cluster.apply({ type: "upstreamTimeline", since, timeline, acceptedUnder: current(cluster) });
  return cluster;
}

const nodeA = ({ state }: Cluster) => state.members[0] as Member;

function summary(plan: Plan): string {
  if (plan.kind === "follow") return `follow ${plan.source.dsn}`;
  if (plan.kind === "lead") return `lead: ${plan.why}`;
  if (plan.kind === "wait") return `${plan.hasDiverged ? "wait, diverged" : "wait"}: ${plan.why}`;
  const { method, primary: source, unpromotedOn } = plan.action;
  return unpromotedOn === undefined ? `${method} from ${source.dsn}` : `restart on timeline ${unpromotedOn}`;
}

function testEach(cases: readonly Case[], planFor: (servers: Servers, change: Change) => Promise<Plan>): void {
  for (const [name, servers, change, expected] of cases) {
    test(name, async () => {
      const actual = summary(await planFor(servers, change));
      if (typeof expected === "string") assert.equal(actual, expected);
      else assert.match(actual, expected);
    });
  }
}

describe("the standby leader", () => {
  function planFor(servers: Servers, { upstream = streamOnly, ...change }: Change = {}): Promise<Plan> {
    return planFromUpstream(situation(following(upstream), servers, change), upstream);
  }
  const recycled = primary(longer, { oldestLsn: "0/800" });

  test("without a recorded upstream, gives up only the WAL that the primary's own failover has lost", async () => {
    const cluster = following(streamOnly);
    cluster.apply({ type: "upstreamTimeline", since: cluster.state.standby?.since ?? assert.fail(), timeline: 2 });
    const planAfter = async (timeline: number, lsn: string, wal = forkedEarlier) => {
      const e1 = primary(wal, { cluster: null, failover: { timeline, lsn, to: wal.timeline } });
      return summary(await planFromUpstream(situation(cluster, { e1 }), streamOnly));
    };
    assert.match(await planAfter(2, "0/180"), /^rewind/);
    const ancestors = [...forkedEarlier.ancestors, { timeline: 3, lsn: "0/500" }];
    assert.match(await planAfter(3, "0/500", { timeline: 4, lsn: "0/900", ancestors }), /^wait/);
  });

  test("is not copied from a plain server that has removed the WAL which would show a restore", async () => {
    const cluster = followed();
    const plan = await planFromUpstream(situation(cluster, { e1: recycled }), streamOnly);
    assert.match(summary(plan), /^wait.*cannot show that it has this node's commits/);
  });

  const east = { clusterId: "east", generation: 1 };
  for (const [upstream, followed, seen, expected] of [
    ["that has failed over", east, east, /^rewind/],
    ["that was upgraded and has failed over", { clusterId: "east" }, { ...east, generation: 3 }, /^rewind/],
    ["whose log proves the failover", east, { ...east, failovers: [{ timeline: 2, lsn: "0/180", to: 3 }] }, /^rewind/],
    ["whose log proves another one", east, { ...east, failovers: [{ timeline: 1, lsn: "0/100", to: 2 }] }, /^wait/],
    ["that was rolled back", east, east, /^wait.*between 0\/180 and 0\/200/],
    ["of release 0.4.0 that was restored", { clusterId: "east" }, { clusterId: "east" }, /^wait/],
    ["that was restored", east, { ...east, generation: 2 }, /^wait.*restored.*between 0\/180 and 0\/200/],
    ["that is a new cluster", east, { clusterId: "new" }, /^wait.*cluster new.*between 0\/180 and 0\/200/],
    ["whose agent is silent", east, null, /^wait.*between 0\/180 and 0\/200/],
    ["without pg_replica", undefined, null, /^wait.*between 0\/180 and 0\/200/],
  ] as const) {
    test(`${expected.test("rewind") ? "gives up" : "keeps"} WAL that is missing in an upstream ${upstream}`, async () => {
      const cluster = following(streamOnly);
      const since = cluster.state.standby?.since ?? assert.fail();
      cluster.apply({ type: "upstreamTimeline", since, timeline: 2, ...(followed && { followed }) });
      const e1 = primary(forkedEarlier, {
        ...(upstream.endsWith("failed over") && { failover: { timeline: 2, lsn: "0/180", to: 3 } }),
        cluster: seen && { ...seen, role: "primary", standbyLeader: null, handedOver: null },
      });
      assert.match(summary(await planFromUpstream(situation(cluster, { e1 }), streamOnly)), expected);
    });
  }

  testEach(
    [
      ["follows the upstream's primary", { e1: standby(longer), e2: primary(longer) }, {}, "follow host=e2"],
      ["follows a new primary that has all its WAL", { e1: primary(forkedLater) }, {}, "follow host=e1"],
      ["fetches the last WAL from an upstream that has handed over", { e1: demoted(longer) }, {}, "follow host=e1"],
      [
        "says why each server cannot be followed",
        { e1: fenced(longer) },
        {},
        /^wait: .*\(e1:5432: it is not a writable primary; e2:5432: connection refused\)$/,
      ],
      ["waits for a primary that has less WAL", { e1: primary(shorter) }, {}, /^wait: e1:5432 has less WAL/],
      ["is rewound if a failover lost WAL that it has", { e1: primary(forkedEarlier) }, {}, "rewind from host=e1"],
      ["keeps its WAL while the upstream has no primary", { e1: demoted(forkedEarlier) }, {}, /^wait.*parts from e1/],
      ["is copied again if the upstream has removed WAL that it needs", { e1: recycled }, {}, "rebuild from host=e1"],
      [
        "reads removed WAL from the archive if there is one",
        { e1: recycled },
        { upstream: withArchive },
        "follow host=e1",
      ],
      ["is copied again on request", { e1: primary(longer) }, { isRecloneAsked: true }, "rebuild from host=e1"],
      [
        "is not copied from an upstream that has no primary",
        { e1: demoted(longer) },
        { isRecloneAsked: true },
        "wait: the upstream has no writable primary to clone",
      ],
    ],
    planFor,
  );

  describe("with a receiver that keeps waiting at the end of a timeline", () => {
    const change = { isStuckAtSwitchPoint: true };
    testEach(
      [
        ["is restarted if the source is on a newer one", { e1: primary(forkedLater) }, change, "restart on timeline 2"],
        ["follows a source on the same one", { e1: primary(longer) }, change, "follow host=e1"],
        ["is still rewound if it has diverged", { e1: primary(forkedEarlier) }, change, "rewind from host=e1"],
      ],
      planFor,
    );
  });

  test("is restarted if it has the history file of a timeline that the upstream has abandoned", async () => {
    const access = new FakeUpstream({ e1: primary(forkedLater) });
    access.historyFiles = [local, history(3, "0/280", [1, "0/100"], [2, "0/280"])];
    assert.equal(summary(await planFor({}, { access })), "restart on timeline 2");
  });

  test("can rewind from the upstream's other servers too, and knows the last shared timeline", async () => {
    const plan = await planFor({ e2: primary(forkedEarlier, { startedAt: "17" }) });
    assert.ok(plan.kind === "rejoin");
    assert.equal(plan.action.sourceStartedAt, "17");
    const { otherSources, timeline, sharedTimeline } = plan.action;
    assert.deepEqual(otherSources, [{ name: "e1:5432", dsn: "host=e1" }]);
    assert.deepEqual({ timeline, sharedTimeline }, { timeline: 3, sharedTimeline: 2 });
  });

  test("is copied again if it shares no WAL with the upstream", async () => {
    const access = Object.assign(new FakeUpstream({ e1: primary(longer) }), { sameWal: () => false });
    const plan = await planFor({}, { access });
    assert.ok(plan.kind === "rejoin");
    assert.equal(plan.action.method, "rebuild");
    assert.ok(!("sharedTimeline" in plan.action));
  });
});

describe("another node of a standby cluster", () => {
  function planFor(servers: Servers, { upstream = streamOnly, ...change }: Change): Promise<Plan> {
    const cluster = following(upstream);
    return planFromLeader(situation(cluster, servers, change), nodeA(cluster), upstream);
  }
  const recycled = { ...standby(longer), oldestLsn: "0/800" };

  testEach(
    [
      ["follows the leader without needing the upstream", { a: standby(longer) }, {}, "follow host=a"],
      ["waits for a leader that has less WAL", { a: standby(shorter) }, {}, /^wait: a has less WAL/],
      ["copies a leader that has removed WAL that it needs", { a: recycled }, {}, "rebuild from host=a"],
      [
        "does not count on the archive, which only the leader reads",
        { a: recycled },
        { upstream: archiveOnly },
        "rebuild from host=a",
      ],
      ["copies the leader on request", { a: standby(longer) }, { isRecloneAsked: true }, "rebuild from host=a"],
    ],
    planFor,
  );

  describe("whose history differs from the leader's", () => {
    const a = standby(forkedEarlier);
    testEach(
      [
        [
          "is rewound from the upstream if it has diverged from that",
          { a, e1: primary(forkedEarlier) },
          {},
          "rewind from host=e1",
        ],
        [
          "keeps its data if the leader is the one that has diverged",
          { a, e1: primary(longer) },
          {},
          "wait: a has diverged from the upstream",
        ],
        [
          "takes the role if the leader has diverged from an upstream that has handed over",
          { a, e1: demoted(longer) },
          {},
          "lead: a has diverged from the upstream",
        ],
        [
          "does not take the role if it cannot follow that upstream",
          { a, e1: demoted(forkedEarlier) },
          {},
          /^wait, diverged/,
        ],
        ["keeps its data while the upstream does not answer", { a }, {}, /^wait, diverged: .*parts from a.*refused/],
        ["keeps its data if there is only an archive", { a }, { upstream: archiveOnly }, /^wait, diverged: a lacks/],
        [
          "copies the leader once the operator has set that archive again",
          { a },
          { upstream: archiveOnly, pointedAt: { term: 1, index: 1 } },
          "rebuild from host=a",
        ],
        [
          "does not copy a leader that is on an older timeline",
          { a: standby(neverPromoted) },
          { upstream: archiveOnly },
          /^wait/,
        ],
      ],
      planFor,
    );
  });

  test("gives up only WAL from before the consent for a leader with which it shares none", async () => {
    const cluster = followed();
    const access = Object.assign(new FakeUpstream({ a: standby(longer) }), { sameWal: () => false });
    const planAt = async (pointedAt: Situation["pointedAt"]) =>
      summary(await planFromLeader(situation(cluster, {}, { access, pointedAt }), nodeA(cluster), streamOnly));
    assert.match(await planAt(current(cluster)), /^wait, diverged/);
    assert.equal(await planAt(cluster.state.standby?.since ?? assert.fail()), "rebuild from host=a");
  });

  describe("whose copy is not consistent yet", () => {
    const servers = { a: standby(longer) };
    testEach(
      [
        ["follows its first source", servers, { end: null, pointedAt: null }, "follow host=a"],
        ["follows the same source again", servers, { end: null }, "follow host=a"],
        [
          "is copied again if it has received WAL under an earlier token",
          servers,
          { end: null, pointedAt: { term: 1, index: 2 } },
          "rebuild from host=a",
        ],
      ],
      planFor,
    );
  });

  describe("after its cluster's demotion", () => {
    function planAfterDemotion(servers: Servers, change: Change): Promise<Plan> {
      const cluster = steadyCluster();
      cluster.apply({ type: "demoteCluster", from: cluster.first, upstream: streamOnly, successor: "east" });
      cluster.apply({ type: "release", token: cluster.first, shutdownLsn: "0/300", text: "" });
      return planFromLeader(situation(appoint(cluster, 1), servers, change), nodeA(cluster), streamOnly);
    }
    const incomplete = { a: standby(history(2, "0/280", [1, "0/100"])) };
    testEach(
      [
        [
          "is not replaced by a copy of a leader that lacks the last WAL",
          incomplete,
          { isRecloneAsked: true },
          /^wait: the standby leader a lacks WAL/,
        ],
        [
          "can be replaced by a copy of a leader that has it",
          { a: standby(longer) },
          { isRecloneAsked: true },
          "rebuild from host=a",
        ],
        ["follows a leader that lacks the last WAL", incomplete, {}, "follow host=a"],
      ],
      planAfterDemotion,
    );
  });
});

describe("a node whose data is from before the cluster's promotion", () => {
  function planFor(servers: Servers, change: Change = {}): Promise<Plan> {
    const cluster = afterPromotion();
    return planFromPrimary(situation(cluster, servers, change), nodeA(cluster));
  }
  const replaced = "wait: a is no longer the primary";
  const promotedAgain = history(4, "0/900", [1, "0/100"], [2, "0/180"], [3, "0/400"]);

  testEach(
    [
      [
        "follows a primary that has all its WAL",
        { a: primary(forkedEarlier) },
        { end: { timeline: 2, lsn: "0/180" } },
        "follow host=a",
      ],
      ["is rewound if it followed the upstream further", { a: primary(forkedEarlier) }, {}, "rewind from host=a"],
      ["waits if that server is in recovery again", { a: standby(forkedEarlier) }, {}, replaced],
      ["waits if that server has been promoted again", { a: primary(promotedAgain) }, {}, replaced],
    ],
    planFor,
  );

  test("rejoins from a member, as in any other cluster", async () => {
    const plan = await planFor({ a: primary(forkedEarlier) });
    assert.ok(plan.kind === "rejoin");
    assert.deepEqual(plan.action.primary, nodeA(afterPromotion()));
    assert.equal(plan.action.otherSources, undefined);
  });
});
