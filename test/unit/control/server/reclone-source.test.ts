import assert from "node:assert/strict";
import { test } from "node:test";
import { judgeReclone } from "../../../../src/control/server/reclone-source.js";
import { lossFinding } from "../../../../src/control/server/volumes/findings.js";
import { factsOf } from "../../../../src/control/values/findings.js";
import type { NodeView } from "../../../../src/control/view/node-view.js";
import { primaryView } from "../../http/fake-view.js";

const view = primaryView();
const clusterId = view.clusterId ?? "";
const kind = (change: Partial<NodeView>, name = "b") => judgeReclone({ ...view, ...change }, { name, clusterId }).kind;

test("an emptied node copies only an open primary of its own cluster, and never its former self", () => {
  assert.equal(kind({}), "reclone");
  assert.equal(kind({ clusterId: "another" }), "wait");
  assert.equal(kind({ systemIdentifier: null }), "wait");
  assert.equal(kind({ primary: null, members: view.members.filter(({ role }) => role !== "primary") }), "wait");
  assert.equal(kind({ quorum: false }), "wait");
  assert.equal(kind({ phase: "granted" }), "wait");
  assert.equal(kind({}, "a"), "wait");
});

test("an emptied node that was removed does not join again", () => {
  assert.equal(kind({}, "gone"), "removed");
});

test("an emptied node does not copy a primary that lacks a tablespace, even if every node does", () => {
  const record = { id: "7", path: "/cold", directory: null, holdsData: true, condition: "missing" } as const;
  const lacking = (isDisqualifying: boolean) => ({
    members: view.members.map((member) => ({ ...member, facts: factsOf([lossFinding(record, "a", isDisqualifying)]) })),
  });
  assert.equal(kind(lacking(true)), "wait");
  assert.equal(kind(lacking(false)), "wait");
});

test("an emptied node does not copy a primary with a recorded difference while a standby has none", () => {
  const facts = { differs: true } as const;
  const differing = (...names: string[]) => ({
    members: view.members.map((member) => (names.includes(member.name) ? { ...member, facts } : member)),
  });
  assert.equal(kind(differing("a")), "wait");
  assert.equal(kind(differing("a", "c")), "reclone");
  assert.equal(kind(differing("c")), "reclone");
});

test("an emptied node does not copy a primary whose facts are missing or stale", () => {
  const members = view.members.map(({ facts: _, ...member }) => member);
  const stale = members.map((member) => ({ ...member, facts: { areStale: true } as const }));
  for (const change of [{ members }, { members: stale }]) {
    const why = 'it has no current results of the checks on "a"; if that lasts, run "pg_replica doctor"';
    assert.deepEqual(judgeReclone({ ...view, ...change }, { name: "b", clusterId }), { kind: "wait", why });
  }
});
