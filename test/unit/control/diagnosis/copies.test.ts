import assert from "node:assert/strict";
import { test } from "node:test";
import picocolors from "picocolors";
import { showCluster } from "../../../../src/cli/cluster-output.js";
import { diagnose } from "../../../../src/control/diagnosis/diagnosis.js";
import { failoverOutlook } from "../../../../src/control/diagnosis/outlook.js";
import { groupByCause, verdictsOf } from "../../../../src/control/diagnosis/problems.js";
import { commitCopies, singleCopy } from "../../../../src/control/view/copies.js";
import type { MemberView, NodeView } from "../../../../src/control/view/node-view.js";
import { fakeMember, primaryView } from "../../http/fake-view.js";

const primary = fakeMember(1, "a");
const witness = fakeMember(3, "w", { role: "witness", state: "running" });
const alone = { synchronous: "quorum", syncSet: { members: [1], acks: 0 } } as const;
const withStandby = (changes: Partial<MemberView>) =>
  primaryView({ ...alone, members: [primary, fakeMember(2, "b", changes), witness] });
const list = (view: NodeView) => showCluster(view, { format: "pretty", colors: picocolors.createColors(false) });
const findingsOf = (view: NodeView) => diagnose(view).filter(({ check }) => check === "copies");

test("a commit has a copy on the primary and on each standby that must confirm it", () => {
  const confirmed = primaryView({ synchronous: "quorum", syncSet: { members: [1, 2, 3], acks: 1 } });
  assert.equal(commitCopies(confirmed), 2);
  assert.doesNotMatch(list(confirmed), /only one copy/);
  assert.equal(commitCopies(primaryView()), 1);
  assert.equal(commitCopies(primaryView({ quorum: false })), null);
  assert.equal(commitCopies(primaryView({ primary: null })), null);
});

test("a single copy that the user has chosen is stated, but is no finding", () => {
  const cases: Array<[NodeView, string]> = [
    [primaryView(), "the cluster is in asynchronous mode"],
    [primaryView({ ...alone, members: [primary] }), "the cluster has no standby"],
    [primaryView({ awaitsQuorumMode: true, members: [primary, witness] }), "the cluster has no standby"],
    [withStandby({ tags: { ...primary.tags, nosync: true } }), "b is tagged nosync"],
    [withStandby({ tags: { ...primary.tags, delayed: true } }), "b is a delayed standby (recovery_min_apply_delay)"],
  ];
  for (const [view, why] of cases) {
    assert(list(view).split("\n").includes(` Commits have only one copy: ${why}.`), list(view));
    assert.deepEqual(findingsOf(view), []);
  }
});

test("a single copy is a warning and a verdict while a standby that should confirm commits does not", () => {
  const down = withStandby({ role: "stopped", state: "unreachable", lastSeenMs: null });
  const text = "Commits have only one copy: b does not confirm them.";
  for (const view of [down, withStandby({ maintenance: { sinceMs: 0 } })]) {
    assert.equal(findingsOf(view)[0]?.level, "warning");
    const verdicts = verdictsOf(view, failoverOutlook(view), groupByCause(diagnose(view)));
    assert.deepEqual(verdicts.at(-1), { level: "warning", text });
    assert.equal(list(view).match(/only one copy/g)?.length, 1);
  }
  assert.equal(findingsOf(down)[0]?.part_of?.node, "b");
});

test("quorum mode that is not in force yet is not taken for asynchronous mode", () => {
  assert.deepEqual(singleCopy(primaryView({ awaitsQuorumMode: true })), {
    isChosen: false,
    why: "b and c do not confirm them",
  });
});

test("commits that wait are not said to have one copy", () => {
  assert.equal(singleCopy(primaryView({ ...alone, commitsWait: true })), null);
});

test("asynchronous mode is a warning while nobody has chosen it, and a standby could confirm commits", () => {
  const [finding] = findingsOf(primaryView({ lacksChosenMode: true }));
  assert.equal(finding?.level, "warning");
  assert.match(finding.problem, /the cluster is asynchronous, but nobody has chosen that/);
  assert.match(finding.fix ?? "", /"pg_replica config set pg_replica.synchronous=quorum"/);
  assert.deepEqual(findingsOf(primaryView({ lacksChosenMode: true, members: [primary] })), []);
});
