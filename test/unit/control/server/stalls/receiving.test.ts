import assert from "node:assert/strict";
import { test } from "node:test";
import type { Gossip } from "../../../../../src/control/peers/gossip.js";
import { ReceivingWatch } from "../../../../../src/control/server/stalls/receiving.js";
import { offeredPosition, type StandbySample } from "../../../../../src/control/server/stalls/standby-sample.js";
import type { ControlState } from "../../../../../src/control/state/control-state.js";
import { gossip, steadyCluster } from "../../fixtures.js";
import { everySecond, firstAt, lsnAt, receiver, repairOf, standby } from "./samples.js";

/** `sampleAt` is also told how many receivers have been ended. */
function run(
  untilS: number,
  sampleAt: (nowMs: number, ended: number) => StandbySample,
  offered: string | null = "9/0",
) {
  const watch = new ReceivingWatch();
  const endedAt: number[] = [];
  const findings = everySecond(untilS, (nowMs) => {
    const sample = sampleAt(nowMs, endedAt.length);
    const finding = watch.observe(sample, offered, nowMs);
    const repair = repairOf({ silentReceiver: watch.silentReceiver(sample) });
    if (repair?.remedy === "reconnect") {
      watch.noteEnded(repair.pid, nowMs);
      endedAt.push(nowMs / 1000);
    }
    return finding;
  });
  return { findings, endedAt };
}

const successor = (ended: number) => ({ ...receiver, pid: receiver.pid + ended });

test("a receiver that gets nothing is reported after 40 s, and reconnected at doubling intervals", () => {
  const { findings, endedAt } = run(400, (_, ended) => standby({ receiver: successor(ended) }));
  assert.equal(firstAt(findings), 40);
  assert.deepEqual(endedAt, [40, 80, 160, 320]);
  assert.deepEqual([findings[40]?.level, findings[40]?.blocks], ["warning", []]);
  assert.equal(new Set(findings.slice(40)).size, 1, "the finding does not change");
});

test("new WAL ends the finding, and the next stall is repaired after 40 s again", () => {
  const { findings, endedAt } = run(135, (nowMs, ended) =>
    standby({ receiver: successor(ended), receiveLsn: nowMs < 90_000 ? "0/200" : "0/300" }),
  );
  assert.equal(findings[90], null);
  assert.deepEqual(endedAt, [40, 80, 130]);
});

test("a receiver that survives its termination blocks promotion until it exits", () => {
  const { findings } = run(60, (nowMs) => standby(nowMs < 60_000 ? {} : { receiver: null }));
  assert.deepEqual(
    [44, 45, 60].map((second) => findings[second]?.blocks),
    [[], ["promotion"], []],
  );
  assert.match(findings[45]?.problem ?? "", /PID 70/);
});

for (const waitEvent of ["RecoveryApplyDelay", "RecoveryPause", null]) {
  test(`a stalled receiver is reported but not ended while replay waits for ${waitEvent ?? "a lock"}`, () => {
    const { findings, endedAt } = run(100, () => standby({ waitEvent, replayLsn: "0/100" }));
    assert.deepEqual([firstAt(findings), endedAt], [40, []]);
  });
}

test("a stopped receiver blocks promotion even if it is left alone", () => {
  const sample = standby({ waitEvent: "RecoveryPause", receiver: { ...receiver, isStopped: true } });
  assert.deepEqual(run(40, () => sample).findings[40]?.blocks, ["promotion"]);
});

test("a connection that keeps failing does not restart the timer", () => {
  const retrying = standby({ receiver: null, waitEvent: "RecoveryRetrieveRetryInterval" });
  assert.equal(firstAt(run(40, (nowMs) => (nowMs % 5000 === 0 ? standby() : retrying)).findings), 40);
});

for (const [what, sampleAt, offered] of [
  ["has all of its upstream's WAL", () => standby(), "0/200"],
  ["does not know its upstream's position", () => standby(), null],
  ["is catching up", (nowMs) => standby({ receiveLsn: lsnAt(nowMs) })],
  ["restores WAL from an archive", (nowMs) => standby({ replayLsn: lsnAt(nowMs), receiveLsn: null })],
  ["slowly fetches its segment again", (nowMs) => standby({ receiver: { ...receiver, latestEndLsn: lsnAt(nowMs) } })],
  ["has no upstream", () => standby({ hasUpstream: false, receiver: null })],
  ["is delayed and has not started a receiver", () => standby({ waitEvent: "RecoveryApplyDelay", receiver: null })],
  [
    "is delayed and has received all of its timeline",
    () => standby({ waitEvent: "RecoveryApplyDelay", receiver: { ...receiver, status: "waiting" } }),
  ],
] satisfies Array<[string, (nowMs: number) => StandbySample, (string | null)?]>) {
  test(`a standby that ${what} is neither reported nor reconnected`, () => {
    const { findings, endedAt } = run(200, sampleAt, offered);
    assert.deepEqual([firstAt(findings), endedAt], [-1, []]);
  });
}

/** For node c. Node a is the primary at 0/900, and b has received up to 0/500. */
function offered(upstream: string | undefined, a: Partial<Gossip> = {}, change: Partial<ControlState> = {}, now = 0) {
  const all = [
    gossip(1, { role: "primary", writeLsn: "0/900", ...a }),
    gossip(2, { receiveLsn: "0/500" }),
    gossip(3, { upstreamLsn: "0/700" }),
  ];
  const heard = new Map(all.map((reported) => [reported.id, { gossip: reported, receivedAtMs: 0 }]));
  return offeredPosition({ state: { ...steadyCluster().state, ...change }, gossip: heard, now }, 3, upstream);
}

test("a standby is measured against the node that it streams from", () => {
  assert.deepEqual([offered("a"), offered(undefined), offered("b")], ["0/900", "0/900", "0/500"]);
  const ledBy = (leader: number) => ({ standby: { leader } }) as Partial<ControlState>;
  assert.deepEqual([offered(undefined, {}, ledBy(2)), offered(undefined, {}, ledBy(3))], ["0/500", "0/700"]);
});

test("a silent, stopped or unresponsive primary offers no WAL", () => {
  const positions = [
    offered("a", {}, {}, 1001),
    offered("a", { role: "stopped" }),
    offered("a", { unresponsive: true }),
  ];
  assert.deepEqual(positions, [null, null, null]);
});

test("a receiver is stuck only if it is stopped or waits for the disk, and has not advanced although there is more WAL", () => {
  const stuckAt = (state: object, offered: string | null, advances = false) => {
    const watch = new ReceivingWatch();
    return [0, 3000].map((nowMs) => {
      const sample = standby({ receiver: { ...receiver, ...state, latestEndLsn: lsnAt(advances ? nowMs : 0) } });
      watch.observe(sample, offered, nowMs);
      return watch.isStuck(sample);
    });
  };
  assert.deepEqual(stuckAt({ isStopped: true }, "9/0"), [false, true]);
  assert.deepEqual(stuckAt({ isInIo: true }, "9/0"), [false, true]);
  assert.deepEqual(stuckAt({ isInIo: true }, "9/0", true), [false, false]);
  assert.deepEqual(stuckAt({ isInIo: true }, null), [false, false]);
  assert.deepEqual(stuckAt({}, "9/0"), [false, false]);
});
