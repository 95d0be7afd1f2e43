import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { parseDocument } from "../../../../../src/control/config/input.js";
import { policyProblems } from "../../../../../src/control/config/policy-problems.js";
import { neededPositions } from "../../../../../src/control/durability/rules.js";
import { decideLeader } from "../../../../../src/control/failover/leader.js";
import { noneUnsynced, setChange, trackUnsynced } from "../../../../../src/control/failover/quorum/set-change.js";
import { strongestSet } from "../../../../../src/control/failover/quorum/sync-set.js";
import { cascadeUpstream } from "../../../../../src/control/failover/sites/cascade.js";
import { returnToPreferredSite } from "../../../../../src/control/failover/sites/preference.js";
import { forceQuorum } from "../../../../../src/control/membership/force-quorum.js";
import type { Gossip } from "../../../../../src/control/peers/gossip.js";
import { chooseCloneSources } from "../../../../../src/control/server/clone-source.js";
import type { ConfigDocument } from "../../../../../src/control/state/config.js";
import type { Member } from "../../../../../src/control/state/member.js";
import type { Tags } from "../../../../../src/control/state/tags.js";
import {
  type Cluster,
  gossip,
  leaderInput,
  newMember,
  position,
  quorumCluster,
  steadyCluster,
  tags,
} from "../../fixtures.js";

const names = ["a", "b", "c", "d", "w"];
const sites = ["east", "east", "west", "west", "north"];
const now = 100_000;
const anySite = fc.constantFrom("east", "west", "north");
const located = (site: string, at: number): Member => ({
  id: at + 1,
  ...newMember(`n${at}`, { tags: { ...tags, site } }),
});

function tagged<T extends Cluster>(cluster: T, of: (at: number) => Partial<Tags>): T {
  for (const [at, member] of cluster.state.members.entries()) {
    cluster.apply({ type: "updateMember", member: { ...member, tags: { ...tags, ...of(at) } } });
  }
  return cluster;
}

function inSites<T extends Cluster>(cluster: T, document: ConfigDocument): T {
  cluster.apply({ type: "configure", base: 0, document, summary: "" });
  return tagged(cluster, (at) => ({ site: sites[at] as string }));
}

function heard({ state }: Cluster, ids: number[], change: Partial<Gossip> = {}) {
  const reported = (id: number) => gossip(id, { token: state.current, writeLsn: "0/200", ...change });
  return new Map(ids.map((id) => [id, { receivedAtMs: now, gossip: reported(id) }]));
}

/** Returns the promotion that these positions lead to, if any. */
function election(cluster: ReturnType<typeof steadyCluster>, lsns: Record<number, string>) {
  if (cluster.state.phase.kind === "steady") cluster.begin();
  const reports = new Map(
    Object.entries(lsns).map(([id, lsn]) => [Number(id), position({ token: cluster.first, lsn })]),
  );
  const action = decideLeader(leaderInput(cluster.state, { reports, firstReportMs: 0 }));
  return action.type === "propose" && action.command.type === "promote" ? action.command : undefined;
}

test("a second-site set cannot be satisfied locally, and the other sites suffice for an election", async () => {
  const property = fc.property(
    fc.array(anySite, { minLength: 1, maxLength: 9 }),
    fc.integer({ min: 1, max: 5 }),
    (all, acks) => {
      const [primary, ...standbys] = all.map(located) as [Member, ...Member[]];
      const remote = standbys.filter((one) => one.tags.site !== primary.tags.site).length;
      const set = strongestSet({ acks, second_site: "required" }, primary, standbys, []);
      assert.equal(set === null, remote === 0);
      if (set === null) return;
      assert.equal(set.acks, Math.min(acks, standbys.length));
      assert(set.members.filter((id) => id !== 1 && all[id - 1] === all[0]).length < set.acks);
      assert(neededPositions(set) >= 1 && neededPositions(set) <= remote);
    },
  );
  await fc.assert(property, { seed: 1, numRuns: 500 });
});

test("a local standby outside the set can win, but its position does not count towards the election", () => {
  const cluster = inSites(quorumCluster(names, 1, [1, 3, 4]), { quorum: { second_site: "preferred" } });
  assert.equal(election(cluster, { 2: "0/300", 3: "0/200" }), undefined);
  assert.equal(election(cluster, { 2: "0/150", 3: "0/200", 4: "0/200" })?.node, 3);
  const promote = election(cluster, { 2: "0/300", 3: "0/200", 4: "0/200" });
  assert(promote?.node === 2);
  cluster.apply(promote);
  assert.deepEqual(cluster.state.durability.target, { members: [2, 3, 4], acks: 1 });
  assert.deepEqual(cluster.state.durability.members, [1, 2, 3, 4]);
});

test("after the loss of a site, preferred continues within the other one and required waits", () => {
  for (const [second_site, members] of [
    ["preferred", [3, 4]],
    ["required", [1, 2, 3]],
  ] as const) {
    const cluster = inSites(quorumCluster(names, 1, [1, 3, 4]), { quorum: { second_site } });
    assert.deepEqual(election(cluster, { 3: "0/200", 4: "0/200" })?.set, { members, acks: 1 });
  }
});

test("a strict primary does not continue alone", () => {
  const change = (quorum: object) => {
    const { state } = inSites(quorumCluster(["a", "b", "w"]), { quorum });
    return setChange(leaderInput(state, { unsyncedSinceMs: new Map([[2, 0]]) }));
  };
  assert.match(JSON.stringify(change({ acks: 1 })), /"members":\[1\],"acks":0/);
  assert.equal(change({ acks: 1, strict: true }), null);
});

test("the preferred site wins a tie, and otherwise takes over once after catching up", () => {
  const cluster = inSites(steadyCluster(names), { sites: { preferred: "west" } });
  assert.equal(election(cluster, { 2: "0/200", 3: "0/200" })?.node, 3);
  const promote = election(cluster, { 2: "0/300", 3: "0/200" });
  assert(promote?.node === 2);
  cluster.apply(promote);
  cluster.grant();
  cluster.opened(3, "0/300");
  const next = (ids: number[], atMs = 1) =>
    returnToPreferredSite(leaderInput(cluster.state, { gossip: heard(cluster, ids, { atMs }) }));
  assert.equal(next([2]), null, "not before it streams");
  assert.equal(next([2, 3], 120_000), null, "not long after the failover");
  const action = next([2, 3]);
  assert(action?.type === "propose" && action.command.type === "handover" && action.command.target === 3);
  cluster.apply(action.command);
  cluster.apply({ type: "cancelHandover", from: action.command.from, text: "" });
  assert.equal(next([2, 3]), null);
});

test("no tags and no differing views of who is alive make a cascade loop", async () => {
  const all = ["a", "b", "c", "d", "e", "f"];
  const node = fc.record({
    site: anySite,
    replicatefrom: fc.constantFrom(...all, "gone"),
    sees: fc.subarray([1, 2, 3, 4, 5, 6]),
  });
  let cascaded = 0;
  const property = fc.property(fc.array(node, { minLength: 6, maxLength: 6 }), (nodes) => {
    const cluster = tagged(steadyCluster(all), (at) => {
      const { sees: _, ...own } = nodes[at] as (typeof nodes)[number];
      return own;
    });
    const upstreams = nodes.map(
      ({ sees }, at) =>
        cascadeUpstream({
          state: cluster.state,
          selfId: at + 1,
          gossip: heard(cluster, sees),
          now,
          replayLsn: "0/200",
          failed: [],
        })?.id ?? 1,
    );
    cascaded += upstreams.filter((id) => id !== 1).length;
    for (const first of upstreams)
      assert.equal(
        all.reduce((id) => upstreams[id - 1] as number, first),
        1,
      );
  });
  await fc.assert(property, { seed: 1, numRuns: 500 });
  assert(cascaded > 500);
});

test("a site keeps one WAL stream when its relay dies", () => {
  const cluster = tagged(steadyCluster(["a", "b", "c", "d"]), (at) => ({
    site: at === 0 ? "east" : "west",
    ...(at > 1 && { replicatefrom: "b" }),
  }));
  const upstreams = (alive: number[]) =>
    [3, 4].map(
      (selfId) =>
        cascadeUpstream({
          state: cluster.state,
          selfId,
          gossip: heard(cluster, alive),
          now,
          replayLsn: "0/200",
          failed: [],
        })?.name,
    );
  assert.deepEqual(upstreams([2, 3, 4]), ["b", "b"]);
  assert.deepEqual(upstreams([3, 4]), [undefined, "c"]);
});

test("policies are parsed as typed, and checked against the members", () => {
  assert.deepEqual(parseDocument({ quorum: { acks: "2", strict: "yes", second_site: false } }), {
    quorum: { acks: 2, strict: true },
  });
  assert.throws(() => parseDocument({ quorum: { second_site: true } }), /expected "preferred", "required" or "off"/);
  const causes = (all: string[], isQuorum: boolean) =>
    policyProblems({ quorum: { second_site: "required" } }, all.map(located), isQuorum)
      .map(({ cause }) => cause)
      .join();
  assert.equal(causes(["east", "west"], true), "");
  assert.match(causes(["east", "east"], true), /no standby in another site/);
  assert.match(causes(["east", "west"], false), /asynchronous mode/);
});

test("a full copy comes from the same site if it can", () => {
  const request = { requested: undefined, hasCommand: false, prefersStandby: false, isRetry: false, primary: "a" };
  const standbys = [
    { node: "b", replayLsn: "0/300" },
    { node: "c", replayLsn: "0/200" },
  ];
  const sources = (nearby: string[]) =>
    chooseCloneSources({ ...request, nearby }, standbys).map((one) =>
      one.kind === "standby" ? one.standby.node : one.kind,
    );
  assert.deepEqual(sources(["c"]), ["c", "primary"]);
  assert.deepEqual(sources(["a", "b"]), ["primary"]);
  assert.deepEqual(sources(["down"]), ["primary"]);
});

test("a standby has a whole lease to reconnect after a restart in place", () => {
  const cluster = quorumCluster(["a", "b", "w"]);
  const permit = { token: cluster.first, shutdownLsn: "0/200" };
  cluster.apply({ type: "permitRestart", ...permit });
  cluster.apply({ type: "claimRestart", ...permit, claim: "x" });
  const { state } = cluster;
  const down = trackUnsynced(noneUnsynced, { state, gossip: heard(cluster, [1], { state: "stopped" }), now: 0 });
  const renewing = heard(cluster, [1], { lease: { token: cluster.first, remainingMs: 1000 } });
  const changeAfter = (ms: number) =>
    setChange(
      leaderInput(state, { unsyncedSinceMs: trackUnsynced(down, { state, gossip: renewing, now: now - ms }).sinceMs }),
    );
  assert.equal(changeAfter(100), null);
  assert.match(JSON.stringify(changeAfter(2 * state.leaseMs)), /"acks":0/);
});

test("after force-quorum, commits wait for a local standby until a second site has a member", () => {
  const cluster = inSites(quorumCluster(names, 1, [1, 3, 4]), { quorum: { second_site: "required" } });
  const alone = forceQuorum(cluster.state, { selfId: 1, incarnation: "i", clusterId: "new", index: 99, atMs: 0 });
  assert.equal(setChange(leaderInput(alone)), null);
  const joined = { ...alone, members: [...alone.members, located("east", 5)] };
  const action = setChange(leaderInput(joined, { gossip: heard(cluster, [1, 6]) }));
  assert.match(JSON.stringify(action), /"members":\[1,6\],"acks":1/);
});

test("a required second site overrides the tags of its standbys", () => {
  const cluster = inSites(quorumCluster(names, 1, [1, 2, 3]), { quorum: { second_site: "required" } });
  tagged(cluster, (at) => ({ site: sites[at] as string, nosync: sites[at] === "west" }));
  const change = () => {
    const action = setChange(leaderInput(cluster.state));
    assert(action?.type === "propose" && action.command.type === "beginSetChange");
    return action.command;
  };
  const { despiteTags: _, ...unflagged } = change();
  assert.throws(() => cluster.apply(unflagged), /c cannot be in the synchronous set: it is tagged nosync/);
  cluster.apply(change());
  assert.deepEqual(cluster.state.durability.target, { members: [1, 3, 4], acks: 1 });
  assert.equal(setChange(leaderInput(cluster.state)), null);
});
