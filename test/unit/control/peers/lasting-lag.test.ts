import assert from "node:assert/strict";
import { test } from "node:test";
import { failoverOutlook } from "../../../../src/control/diagnosis/outlook.js";
import { memberViews } from "../../../../src/control/diagnosis/view.js";
import type { Gossip } from "../../../../src/control/peers/gossip.js";
import { type Heard, hear } from "../../../../src/control/peers/heard.js";
import { formatLsn } from "../../../../src/control/values/lsn.js";
import { fakeMember, primaryView } from "../../http/fake-view.js";
import { gossip, steadyCluster } from "../fixtures.js";

/** A position in megabytes at a time. The lag limit is 1 MB. */
type Position = (nowMs: number) => number;

/** Returns the times, within 20 reports of each node, at which the standby is judged to exceed the limit. */
function alarms(written: Position, received: Position, everyMs = 500, change: Partial<Gossip> = {}): number[] {
  const { state, first: token } = steadyCluster();
  const lsn = (megabytes: number) => formatLsn(BigInt(Math.round((100 + megabytes) * 2 ** 20)));
  const all = new Map<number, Heard>();
  const times = Array.from({ length: 20 }, (_, round) => round * everyMs);
  return times.filter((nowMs) => {
    all.set(
      1,
      hear(
        gossip(1, {
          role: "primary",
          state: "running",
          token,
          lease: { token, remainingMs: 1000 },
          writeLsn: lsn(written(nowMs)),
        }),
        1,
        all,
        nowMs,
      ),
    );
    all.set(2, hear(gossip(2, { token, receiveLsn: lsn(received(nowMs)), ...change }), 2, all, nowMs));
    const seen = memberViews(state, null, all, nowMs).map((member) => ({ ...member, raftRole: "voter" as const }));
    const members = [...seen.slice(0, 2), fakeMember(3, "c", { role: "witness" })];
    return !failoverOutlook(primaryView({ members })).ready;
  });
}

const switchAt = (atMs: number) => (nowMs: number) => (nowMs < atMs ? 0 : 16);

test("a segment switch that the standby receives within two seconds does not exceed the lag limit", () => {
  assert.deepEqual(alarms(switchAt(1000), switchAt(3000)), []);
});

test("a busy standby whose reports are merely older than the primary's does not exceed the lag limit", () => {
  const busy = (nowMs: number) => nowMs / 20;
  assert.deepEqual(
    alarms(busy, (nowMs) => busy(Math.max(0, nowMs - 400))),
    [],
  );
});

test("a burst is tolerated when reports are further apart than the window", () => {
  assert.deepEqual(alarms(switchAt(20_000), switchAt(40_000), 10_000), []);
});

test("a standby that stays behind exceeds the limit after the window, until it has caught up", () => {
  assert.deepEqual(alarms(switchAt(1000), switchAt(6000)), [4500, 5000, 5500]);
});

test("a standby that advances but trails a busy primary by two seconds exceeds the limit", () => {
  const busy = (nowMs: number) => nowMs / 100;
  assert.equal(alarms(busy, (nowMs) => busy(Math.max(0, nowMs - 2000))).at(-1), 9500);
});

test("a standby that is not streaming exceeds the limit at once", () => {
  assert.equal(alarms(switchAt(1000), () => 0, 500, { state: "in recovery" })[0], 1000);
});
