import assert from "node:assert/strict";
import { test } from "node:test";
import type { Gossip } from "../../../../src/control/peers/gossip.js";
import {
  isTurnToReclone,
  nodesWithUnknownFacts,
  type OwnSuspicion,
  type RecloneInput,
  type Suspicion,
  suspectSource,
  suspicionFinding,
} from "../../../../src/control/server/last-copy.js";
import { type Finding, warning } from "../../../../src/control/values/findings.js";
import { gossip, steadyCluster } from "../fixtures.js";

const { state, first } = steadyCluster();

/** Node a is the primary. Returns the input of b (2) or c (3), which last heard the other `agoMs` ago. */
function inputOf(selfId: 2 | 3, own: Partial<Gossip>, other: Partial<Gossip>, agoMs = 0): RecloneInput {
  const entry = (id: number, change: Partial<Gossip>, receivedAtMs: number) =>
    [
      id,
      { gossip: gossip(id, { token: first, ...(!change.readiness && { facts: {} }), ...change }), receivedAtMs },
    ] as const;
  const heard = new Map([entry(1, { role: "primary" }, 0), entry(selfId, own, 0), entry(5 - selfId, other, -agoMs)]);
  return { state, gossip: heard, now: 0, selfId, selfName: "n", source: "a" };
}

const reporting = (finding: Finding) => ({ readiness: { findings: [finding], hbaRevision: 0 } });
const damage = { ...warning("replay", "WAL replay", "", ""), blocks: ["promotion", "reads"] };
const damaged = { state: "in recovery", ...reporting(damage) } as const;
const { replayLsn } = gossip(2);
const stored = (cause: "wal" | "shared-wal") => ({ cause, source: "a", lsn: replayLsn ?? "" });
const past = { replayLsn: "0/900" };
const causeOf = (input: RecloneInput, before: OwnSuspicion | null = null) =>
  suspectSource(input, before)?.cause ?? null;

test("damaged WAL puts the primary under suspicion unless another standby has replayed that record", () => {
  assert.equal(causeOf(inputOf(2, damaged, past)), null);
  assert.equal(causeOf(inputOf(2, damaged, {})), "wal");
  assert.equal(causeOf(inputOf(2, damaged, past, 60_000)), "wal");
  assert.equal(causeOf(inputOf(2, damaged, damaged)), "shared-wal");
  assert.equal(causeOf(inputOf(2, { ...damaged, token: null }, {})), null, "the WAL is an earlier primary's");
});

test("the reinit of one standby does not release another that was stuck at the same record", () => {
  assert.equal(causeOf(inputOf(2, damaged, past), stored("shared-wal")), "shared-wal");
  assert.equal(causeOf(inputOf(2, damaged, past), stored("wal")), null);
  assert.equal(causeOf(inputOf(2, past, past), stored("shared-wal")), null, "its replay has advanced");
});

test("only another standby's own evidence against the same source counts", () => {
  const hearing = (suspicion: Suspicion, source: string) =>
    causeOf(inputOf(2, {}, reporting(suspicionFinding(suspicion, { source, selfName: "c" }))));
  assert.equal(hearing({ cause: "pages", source: "a" }, "a"), "reported");
  assert.equal(hearing({ cause: "pages", source: "d" }, "d"), null);
  assert.equal(hearing({ cause: "reported", by: "b" }, "a"), null);
});

test("a recorded difference puts the source under suspicion until it is cleared", () => {
  const differs = reporting(warning("compare", "n", "", ""));
  const input = inputOf(2, differs, differs);
  assert.equal(causeOf(input), null);
  const primary = { gossip: gossip(1, { role: "primary", ...differs }), receivedAtMs: 0 };
  assert.equal(causeOf({ ...input, gossip: new Map([...input.gossip, [1, primary]]) }), "difference");
});

test("a re-clone begins at once beside a sound standby, or if no other is running", () => {
  assert.ok(isTurnToReclone(inputOf(3, {}, {}), 0));
  assert.ok(isTurnToReclone(inputOf(3, {}, { state: "rejoining" }, 60_000), 0));
});

// Tests invariant last-copy-is-kept.
test("of two standbys that need a re-clone, one begins and the other waits until it has finished", () => {
  const turns = (other: Partial<Gossip>, announcedForMs: number) =>
    ([2, 3] as const).map((id) => isTurnToReclone(inputOf(id, {}, other), announcedForMs));
  assert.deepEqual(turns({ state: "in recovery" }, 2999), [false, false]);
  assert.deepEqual(turns({ state: "in recovery" }, 3000), [true, true]);
  assert.deepEqual(turns({ wantsCopy: true }, 3000), [true, false]);
  assert.deepEqual(turns({ state: "rejoining" }, 3_600_000), [false, false]);
});

test("only a sound standby of the present primary can clear the primary of damaged WAL", () => {
  const unsound = [
    { token: null },
    { wantsCopy: true },
    { state: "in recovery" },
    { facts: { cannotBePromoted: true } },
    { facts: { areStale: true } },
  ] as const;
  for (const other of unsound)
    assert.equal(causeOf(inputOf(2, damaged, { ...past, ...other })), "wal", JSON.stringify(other));
  assert.equal(causeOf(inputOf(2, damaged, { ...damaged, ...past })), "wal", "its damage is at another record");
});

test("a witness is no other copy of the data, and a standby cluster's nodes need no marker", () => {
  const input = inputOf(2, damaged, past);
  const members = state.members.map((member) => (member.id === 3 ? { ...member, kind: "witness" as const } : member));
  assert.equal(causeOf({ ...input, state: { ...state, members } }), "wal");
  const unmarked = inputOf(2, damaged, { ...past, token: null });
  assert.equal(causeOf({ ...unmarked, state: { ...state, standby: {} as never } }), null);
});

test("a stored suspicion holds while a restarted server has not reached the damage, and only against its source", () => {
  for (const own of [{}, { replayLsn: "0/1" }, { replayLsn: null, token: null }]) {
    assert.equal(causeOf(inputOf(2, own, past), stored("shared-wal")), "shared-wal");
    assert.equal(causeOf(inputOf(2, own, {}), stored("wal")), "wal");
  }
  assert.equal(causeOf(inputOf(2, past, past), { cause: "pages", source: "a" }), "pages");
  assert.equal(causeOf(inputOf(2, {}, {}), { cause: "pages", source: "c" }), null);
});

test("the facts of this node, the source and every running standby must be present and current", () => {
  const input = inputOf(2, {}, {});
  const unknownWith = (id: number, change: Partial<Gossip>, receivedAtMs = 0) => {
    const heard = { gossip: gossip(id, { token: first, ...change }), receivedAtMs };
    return nodesWithUnknownFacts({ ...input, gossip: new Map([...input.gossip, [id, heard]]) });
  };
  assert.deepEqual(nodesWithUnknownFacts(input), []);
  for (const [id, name] of [
    [1, "a"],
    [2, "n"],
    [3, "n3"],
  ] as const) {
    assert.deepEqual(unknownWith(id, {}), [name]);
    assert.deepEqual(unknownWith(id, { facts: { areStale: true } }), [name]);
  }
  assert.deepEqual(unknownWith(1, { facts: {} }, -60_000), ["a"], "the source has fallen silent");
  assert.deepEqual(nodesWithUnknownFacts({ ...input, gossip: new Map() }), ["n", "a"]);
  assert.deepEqual(unknownWith(3, {}, -60_000), [], "a standby is down");
  assert.deepEqual(unknownWith(3, { role: "stopped" }), []);
  assert.deepEqual(unknownWith(3, { state: "rejoining" }), []);
  assert.deepEqual(unknownWith(2, { token: null }), [], "a former primary has just started");
  assert.deepEqual(unknownWith(2, { token: null, facts: { areStale: true } }), ["n"]);
  assert.deepEqual(nodesWithUnknownFacts({ ...input, source: "upstream" }), [], "the source is not a member");
});
