import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { patienceMs } from "../../../../src/features/proxy/state/outage.js";
import {
  holdLimitMs,
  type Route,
  RouteTable,
  readHoldMs,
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

test("a hold lasts until a primary opens, and stops sparing logins before the server is fenced", () => {
  const table = new RouteTable();
  table.heard("a", route(1, "open", true), 0);
  for (let now = 1000; now < 2 * holdLimitMs; now += 1000) {
    table.heard("a", { ...route(1, "hold", true), outlook: "no-majority" }, now);
    const { paused, isHolderAlive = false, isHoldOver = false, refusal = "" } = table.goal(now);
    assert.deepEqual([paused, isHolderAlive, isHoldOver], [true, now < writableForMs, now >= readHoldMs]);
    assert.equal(/majority/.test(refusal), now >= patienceMs);
    assert.equal(table.serverToProbe(now), null);
  }
  table.heard("b", route(2, "open"), 2 * holdLimitMs);
  assert.deepEqual(table.goal(2 * holdLimitMs), { paused: false, primary: route(2, "open").primary });
});

test("a former primary gets no clients while force-quorum restarts it, although that ends quorum mode", () => {
  const table = new RouteTable();
  table.heard("a", { ...route(1, "open", true), isQuorum: true }, 0);
  const answers: Route[] = [
    { ...route(1, "hold", true), isQuorum: true },
    route(1, "hold", true),
    { ...route(1, "open"), primary: null },
    { ...route(2, "hold"), primary: null },
    route(2, "hold", true),
  ];
  for (const [at, answer] of answers.entries()) {
    const now = 1000 + at * 2 * holdLimitMs;
    table.heard("a", answer, now);
    for (const later of [now, now + holdLimitMs]) assert.equal(table.goal(later).paused, true);
  }
});

test("a proxy that reaches no node refuses the clients that would wait, unless its server is writable", () => {
  const booting = new RouteTable();
  assert.deepEqual(booting.goal(0), { paused: false, primary: null });
  assert.match(booting.goal(patienceMs).refusal ?? "", /cannot reach any node/);

  const table = new RouteTable();
  table.heard("a", route(1, "open", true), 0);
  assert.equal(table.goal(writableForMs).refusal, undefined);
  assert.match(table.goal(patienceMs).refusal ?? "", /cannot reach any node/);
  const primary = table.serverToProbe(patienceMs) ?? assert.fail();
  table.probed(primary, "writable", patienceMs);
  assert.deepEqual(table.goal(patienceMs), { paused: false, primary });
});

test("a server that cannot be asked keeps its clients, but does not get them back", () => {
  const table = new RouteTable();
  table.heard("a", route(1, "open", true), 0);
  const primary = table.serverToProbe(routeExpiryMs) ?? assert.fail();
  table.probed(primary, "running", routeExpiryMs);
  assert.equal(table.goal(writableForMs).paused, false);
  table.probed(primary, "not-writable", writableForMs);
  table.probed(primary, "running", writableForMs + 1);
  assert.equal(table.goal(writableForMs + 1).paused, true);
});

test("a primary whose agent is silent is used only while its server says that it is writable", () => {
  for (const hasStandby of [true, false]) {
    const table = new RouteTable();
    const isPausedAt = (now: number) => {
      if (hasStandby) table.heard("b", route(1, "open"), now);
      return table.goal(now).paused;
    };
    table.heard("a", route(1, "open", true), 0);
    assert.equal(table.serverToProbe(0), null);
    const primary = table.serverToProbe(routeExpiryMs) ?? assert.fail();
    table.probed(primary, "writable", routeExpiryMs);
    assert.deepEqual([isPausedAt(writableForMs), isPausedAt(routeExpiryMs + writableForMs)], [false, true]);
    table.probed(primary, "writable", 20_000);
    assert.equal(isPausedAt(20_000), false);
    table.probed(primary, "not-writable", 21_000);
    assert.equal(isPausedAt(21_000), true);
    table.heard("a", route(1, "open", true), 22_000);
    table.probed(primary, "not-writable", 21_500);
    assert.equal(isPausedAt(22_000), false, "the agent's word outranks an earlier probe");
  }
});

test("only the primary or its server can end a hold under the same token", () => {
  for (const hasStandby of [true, false]) {
    const table = new RouteTable();
    table.heard("a", route(1, "open", true), 0);
    table.heard("a", route(1, "hold", true), 1000);
    table.lost("a");
    // During a restart in place, the standbys report an open primary as soon as it has its lease back.
    if (hasStandby) table.heard("b", route(1, "open"), 2000);
    assert.equal(table.goal(2000).paused, true);
    const primary = table.serverToProbe(2000) ?? assert.fail();
    table.probed(primary, "writable", 500);
    assert.equal(table.goal(2000).paused, true, "that probe began before the hold");
    table.probed(primary, "writable", 2000);
    assert.equal(table.goal(2000).paused, false);
  }
});

test("no client is refused during a planned pause, and the usual wait follows it if no primary has opened", () => {
  const table = new RouteTable();
  const holdMs = 600_000;
  for (let now = 0; now < holdMs + 2 * patienceMs; now += 1000) {
    table.heard("a", { ...route(1, "hold", true), holdMs, outlook: "stalled" }, now);
    const { paused, isPlanned = false, refusal } = table.goal(now);
    assert.deepEqual(
      [paused, isPlanned, refusal !== undefined],
      [true, now < holdMs, now >= holdMs - 1000 + patienceMs],
    );
  }
});

test("after any answers, silence ends in an error, and the target never returns to an older primary", async () => {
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
    table.goal(now + writableForMs);
    assert.match(table.goal(now + writableForMs + patienceMs).refusal ?? "", /cannot reach any node/);
  });
  await fc.assert(property, { seed: 1 });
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
  assert.equal(table.goal(holdMs).isPlanned, undefined);
});

test("the primary ends a planned pause, and later silence does not bring it back", () => {
  const table = new RouteTable();
  table.heard("b", { ...route(1, "hold"), holdMs: holdLimitMs }, 0);
  assert.equal(table.goal(0).paused, true);
  table.heard("a", route(2, "open", true), 1);
  assert.equal(table.goal(1).paused, false);
  assert.equal(table.goal(1 + routeExpiryMs).paused, false);
});
