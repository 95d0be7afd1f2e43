import assert from "node:assert/strict";
import { test } from "node:test";
import type { NodeInput, Stalls } from "../../../../src/control/failover/decisions.js";
import { repairOf } from "../server/stalls/samples.js";

test("a standby with several faults gets the lightest remedy first", () => {
  const faults: Array<[string, Partial<Stalls>, Partial<NodeInput["server"]>]> = [
    ["interrupted-stream reconnect", { interruptedPid: 70 }, {}],
    ["silent-receiver reconnect", { silentReceiver: { pid: 70, forMs: 40_000, reconnections: 0 } }, {}],
    ["unreadable-wal refetch", { parkedAt: "0/200" }, {}],
    ["hanging-archive restart", {}, { heldByArchiveForMs: 5000 }],
    ["switch-point restart", {}, { receiverWaitsForMs: 3000 }],
    ["refused restart", { isRefused: true }, {}],
    ["removed-wal rebuild", {}, { walRemovedForMs: 6000, standsStillForMs: 6000 }],
  ];
  for (const [index, [expected]] of faults.entries()) {
    const left = faults.slice(index);
    const repair = repairOf(
      Object.assign({}, ...left.map(([, stalls]) => stalls)),
      Object.assign({}, ...left.map(([, , server]) => server)),
    );
    assert.equal(`${repair?.cause} ${repair?.remedy}`, expected);
  }
});

test("a standby that is fetching damaged WAL again is not restarted for its exiting receivers", () => {
  const damage = { lsn: "0/200", refetches: 4, isInHistory: false };
  assert.equal(repairOf({ isRefused: true, damage }), null);
  assert.equal(repairOf({ isRefused: true, damage: { ...damage, isInHistory: true } })?.cause, "damaged-wal");
});

test("WAL is not fetched again once replay has moved on or the standby has pledged", () => {
  assert.equal(repairOf({ parkedAt: "0/100" }), null);
  assert.equal(repairOf({ parkedAt: "0/200" }, { hasUpstream: false }), null);
});
