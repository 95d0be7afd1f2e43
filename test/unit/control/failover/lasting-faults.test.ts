import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { failoverOutlook, linkedGroups } from "../../../../src/control/diagnosis/outlook.js";
import type { Gossip } from "../../../../src/control/peers/gossip.js";
import type { Finding } from "../../../../src/control/values/findings.js";
import type { MemberView, NodeView } from "../../../../src/control/view/node-view.js";
import { fakeMember, primaryView } from "../../http/fake-view.js";
import { position, quorumCluster, steadyCluster, tags } from "../fixtures.js";
import {
  type Change,
  decide,
  elect,
  heard,
  now,
  pause,
  promotion,
  responding,
  retag,
  sighted,
} from "../leader-fixtures.js";

const five = ["a", "b", "c", "d", "e"];
const blocking = (blocks: string[], peer?: number): Finding => ({
  check: "x",
  level: "error",
  subject: "x",
  problem: "broken",
  fix: "Repair it.",
  blocks,
  ...(peer !== undefined && { peer }),
});
const reporting = (...findings: Finding[]): Partial<Gossip> => ({ readiness: { findings, hbaRevision: 0 } });
const unfit = reporting(blocking(["promotion"]));
const closed = (peer: number) => blocking(["replication", "connection"], peer);

describe("an asynchronous primary that nobody can connect to", () => {
  const token = steadyCluster().first;
  function decisionWith(
    change: Record<number, Partial<Gossip>> = {},
    prepare = (_: ReturnType<typeof steadyCluster>) => {},
  ) {
    const cluster = steadyCluster();
    prepare(cluster);
    const primary = {
      role: "primary",
      lease: { token, remainingMs: 900 },
      unreachable: { token, reaches: [2, 3] },
      commitLsn: "0/400",
      crashWaitMs: 30_000,
    } as const;
    const standby = { state: "in recovery", token, stalled: { token, reaches: [] } } as const;
    const reported = {
      1: { ...primary, ...reporting(), ...change[1] },
      2: { ...standby, receiveLsn: "0/200", ...change[2] },
      3: { ...standby, receiveLsn: "0/300", ...change[3] },
    };
    return decide(cluster, { gossip: heard(reported) });
  }

  test("moves to the standby with the most WAL that accepts connections", () => {
    assert.equal(decisionWith(), "begin not-renewed for 3");
    assert.equal(decisionWith({ 1: { unreachable: { token, reaches: [2] } } }), "begin not-renewed for 2");
  });

  test("moves without a handover of WAL only to a standby that has its last commit", () => {
    assert.doesNotMatch(decisionWith({ 1: { crashWaitMs: 0 } }), /^begin/);
    assert.equal(decisionWith({ 1: { crashWaitMs: 0, commitLsn: "0/300" } }), "begin not-renewed for 3");
  });

  const stays: Record<string, Record<number, Partial<Gossip>>> = {
    "no standby accepts connections either": { 1: { unreachable: { token, reaches: [] } } },
    "its verdict is about an earlier token": { 1: { unreachable: { token: { term: 0, index: 0 }, reaches: [2, 3] } } },
    "the nodes cannot hand over WAL": { 1: reporting({ ...blocking([]), check: "crash" }) },
    "no standby has ever followed it": { 2: { token: null }, 3: { token: null } },
    "no standby can be promoted": { 2: unfit, 3: unfit },
    "it is unresponsive": { 1: { unresponsive: true } },
  };
  for (const [cause, change] of Object.entries(stays)) {
    test(`stays if ${cause}`, () => assert.doesNotMatch(decisionWith(change), /^begin/));
  }

  test("stays while failover is paused", () => assert.doesNotMatch(decisionWith({}, pause), /^begin/));
});

describe("a primary that too few standbys can connect to", () => {
  function decisionWith(
    change: Record<number, Partial<Gossip>> = {},
    prepare = (_: ReturnType<typeof quorumCluster>) => {},
  ) {
    const cluster = quorumCluster();
    prepare(cluster);
    const token = cluster.first;
    const cutOff = (reaches: number[]) => ({ state: "in recovery", token, stalled: { token, reaches } }) as const;
    const reported = {
      1: { role: "primary", lease: { token, remainingMs: 900 }, ...change[1] } as const,
      2: { ...cutOff([3]), receiveLsn: "0/200", ...change[2] },
      3: { ...cutOff([2]), receiveLsn: "0/300", ...change[3] },
    };
    return decide(cluster, { gossip: heard(reported) });
  }
  const token = quorumCluster().first;
  const reaching = (...reaches: number[]) => ({ stalled: { token, reaches } });

  test("moves to the standby with the most WAL", () => assert.equal(decisionWith(), "begin not-renewed for 3"));

  const stays: Record<string, Record<number, Partial<Gossip>>> = {
    "one standby streams": { 2: { state: "streaming", stalled: { token: { term: 0, index: 0 }, reaches: [] } } },
    "the standbys can connect to it": { 2: reaching(1, 3), 3: reaching(1, 2) },
    "the standbys cannot connect to each other": { 2: reaching(), 3: reaching() },
    "the only node that can be reached lacks WAL": { 2: reaching() },
    "the login to the successor fails": { 2: reporting(blocking(["replication"], 3)) },
    "the successor cannot be promoted": { 3: unfit },
    "it is unresponsive": { 1: { unresponsive: true } },
    "it has no lease": { 1: { lease: null } },
    "a needed standby has stopped": { 2: { role: "stopped" } },
  };
  for (const [cause, change] of Object.entries(stays)) {
    test(`stays if ${cause}`, () => assert.doesNotMatch(decisionWith(change), /^begin/));
  }

  test("stays while failover is paused", () => assert.doesNotMatch(decisionWith({}, pause), /^begin/));

  test("moves if its port is open but it refuses the logins", () => {
    const refused = reporting(blocking(["replication"], 1));
    const both = { 2: { ...reaching(1, 3), ...refused }, 3: { ...reaching(1, 2), ...refused } };
    assert.equal(decisionWith(both), "begin not-renewed for 3");
  });

  test("counts a standby that still streams as able to follow, if its last test of the successor passed", () => {
    const cluster = quorumCluster(five, 2);
    const token = cluster.first;
    const cutOff = (reaches: number[], receiveLsn = "0/200") =>
      ({ state: "in recovery", token, stalled: { token, reaches }, receiveLsn }) as const;
    const withStreaming = (reported: Partial<Gossip>) => {
      const streaming = { state: "streaming", token, receiveLsn: "0/200", unheard: [], ...reported } as const;
      const primary = { role: "primary", lease: { token, remainingMs: 900 } } as const;
      const gossip = heard({ 1: primary, 2: streaming, 3: cutOff([], "0/300"), 4: cutOff([3]), 5: cutOff([]) });
      return decide(cluster, { gossip });
    };
    assert.equal(withStreaming(reporting()), "begin not-renewed for 3");
    assert.doesNotMatch(withStreaming(reporting(closed(3))), /^begin/);
    assert.doesNotMatch(withStreaming({}), /^begin/);
  });
});

describe("a quorum election", () => {
  function recruiting(names: string[], acks: number, target: number | null = null, reason = "not-renewed" as const) {
    const cluster = quorumCluster(names, acks);
    const from = cluster.first;
    cluster.apply({ type: "begin", from, reason, target, waitLsn: null, allowDataLoss: false, text: "" });
    return { cluster, at: (lsn: string, wasHolder = false) => position({ token: from, lsn, wasHolder }) };
  }

  test("promotes the target if the nodes that are not ahead of it would suffice", () => {
    const { cluster, at } = recruiting(["a", "b", "c"], 1, 3);
    const command = promotion(cluster, { 1: at("0/900", true), 2: at("0/200"), 3: at("0/300") });
    assert.equal(command.node, 3);
    assert.match(command.text, /a has more WAL, but no further acknowledged commit/);
    assert.equal(elect(cluster, { 1: at("0/900", true), 2: at("0/400"), 3: at("0/300") }), "promote 1");
  });

  test("passes over a node that cannot be promoted only if the others prove that they have every commit", () => {
    const { cluster, at } = recruiting(five, 2);
    const three = { 2: at("0/900"), 3: at("0/300"), 4: at("0/200") };
    const gossip = heard({ 2: unfit });
    assert.equal(elect(cluster, three, { gossip }), "promote 2");
    assert.equal(elect(cluster, { ...three, 5: at("0/100") }, { gossip }), "promote 3");
    assert.equal(elect(cluster, { ...three, 5: at("0/100") }), "promote 2");
  });

  test("does not take a standby that does not hear a node for one that can connect to it", () => {
    const { cluster, at } = recruiting(five, 1);
    const level = { 2: at("0/300"), 3: at("0/300"), 4: at("0/300"), 5: at("0/300") };
    const winner = (unheard: number[]) => {
      const gossip = heard({ 2: {}, 3: reporting(closed(2)), 4: reporting(closed(2)), 5: { unheard } });
      return elect(cluster, level, { gossip });
    };
    assert.deepEqual([winner([]), winner([2])], ["promote 2", "promote 3"]);
  });

  test("passes over an ineligible node that is ahead only if the others have every commit", () => {
    const { cluster, at } = recruiting(five, 2);
    retag(cluster, 2, { nofailover: true });
    const three = { 2: at("0/900"), 3: at("0/300"), 4: at("0/200") };
    assert.match(elect(cluster, three), /b has the best position but is tagged nofailover/);
    assert.equal(elect(cluster, { ...three, 5: at("0/100") }), "promote 3");
  });

  test("passes over a node whose promotion has failed twice", () => {
    const { cluster, at } = recruiting(five, 2);
    for (const next of ["promote 2", "promote 3"]) {
      cluster.promote(2, cluster.first);
      cluster.begin();
      assert.equal(elect(cluster, { 2: at("0/900"), 3: at("0/300"), 4: at("0/200"), 5: at("0/100") }), next);
    }
  });
});

describe("an asynchronous election", () => {
  function winner(reported: Record<number, Partial<Gossip>>, change: Change = {}, lsnOfC = "0/200") {
    const cluster = steadyCluster();
    cluster.begin();
    const at = (lsn: string) => position({ token: cluster.first, lsn });
    const gossip = heard({ ...reported, 1: { reliedOn: [], ...reported[1] } });
    return elect(cluster, { 2: at("0/300"), 3: at(lsnOfC) }, { gossip, ...change });
  }

  test("chooses last a node that cannot be promoted or reached", () => {
    assert.equal(winner({}), "promote 2");
    assert.equal(winner({ 2: unfit }), "promote 3");
    assert.equal(winner({ 1: { role: "stopped" }, 2: {}, 3: reporting(closed(2)) }), "promote 3");
  });

  test("does not blame a node that the last primary could reach", () => {
    const primary = (...findings: Finding[]) => ({ role: "stopped", unheard: [], ...reporting(...findings) }) as const;
    assert.equal(winner({ 1: primary(), 2: {}, 3: reporting(closed(2)) }), "promote 2");
    assert.equal(winner({ 1: primary(closed(2)), 2: {}, 3: reporting(closed(2)) }), "promote 3");
  });

  test("keeps the WAL of a node with a handicap, if logical replication may have relied on it", () => {
    const unreachable = { 1: { role: "stopped", reliedOn: [2, 3] }, 2: {}, 3: reporting(closed(2)) } as const;
    assert.equal(winner(unreachable), "promote 2");
    assert.equal(winner(unreachable, {}, "0/300"), "promote 3");
    assert.equal(winner({}, { gossip: heard({ 2: {}, 3: reporting(closed(2)) }) }), "promote 2");
    assert.equal(winner({ ...unreachable, 2: unfit }), "promote 3");
    assert.equal(winner({ ...unreachable, 1: { role: "stopped", reliedOn: [3] } }), "promote 3");
  });

  test("passes over a node with a handicap only within the lag limit", () => {
    const reported = { 2: unfit, 3: sighted(steadyCluster().first) };
    assert.equal(winner(reported, { maximumLagOnFailover: 0x100 }), "promote 3");
    assert.equal(winner(reported, { maximumLagOnFailover: 0xff }), "promote 2");
  });

  test("never gives up the commits of a primary that has come back", () => {
    const cluster = steadyCluster();
    cluster.begin();
    const at = (lsn: string, wasHolder = false) => position({ token: cluster.first, lsn, wasHolder });
    assert.equal(
      elect(cluster, { 1: at("0/300", true), 2: at("0/200") }, { gossip: heard({ 1: unfit }) }),
      "promote 1",
    );
  });

  test("does not blame a primary that has come back for a port test from the time when it was down", () => {
    const cluster = steadyCluster();
    cluster.begin();
    const at = (wasHolder: boolean) => position({ token: cluster.first, lsn: "0/300", wasHolder });
    const gossip = heard({ 1: {}, 2: reporting(closed(1)), 3: reporting(closed(1)) });
    assert.equal(elect(cluster, { 1: at(true), 2: at(false), 3: at(false) }, { gossip }), "promote 1");
  });
});

describe("Raft leadership", () => {
  function stuck(reported: Record<number, Partial<Gossip>>, forMs = 12_001) {
    const cluster = quorumCluster(five, 2);
    cluster.begin();
    return decide(cluster, { selfId: 3, gossip: heard(reported), phaseSinceMs: now - forMs, raft: responding(2, 4) });
  }

  test("goes to the next voter that hears more, once an election has waited long enough", () => {
    const both = { 2: { unheard: [1] }, 4: { unheard: [1] } };
    assert.equal(stuck(both), "transfer to 4");
    assert.match(stuck(both, 12_000), /^no new primary yet/);
    assert.equal(stuck({ ...both, 4: { unheard: [1, 5] } }), "transfer to 2");
  });

  test("stays while commits wait, until the leader has also had five leases to reduce the set", () => {
    const blockedFor = (ms: number) =>
      decide(quorumCluster(five, 2), {
        gossip: heard({ 2: { unheard: [] }, 3: {}, 4: {} }),
        unsyncedSinceMs: new Map([2, 3, 4, 5].map((id) => [id, now - ms])),
      });
    assert.match(blockedFor(17_000), /^commits wait/);
    assert.equal(blockedFor(17_001), "transfer to 2");
  });

  test("stays if no voter is known to hear the missing nodes", () => {
    assert.match(stuck({ 2: { unheard: [1, 5] }, 4: { unheard: [1, 5] } }), /^no new primary yet/);
    assert.match(stuck({ 2: {}, 4: {} }), /^no new primary yet/);
  });

  test("goes to a voter that hears more after two promotions that did not open", () => {
    const cluster = quorumCluster(five, 2);
    const overdue = () => {
      cluster.begin();
      cluster.promote(2, cluster.first);
      const raft = { ...responding(2, 4), term: cluster.state.current?.term ?? 0 };
      const phaseSinceMs = now - 10_001;
      return decide(cluster, { selfId: 3, gossip: heard({ 2: {}, 4: { unheard: [1] } }), phaseSinceMs, raft });
    };
    assert.match(overdue(), /^begin open-timeout/);
    assert.equal(overdue(), "transfer to 4");
  });

  test("does not go to a primary that is unresponsive or could not win the election", () => {
    const offer = (reported: Partial<Gossip>) =>
      decide(steadyCluster(five), { selfId: 2, phaseSinceMs: 0, gossip: heard({ 1: reported }) });
    assert.equal(offer({ unheard: [4, 5] }), "transfer to 1");
    assert.equal(offer({ unheard: [3, 4, 5] }), "");
    assert.equal(offer({ unresponsive: true }), "");
    const gossip = heard({ 1: { unheard: [3] }, 3: {} });
    assert.equal(decide(steadyCluster(five), { selfId: 2, phaseSinceMs: 0, gossip }), "");
  });
});

describe("doctor's verdict", () => {
  function verdict(standbys: ReadonlyArray<Partial<MemberView>>, changes: Partial<NodeView> = {}, primary = {}) {
    const members = [primary, ...standbys].map((one, at) => fakeMember(at + 1, five[at] ?? "", one));
    const outlook = failoverOutlook(primaryView({ members, ...changes }));
    return outlook.ready ? outlook.candidates.join() : outlook.problem;
  }
  const quorum = (acks: number, ...members: number[]) =>
    ({ synchronous: "quorum", syncSet: { members, acks } }) as const;

  test("needs a majority whose agents all hear each other", () => {
    assert.match(verdict([{ unheard: [3] }, {}]), /no connection between the agents of b and c/);
    assert.equal(verdict([{ unheard: [3, 4] }, {}, {}, {}]), "c,d,e");
  });

  test("does not count a voter whose storage has stalled", () => {
    assert.match(verdict([{}, { findings: [blocking(["voting", "promotion"])] }]), /1 of 3 voters would be left/);
  });

  test("is never favorable on a node whose own storage has stalled", () => {
    assert.match(verdict([{}, {}], {}, { findings: [blocking(["voting"])] }), /a cannot write .* may be outdated/);
  });

  test("is never favorable while a log entry cannot be committed", () => {
    assert.match(verdict([{}, {}], { commitStalled: true }), /waiting to be committed/);
  });

  test("does not count on a server that no node can connect to", () => {
    const findings = [closed(2)];
    assert.equal(verdict([{}, { findings }], {}, { findings }), "c");
    assert.equal(verdict([{}, { findings }]), "b,c");
  });

  test("in quorum mode, fails if the last commit may be only on a node that cannot take over", () => {
    const broken = { findings: [blocking(["promotion"])] };
    assert.match(verdict([broken, {}], quorum(1, 1, 2, 3)), /b may have commits that c lacks/);
    const refused = { findings: [blocking(["replication"], 2)] };
    assert.equal(verdict([{}, refused, refused, refused], quorum(2, 1, 2, 3, 4, 5)), "c,d,e");
    assert.equal(verdict([broken, {}, {}, {}], quorum(2, 1, 2, 3, 4, 5)), "c,d,e");
  });

  test("fails if a quorum rule would wait for a standby outside the set that cannot follow", () => {
    const standbys = [{}, { findings: [blocking(["replication"], 2)] }];
    const under = (rules: object) => verdict(standbys, { ...quorum(1, 1, 2), policies: { quorum: rules } });
    assert.match(under({}), /quorum.strict requires a standby of b/);
    assert.equal(under({ strict: false }), "b");
    assert.match(under({ second_site: "preferred", strict: false }), /too few standbys could replicate from b/);
  });

  test("applies the quorum rules to the new primary", () => {
    const west = { tags: { ...tags, site: "west" } };
    const required = { ...quorum(1, 1, 2, 3), policies: { quorum: { second_site: "required" } } } as const;
    assert.match(verdict([west, west], required), /quorum.second_site requires a standby of b in another site/);
    const hung = { tags: { ...tags, site: "east" }, findings: [{ ...blocking(["promotion"]), check: "replay" }] };
    assert.match(verdict([west, hung], { ...required, ...quorum(1, 1, 2) }), /requires a standby of b in another site/);
    const strict = { ...quorum(1, 1, 2), policies: { quorum: { strict: true } } };
    assert.match(verdict([{}, { role: "witness" }], strict), /quorum.strict requires a standby of b/);
  });
});

test("linked groups contain no broken link, and cover every set without one", () => {
  const pairs = [1, 2, 3, 4].flatMap((a) => [1, 2, 3, 4].flatMap((b) => (a < b ? [[a, b] as const] : [])));
  for (let broken = 0; broken < 2 ** pairs.length; broken++) {
    const cuts = pairs.filter((_, at) => broken & (1 << at));
    const members = [1, 2, 3, 4].map((id) => ({ id, unheard: cuts.flatMap(([a, b]) => (a === id ? b : [])) }));
    const groups = linkedGroups(members).map((group) => group.map(({ id }) => id));
    for (let subset = 1; subset < 16; subset++) {
      const ids = [1, 2, 3, 4].filter((id) => subset & (1 << (id - 1)));
      const isWhole = !cuts.some(([a, b]) => ids.includes(a) && ids.includes(b));
      assert.equal(
        groups.some((group) => ids.every((id) => group.includes(id))),
        isWhole,
      );
    }
  }
});
