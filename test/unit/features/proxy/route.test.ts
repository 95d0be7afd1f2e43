import assert from "node:assert/strict";
import { test } from "node:test";
import fc from "fast-check";
import {
  holdLimitMs,
  type Route,
  RouteTable,
  routeExpiryMs,
  writableForMs,
} from "../../../../src/features/proxy/state/route.js";

function route(index: number, status: Route["status"], fromHolder = false): Route {
  const primary = { name: "", host: "", port: index };
  return {
    revision: "",
    token: { term: 1, index },
    applied: index,
    fromHolder,
    status,
    primary,
    servers: [primary],
    agents: [],
  };
}

test("the holder's answer outranks a standby's, until a newer promotion is known", () => {
  const table = new RouteTable();
  table.heard("a", route(1, "drain", true), 0);
  table.heard("b", route(1, "open"), 1);
  assert.equal(table.goal(1).paused, true);
  table.heard("b", route(2, "hold"), 2);
  assert.deepEqual(table.goal(2), { paused: true, primary: null });
  table.heard("b", route(2, "open"), 3);
  assert.deepEqual(table.goal(3), { paused: false, primary: route(2, "open").primary });
});

test("a booting proxy believes a standby only once a majority or the primary has answered, or after a wait", () => {
  const targetAfter = (...answers: Array<[agent: string, route: Route, atMs: number]>) => {
    const table = new RouteTable();
    for (const [agent, answer, atMs] of answers) table.heard(agent, { ...answer, agents: ["a", "b", "c"] }, atMs);
    return table.goal(answers.at(-1)?.[2] ?? 0).primary?.port;
  };
  const stale = route(1, "open");
  assert.equal(targetAfter(["c", stale, 0], ["c", stale, routeExpiryMs - 1]), undefined);
  assert.equal(targetAfter(["c", stale, 0], ["a", route(2, "open"), 1]), 2);
  assert.equal(targetAfter(["b", route(2, "open", true), 0]), 2);
  assert.equal(targetAfter(["c", stale, 0], ["c", stale, routeExpiryMs]), 1);
});

test("a controller that starts during a failover pauses at the word of a single standby", () => {
  const table = new RouteTable();
  table.heard("c", { ...route(1, "hold"), agents: ["a", "b", "c"] }, 0);
  assert.equal(table.goal(0).paused, true);
});

test("a cluster that stays without a primary does not keep the pooler paused", () => {
  const table = new RouteTable();
  for (let now = 0; now < 2 * holdLimitMs; now += 1000) {
    table.heard("b", route(now, "hold"), now);
    assert.equal(table.goal(now).paused, now < holdLimitMs);
    assert.equal(table.goal(now).isHoldOver ?? false, now >= holdLimitMs);
  }
});

const inQuorumMode = (...args: Parameters<typeof route>): Route => ({ ...route(...args), isQuorum: true });

test("in quorum mode, a hold lasts until a primary opens, and stops sparing logins before the server is fenced", () => {
  const table = new RouteTable();
  table.heard("a", inQuorumMode(1, "open", true), 0);
  for (let now = 1000; now < 2 * holdLimitMs; now += 1000) {
    table.heard("a", inQuorumMode(1, "hold", true), now);
    const { paused, isHolderAlive = false, isHoldOver = false } = table.goal(now);
    assert.deepEqual([paused, isHolderAlive, isHoldOver], [true, now < writableForMs, now > holdLimitMs]);
    assert.equal(table.serverToProbe(now), null);
  }
  table.heard("b", inQuorumMode(2, "open"), 2 * holdLimitMs);
  assert.deepEqual(table.goal(2 * holdLimitMs), { paused: false, primary: route(2, "open").primary });
});

test("in quorum mode, a primary whose agent is silent is used only while its server says that it is writable", () => {
  for (const hasStandby of [true, false]) {
    const table = new RouteTable();
    const isPausedAt = (now: number) => {
      if (hasStandby) table.heard("b", inQuorumMode(1, "open"), now);
      return table.goal(now).paused;
    };
    table.heard("a", inQuorumMode(1, "open", true), 0);
    assert.equal(table.serverToProbe(0), null);
    const primary = table.serverToProbe(routeExpiryMs) ?? assert.fail();
    table.probed(primary, true, routeExpiryMs);
    assert.deepEqual([isPausedAt(writableForMs), isPausedAt(routeExpiryMs + writableForMs)], [false, true]);
    table.probed(primary, true, 20_000);
    assert.equal(isPausedAt(20_000), false);
    table.probed(primary, false, 21_000);
    assert.equal(isPausedAt(21_000), true);
    table.heard("a", inQuorumMode(1, "open", true), 22_000);
    table.probed(primary, false, 21_500);
    assert.equal(isPausedAt(22_000), false, "the agent's word outranks an earlier probe");
  }
});

test("in quorum mode, only the primary or its server can end a hold under the same token", () => {
  for (const hasStandby of [true, false]) {
    const table = new RouteTable();
    table.heard("a", inQuorumMode(1, "open", true), 0);
    table.heard("a", inQuorumMode(1, "hold", true), 1000);
    table.lost("a");
    // During a restart in place, the standbys report an open primary as soon as it has its lease back.
    if (hasStandby) table.heard("b", inQuorumMode(1, "open"), 2000);
    assert.equal(table.goal(2000).paused, true);
    const primary = table.serverToProbe(2000) ?? assert.fail();
    table.probed(primary, true, 500);
    assert.equal(table.goal(2000).paused, true, "that probe began before the hold");
    table.probed(primary, true, 2000);
    assert.equal(table.goal(2000).paused, false);
  }
});

test("in quorum mode, a planned pause goes on after its time if no primary has opened", () => {
  const table = new RouteTable();
  const goalAt = (now: number) => {
    table.heard("a", { ...inQuorumMode(1, "hold", true), holdMs: 15_000 }, now);
    return table.goal(now);
  };
  assert.equal(goalAt(0).isPlanned, true);
  assert.deepEqual(goalAt(15_000), { paused: true, primary: null, isHoldOver: true });
});

test("leaving quorum mode ends its pause", () => {
  const table = new RouteTable();
  table.heard("a", inQuorumMode(1, "open", true), 0);
  assert.equal(table.goal(writableForMs).paused, true);
  table.heard("b", route(1, "open"), writableForMs);
  assert.deepEqual([table.goal(writableForMs).paused, table.serverToProbe(writableForMs)], [false, null]);
});

test("after any answers, silence ends the pause, and the target never returns to an older primary", () => {
  const status = fc.constantFrom("open", "drain", "hold");
  const answer = fc.tuple(fc.constantFrom("a", "b", "c"), fc.nat(5), status, fc.boolean(), fc.nat(4000));
  const property = fc.property(fc.array(answer), (answers) => {
    const table = new RouteTable();
    let [now, target] = [0, 0];
    for (const [agent, index, reported, fromHolder, delayMs] of answers) {
      now += delayMs;
      table.heard(agent, route(index, reported, fromHolder), now);
      const next = table.goal(now).primary?.port ?? target;
      assert(next >= target);
      target = next;
    }
    assert.equal(table.goal(now + routeExpiryMs).paused, false);
  });
  fc.assert(property, { seed: 1 });
});

test("a pooler returns to an older primary only if a majority has, as after a restore from snapshots", () => {
  const table = new RouteTable();
  const older = (fromHolder: boolean) => ({ ...route(1, "open", fromHolder), agents: ["a", "b", "c"] });
  const targetAfter = (now: number, answers: Readonly<Record<string, Route>>) => {
    for (const [agent, answer] of Object.entries(answers)) table.heard(agent, answer, now);
    return table.goal(now).primary?.port;
  };
  assert.equal(targetAfter(0, { c: route(2, "open", true), b: older(false), a: older(true) }), 2);
  assert.equal(targetAfter(10_000, { a: older(true) }), undefined);
  assert.equal(
    targetAfter(20_000, { b: older(false), c: older(false), a: { ...older(true), status: "hold" } }),
    undefined,
  );
  assert.equal(targetAfter(30_000, { b: older(false), a: older(true) }), 1);
});

test("the holder's answer is the best, and then the one with the most log applied, in any order of arrival", () => {
  const holder = { ...route(1, "drain", true), applied: 5 };
  const current = { ...route(1, "hold"), applied: 9 };
  const lagging = { ...route(1, "open"), applied: 7 };
  const best = (answers: Route[]) => {
    const table = new RouteTable();
    for (const [agent, answer] of answers.entries()) table.heard(String(agent), answer, 0);
    return table.best(0);
  };
  for (const standbys of [
    [lagging, lagging, current],
    [current, lagging, lagging],
  ]) {
    assert.equal(best(standbys), current);
    assert.equal(best([...standbys, holder]), holder);
    assert.equal(best([holder, ...standbys]), holder);
  }
});

test("a hold that the primary's own agent asks for is marked as such", () => {
  const table = new RouteTable();
  table.heard("a", route(1, "hold", true), 0);
  assert.deepEqual(table.goal(0), { paused: true, primary: null, isHolderAlive: true });
});

test("a planned pause outlasts silence and a node that lags, until its limit", () => {
  const table = new RouteTable();
  const holdMs = 3 * holdLimitMs;
  table.heard("b", { ...route(1, "hold"), applied: 9, holdMs }, 0);
  assert.equal(table.goal(0).paused, true);
  table.lost("b");
  assert.equal(table.goal(2 * holdLimitMs).paused, true);
  table.heard("a", route(1, "open", true), holdMs - 1);
  assert.equal(table.goal(holdMs - 1).paused, true);
  table.lost("a");
  assert.equal(table.goal(holdMs).paused, false);
});

test("the primary ends a planned pause, and later silence does not bring it back", () => {
  const table = new RouteTable();
  table.heard("b", { ...route(1, "hold"), holdMs: holdLimitMs }, 0);
  assert.equal(table.goal(0).paused, true);
  table.heard("a", route(2, "open", true), 1);
  assert.equal(table.goal(1).paused, false);
  assert.equal(table.goal(1 + routeExpiryMs).paused, false);
});
