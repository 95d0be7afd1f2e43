import assert from "node:assert/strict";
import { test } from "node:test";
import { setChange } from "../../../../../src/control/failover/quorum/set-change.js";
import {
  isReserve,
  ruleThatNeeds,
  setDespiteTags,
  setForPromotion,
  strongestSet,
} from "../../../../../src/control/failover/quorum/sync-set.js";
import type { Gossip } from "../../../../../src/control/peers/gossip.js";
import type { Member } from "../../../../../src/control/state/member.js";
import type { QuorumPolicy } from "../../../../../src/control/state/policy.js";
import type { Tags } from "../../../../../src/control/state/tags.js";
import { type Cluster, gossip, leaderInput, newMember, position, quorumCluster } from "../../fixtures.js";

const now = 100_000;
const siteOf: Record<string, string> = { a: "east", b: "east", c: "west", d: "west", e: "west", w: "north" };
const required = { second_site: "required" } as const;
const preferred = { second_site: "preferred" } as const;

function member({ state }: Cluster, id: number): Member {
  const found = state.members.find((one) => one.id === id);
  assert.ok(found);
  return found;
}

function tag(cluster: Cluster, id: number, change: Partial<Tags>): void {
  const one = member(cluster, id);
  cluster.apply({ type: "updateMember", member: { ...one, tags: { ...one.tags, ...change } } });
}

/** Each letter of `names` is a node in its site. a is the primary, and commits wait for one standby of `members`. */
function under(quorum: QuorumPolicy, members: number[], names = "abcdw") {
  const cluster = quorumCluster([...names], Math.min(1, members.length - 1), members);
  cluster.apply({ type: "configure", base: 0, document: { quorum }, summary: "" });
  for (const { id, name } of cluster.state.members) tag(cluster, id, { site: siteOf[name] as string });
  return cluster;
}

/** What a standby gossips in each condition. One that is down is not heard at all. */
const conditions = {
  streaming: {},
  "far behind": { receiveLsn: "0/200" },
  disconnected: { state: "in recovery" },
  "just disconnected": { state: "in recovery" },
  rejoining: { role: "stopped", state: "rejoining" },
} satisfies Record<string, Partial<Gossip>>;

/** Returns the members and k that the leader proposes, or null. Standbys that are not listed stream. */
function proposed(cluster: Cluster, standbys: Record<number, keyof typeof conditions | "down"> = {}) {
  const { state } = cluster;
  const level = { token: state.current, writeLsn: "1/0", receiveLsn: "1/0" };
  const up = state.members.flatMap(({ id }) => {
    const condition = standbys[id] ?? "streaming";
    return condition === "down" ? [] : [gossip(id, { ...level, ...conditions[condition] })];
  });
  const late = state.members.filter(({ id }) => !up.some((one) => one.id === id && one.state === "streaming"));
  const action = setChange(
    leaderInput(state, {
      gossip: new Map(up.map((one) => [one.id, { receivedAtMs: now, gossip: one }])),
      unsyncedSinceMs: new Map(late.map(({ id }) => [id, now - (standbys[id] === "just disconnected" ? 1 : 1001)])),
      raft: { progress: up.map(({ id }) => ({ id, match: 50, recentActive: true })) },
    }),
  );
  if (action === null) return null;
  assert.ok(action.type === "propose" && action.command.type === "beginSetChange");
  return [action.command.members, action.command.acks];
}

test("the strongest set has every available standby unless a second site is asked for", () => {
  const cluster = under({}, [1], "abcde");
  const strongest = (policy: QuorumPolicy, primary: number) => {
    const standbys = cluster.state.members.filter(({ id }) => id !== primary);
    return strongestSet(policy, member(cluster, primary), standbys, [1, 2, 3, 4, 5]);
  };
  assert.deepEqual(strongest({ strict: true }, 1), { members: [1, 2, 3, 4, 5], acks: 2 });
  assert.deepEqual(strongest({ acks: 1 }, 1), { members: [1, 2, 3, 4, 5], acks: 1 });
  assert.deepEqual(strongest(preferred, 3), { members: [1, 2, 3], acks: 1 });
  assert.deepEqual(strongest({ ...preferred, acks: 2 }, 3), { members: [1, 2, 3, 4], acks: 2 });
});

test("under a rule, a standby enters when it has caught up, and stays while it streams", () => {
  assert.deepEqual(proposed(under({ acks: 1 }, [1, 2], "abc")), [[1, 2, 3], 1]);
  assert.equal(proposed(under({ acks: 1 }, [1, 2], "abc"), { 3: "far behind" }), null);
  assert.equal(proposed(under({ acks: 1 }, [1, 2, 3], "abc"), { 3: "far behind" }), null);
});

test("under a rule, k is lowered only for a standby that streams", () => {
  const cluster = quorumCluster([..."abcde"], 2);
  cluster.apply({ type: "configure", base: 0, document: { quorum: { acks: 2 } }, summary: "" });
  const others = { 2: "disconnected", 3: "disconnected", 5: "disconnected" } as const;
  assert.deepEqual(proposed(cluster, others), [[1, 4], 1]);
  assert.equal(proposed(cluster, { ...others, 4: "just disconnected" }), null);
});

test("under a rule, a standby that streams enters before the primary opens", () => {
  const cluster = under({ strict: true }, [1, 2], "abc");
  cluster.begin();
  cluster.promote(2, cluster.first);
  cluster.grant();
  assert.deepEqual(proposed(cluster, { 1: "down", 3: "far behind" }), [[2, 3], 1]);
});

test("under a rule, a standby that does not stream leaves, unless several are alive and none streams", () => {
  const cluster = under({ acks: 1 }, [1, 2, 3], "abc");
  assert.deepEqual(proposed(cluster, { 3: "disconnected" }), [[1, 2], 1]);
  assert.equal(proposed(cluster, { 2: "disconnected", 3: "disconnected" }), null);
  assert.deepEqual(proposed(under({ acks: 1 }, [1, 2], "abw"), { 2: "disconnected" }), [[1], 0]);
});

test("under a rule, a standby that is being removed leaves the set", () => {
  const cluster = under({ acks: 1 }, [1, 2, 3], "abc");
  cluster.apply({ type: "removeMember", id: 3 });
  assert.deepEqual(proposed(cluster), [[1, 2], 1]);
});

test("under a rule, a standby that is being removed stays until the others can confirm without it", () => {
  for (const [policy, members, names, standbys, expected] of [
    [{ acks: 1 }, [1, 2], "abc", { 3: "disconnected" }, null],
    [{ acks: 1 }, [1, 2], "abc", {}, [[1, 3], 1]],
    [{ acks: 1 }, [1, 2, 3, 4], "abcd", { 3: "disconnected", 4: "disconnected" }, [[1, 2], 1]],
    [{ acks: 1 }, [1, 2], "abw", {}, [[1], 0]],
  ] as const) {
    const cluster = under(policy, [...members], names);
    cluster.apply({ type: "removeMember", id: 2 });
    assert.deepEqual(proposed(cluster, standbys), expected, JSON.stringify([names, standbys]));
  }
});

test("under a rule, rejoining standbys leave the set, but their votes do not let the primary continue alone", () => {
  const cluster = under({ acks: 1 }, [1, 2, 3, 4], "abcd");
  assert.deepEqual(proposed(cluster, { 3: "rejoining", 4: "rejoining" }), [[1, 2], 1]);
  assert.equal(proposed(cluster, { 2: "rejoining", 3: "rejoining", 4: "rejoining" }), null);
});

test("while no standby can satisfy a rule, a set that keeps the rule stays and one that breaks it is replaced", () => {
  const absent = { 2: "rejoining", 3: "down", 4: "down" } as const;
  for (const [policy, members, expected] of [
    [{ acks: 1 }, [1], null],
    [{ acks: 1, strict: true }, [1, 2], null],
    [{ acks: 1, strict: true }, [1], [[1, 2, 3, 4], 1]],
    [required, [1, 3], null],
    [required, [1, 2, 3], [[1, 3, 4], 1]],
    [required, [1], [[1, 3, 4], 1]],
  ] as const) {
    assert.deepEqual(proposed(under(policy, [...members]), absent), expected, JSON.stringify([policy, members]));
  }
});

test("tags are overridden for the standbys that satisfy the rule and are not being removed", () => {
  const cluster = under({}, [1, 2, 3, 4]);
  cluster.apply({ type: "removeMember", id: 4 });
  for (const id of [2, 3, 4]) tag(cluster, id, { nosync: true });
  const despiteTags = (policy: QuorumPolicy) => setDespiteTags(cluster.state, policy, member(cluster, 1));
  assert.deepEqual(despiteTags({ strict: true }), { members: [1, 2, 3], acks: 1 });
  assert.deepEqual(despiteTags(required), { members: [1, 3], acks: 1 });
});

test("a standby is a reserve only if the second-site rule, and not its tags, may have left it out of the set", () => {
  const reserves = ({ state }: Cluster) => state.members.filter((one) => isReserve(state, one)).map(({ name }) => name);
  assert.deepEqual(reserves(under({ acks: 1 }, [1, 3])), []);
  const cluster = under(preferred, [1, 3]);
  assert.deepEqual(reserves(cluster), ["b", "d"]);
  tag(cluster, 4, { nosync: true });
  assert.deepEqual(reserves(cluster), ["b"]);
  cluster.apply({ type: "durabilityMode", mode: "async" });
  assert.deepEqual(reserves(cluster), []);
});

/** Returns the set for the promotion of c, the only node that has reported. `heardAgoMs` has the age of each gossip. */
function setForC(cluster: Cluster, heardAgoMs: Record<number, number> = {}) {
  const heard = Object.entries(heardAgoMs).map(
    ([id, agoMs]) => [Number(id), { receivedAtMs: now - agoMs, gossip: gossip(Number(id)) }] as const,
  );
  cluster.begin();
  const input = leaderInput(cluster.state, { reports: new Map([[3, position()]]), gossip: new Map(heard) });
  return setForPromotion(input, member(cluster, 3));
}

test("the set of a promotion has the standbys that were heard within half a lease", () => {
  assert.deepEqual(setForC(under(required, [1, 3, 4]), { 1: 501, 2: 500 }), { members: [2, 3], acks: 1 });
});

test("a node that is promoted while no standby is alive waits for the absent ones", () => {
  assert.deepEqual(setForC(under(preferred, [1, 3, 4])), { members: [1, 2, 3, 4], acks: 1 });
  assert.deepEqual(setForC(under(required, [1, 3, 4])), { members: [1, 2, 3], acks: 1 });
});

test("a promoted node waits for a replaced disk rather than let its own site satisfy a required second site", () => {
  const cluster = under(required, [1, 2, 3], "acd");
  cluster.begin();
  cluster.add(newMember("a", { incarnation: "new disk", kind: "witness" }));
  cluster.apply({ type: "removeMember", id: 1 });
  assert.deepEqual(setForPromotion(leaderInput(cluster.state), member(cluster, 2)), { members: [1, 2], acks: 1 });
});

test("a promotion has no set in asynchronous mode, or if it would be a set of one", () => {
  const asynchronous = under(preferred, [1, 3, 4]);
  asynchronous.apply({ type: "durabilityMode", mode: "async" });
  assert.equal(setForC(asynchronous, { 2: 0 }), undefined);
  const oneSite = under(required, [1, 2, 3], "abc");
  for (const id of [1, 2]) tag(oneSite, id, { site: "west" });
  assert.equal(setForC(oneSite), undefined);
});

test("a rule needs the last standby that satisfies it, not counting those that are being removed", () => {
  for (const [policy, names, rule] of [
    [required, "abcdw", "quorum.second_site"],
    [{ strict: true }, "awcd", "quorum.strict"],
    [preferred, "abcdw", null],
  ] as const) {
    const cluster = under(policy, [1, 3, 4], names);
    assert.equal(ruleThatNeeds(cluster.state, 3), null);
    cluster.apply({ type: "removeMember", id: 4 });
    assert.equal(ruleThatNeeds(cluster.state, 3), rule);
  }
});

test("no rule needs a node outside the set, or any node while there are no rules or no primary", () => {
  assert.equal(ruleThatNeeds(quorumCluster(["a", "b"]).state, 2), null);
  const cluster = under(required, [1, 3], "abc");
  tag(cluster, 3, { nosync: true });
  assert.equal(ruleThatNeeds(cluster.state, 3), "quorum.second_site");
  assert.equal(ruleThatNeeds(cluster.state, 2), null);
  cluster.begin();
  assert.equal(ruleThatNeeds(cluster.state, 3), null);
});

test("by default, three data nodes need their last standby in service, and two do not", () => {
  const cluster = quorumCluster();
  assert.equal(ruleThatNeeds(cluster.state, 2), null);
  cluster.apply({ type: "maintenance", id: 3, on: true });
  assert.equal(ruleThatNeeds(cluster.state, 2), "quorum.strict");
  assert.equal(ruleThatNeeds({ ...cluster.state, leaving: [2] }, 2), null);
  cluster.apply({ type: "configure", base: 0, document: { quorum: { strict: false } }, summary: "" });
  assert.equal(ruleThatNeeds(cluster.state, 2), null);
});
