import assert from "node:assert/strict";
import { test } from "node:test";
import { witnessSettings } from "../../../../src/control/config/agent-config.js";
import { Outages, outageNotice, type WriteSample } from "../../../../src/control/diagnosis/outages.js";
import { emptyControlState } from "../../../../src/control/state/control-state.js";
import { checkAgentBlocks, checkLapses, checkLeaseWait } from "../../../../src/control/values/lapses.js";

test("doctor warns of ten lapses within an hour, without blocking anything", () => {
  const [finding] = checkLapses({ count: 10, totalMs: 500, inLastHour: 10 });
  assert.deepEqual([finding?.check, finding?.level, finding?.blocks], ["lapses", "warning", []]);
});

test("doctor ignores occasional lapses, old ones, and a library that counts none", () => {
  assert.deepEqual(checkLapses({ count: 500, totalMs: 600_000, inLastHour: 9 }), []);
  assert.deepEqual(checkLapses(undefined), []);
});

test("doctor warns if clients stop waiting before the failover delay is over, unless the wait is turned off", () => {
  const warnings = (leaseWaitMs: number) => checkLeaseWait({ leaseWaitMs, failoverDelayMs: 30_000 }).length;
  assert.deepEqual([0, 10_000, 30_000].map(warnings), [0, 1, 0]);
  assert.deepEqual(checkLeaseWait(witnessSettings), []);
});

test("doctor warns once the agent's own work has stalled it for more than half the lease", () => {
  assert.deepEqual(checkAgentBlocks(1500, 3000), []);
  const [finding] = checkAgentBlocks(1501, 3000);
  assert.deepEqual([finding?.subject, finding?.level, finding?.blocks], ["agent", "warning", []]);
});

/** Returns a function that observes the primary once for each change, and returns the texts for the history. */
function watchPrimary() {
  const outages = new Outages();
  let sample: WriteSample = {
    token: { term: 1, index: 1 },
    isLeaseLive: true,
    lapsedMs: 60_000,
    oldestCommitWaitMs: 0,
  };
  outages.note(sample);
  return (changes: ReadonlyArray<Partial<WriteSample>>, nowMs = 0) =>
    changes.flatMap((change) => {
      sample = { ...sample, isLeaseLive: true, oldestCommitWaitMs: 0, ...change };
      outages.note(sample);
      const outage = outages.take(nowMs);
      return outage === null ? [] : outageNotice(emptyControlState(), "a", outage).text;
    });
}

test("an outage gets one history entry when it has ended, even if the agent was frozen during it", () => {
  const observe = watchPrimary();
  const lapsing = (lapsedMs: number) => ({ lapsedMs, isLeaseLive: false, oldestCommitWaitMs: lapsedMs - 60_000 });
  assert.deepEqual(observe([{}, lapsing(61_000), lapsing(65_000), { isLeaseLive: false }, { lapsedMs: 67_000 }]), []);
  assert.deepEqual(observe([{}, {}]), [
    "Writes on node a were interrupted for about 7 s, because its lease was not renewed. It remained the primary.",
  ]);
  assert.match(observe([{ lapsedMs: 70_000 }, {}]).join(), /about 3 s, because its lease/);
  assert.match(observe([{ oldestCommitWaitMs: 4000 }, {}]).join(), /about 4 s, because commits waited for standbys/);
});

test("a brief disturbance gets no history entry, nor does an outage that ends in a failover", () => {
  const observe = watchPrimary();
  assert.deepEqual(observe([{ lapsedMs: 60_500 }, {}, { oldestCommitWaitMs: 2000 }, {}]), []);
  assert.deepEqual(observe([{ lapsedMs: 70_000, isLeaseLive: false }, { token: { term: 2, index: 9 } }, {}]), []);
});

test("frequent outages share an entry, so that they do not fill the history", () => {
  const observe = watchPrimary();
  assert.equal(observe(Array.from({ length: 8 }, () => [{ oldestCommitWaitMs: 4000 }, {}]).flat()).length, 5);
  assert.match(observe([{}], 3_600_000).join(), /interrupted 3 times, for about 12 s in all/);
});

test("the entry of an outage has its fact only once every member knows that", () => {
  const factUnder = (protocol: number) =>
    outageNotice({ ...emptyControlState(), protocol }, "a", { count: 1, lapsedMs: 1000, stalledMs: 0 }).fact;
  assert.deepEqual([factUnder(6), factUnder(7)], [undefined, { kind: "outage" }]);
});
