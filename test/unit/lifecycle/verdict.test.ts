import assert from "node:assert/strict";
import { test } from "node:test";
import { type Hearing, judgeFailedStart, withVerdict } from "../../../src/lifecycle/verdict.js";

type Peer = "heard" | "silent" | "unreachable";

function judge(change: Partial<Hearing>, question = {}, peers: Peer[] = ["heard", "heard"]) {
  const healthy = { hold: null, isRejoinOrdered: false, isRecloneAsked: false, isMissed: false };
  const hearing = { ...healthy, hasPrimary: true, hasLeader: true, isInformed: true, ...change };
  const asked = { duty: "start", hasBackups: false, failedStarts: 1, ...question } as const;
  return judgeFailedStart(asked, { ...hearing, peers: new Map(peers.entries()) })?.kind ?? "stays";
}

test("a failed start is retried unless the cluster needs this agent", () => {
  assert.equal(judge({}), "standby");
  assert.equal(judge({ isMissed: true }), "stays");
  assert.equal(judge({ isRecloneAsked: true }), "stays");
  assert.equal(judge({ hasPrimary: false }), "standby");
  assert.equal(judge({ hasPrimary: false }, { hasBackups: true }), "stays");
  assert.equal(judge({}, { failedStarts: 3 }), "stays");
  assert.equal(judge({ hasLeader: false }, { failedStarts: 3 }), "standby");
});

test("without a majority, a failed start is retried as soon as every peer is accounted for", () => {
  const beside = (...peers: Peer[]) => judge({ isInformed: false, hasPrimary: false, hasLeader: false }, {}, peers);
  assert.equal(beside("unreachable", "unreachable"), "standby");
  assert.equal(beside("heard", "unreachable", "unreachable", "unreachable"), "standby");
  assert.equal(beside("silent", "unreachable"), "stays");
  assert.equal(beside("heard", "unreachable"), "stays");
});

test("a hold or a rejoin ends the vote at once, however much it is needed", () => {
  assert.equal(judge({ hold: "outdated", isMissed: true }), "hold");
  assert.equal(judge({ isRejoinOrdered: true, isMissed: true }), "rejoin");
});

test("any agent's verdict can set a hold, and only a blocked agent's lifts it", () => {
  assert.deepEqual(withVerdict({}, "start", { kind: "hold", hold: "stop" }), { hold: "stop" });
  assert.deepEqual(withVerdict({ hold: "stop" }, "start", { kind: "standby" }), { hold: "stop" });
  assert.deepEqual(withVerdict({ hold: "stop" }, "hold", { kind: "rejoin" }), { hold: "stop" });
  assert.deepEqual(withVerdict({ hold: "stop" }, "hold", { kind: "standby" }), {});
});
