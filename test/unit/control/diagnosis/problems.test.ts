import assert from "node:assert/strict";
import { test } from "node:test";
import { diagnose } from "../../../../src/control/diagnosis/diagnosis.js";
import { failoverOutlook } from "../../../../src/control/diagnosis/outlook.js";
import { groupByCause, verdictsOf, writesVerdict } from "../../../../src/control/diagnosis/problems.js";
import { spaceFindings } from "../../../../src/control/server/volumes/findings.js";
import { type CheckName, type Finding, skipped, warning } from "../../../../src/control/values/findings.js";
import type { MemberView, NodeView } from "../../../../src/control/view/node-view.js";
import { fakeMember, primaryView } from "../../http/fake-view.js";

type Nodes = Readonly<Record<string, Partial<MemberView>>>;

const ids: Readonly<Record<string, number>> = { a: 1, b: 2, c: 3 };
const notChecked = skipped("node", "the node is unreachable");
const dead = { role: "stopped", state: "unreachable", lastSeenMs: null, findings: [notChecked] } as const;
const stopped = { role: "stopped", state: "stopped", findings: [notChecked] } as const;

const warn = (check: CheckName, subject: string) => warning(check, subject, `${check} of ${subject}`, `Fix ${check}.`);
const error = (check: CheckName, subject: string, ...blocks: string[]): Finding => ({
  ...warn(check, subject),
  level: "error",
  blocks,
});
const closed = (peer: string): Finding => ({
  ...error("login", peer, "replication", "connection"),
  peer: ids[peer] ?? 0,
});

/** What `doctor` shows on a, which is the primary unless `nodes` says otherwise. */
function report(nodes: Nodes, changes: Partial<NodeView> = {}) {
  const members = Object.entries(ids).map(([name, id]) => fakeMember(id, name, nodes[name]));
  const view = primaryView({ members, ...changes });
  const findings = diagnose(view);
  const problems = groupByCause(findings);
  return {
    findings,
    problems,
    titles: problems.map(({ level, cause }) => `${level} ${cause.node ?? "cluster"} ${cause.check}`),
    writes: writesVerdict(view, failoverOutlook(view), problems)?.text,
    verdicts: verdictsOf(view, failoverOutlook(view), problems).map(({ text }) => text),
  };
}

test("a dead node is one problem, and programs still get every finding with its own level", () => {
  const { titles, problems, findings } = report({
    a: { findings: [closed("c"), warn("streams", "standbys")] },
    b: { findings: [closed("c")] },
    c: dead,
  });
  assert.deepEqual(titles, ["error c node"]);
  assert.equal(problems[0]?.fixes.length, 1);
  assert.match(problems[0]?.effects.join("\n") ?? "", /^a failover would not work: .*\nnodes a, b: login of c\n/);
  assert.deepEqual(findings.map(({ level, check, part_of }) => `${level} ${check} ${part_of?.node ?? "-"}`).sort(), [
    "error failover c",
    "error login c",
    "error login c",
    "error node -",
    "warning streams c",
  ]);
});

test("a stopped server is one problem, which is an error in maintenance too if a failover needs the node", () => {
  const tagged = { tags: { ...fakeMember(2, "b").tags, nofailover: true } };
  assert.deepEqual(report({ c: stopped }).titles, ["error c node"]);
  const maintenance = { sinceMs: 0 };
  assert.deepEqual(report({ b: tagged, c: { ...stopped, maintenance } }).titles, ["error c node"]);
});

test("a dead primary is one problem, which keeps the ways out of the outage", () => {
  const { titles, problems, verdicts } = report({ a: dead, b: { findings: [closed("a")] } }, { phase: "recruit" });
  assert.deepEqual(titles, ["error a node"]);
  assert.match(problems[0]?.fixes.join("\n") ?? "", /^Start the machine.*\n.*failover --allow-data-loss/);
  assert.deepEqual(verdicts, ["No node accepts writes: the cluster has no primary."]);
});

test("a node without a majority has one problem, which may be its own address", () => {
  const fenced = { role: "stopped", state: "running" } as const;
  const alone = report({ a: fenced, b: dead, c: dead }, { quorum: false });
  assert.deepEqual(alone.titles, ["error cluster failover"]);
  assert.match(alone.verdicts[0] ?? "", /^Writes are refused on a: a cannot reach a majority/);
  const moved = report({ a: { ...fenced, findings: [error("address", "a")] }, b: dead, c: dead }, { quorum: false });
  assert.deepEqual(moved.titles, ["error a address"]);
});

test("a full disk is one problem, with the advice to free space", () => {
  const space = { freeBytes: 0, totalBytes: 2 ** 30 };
  const nearlyFull = spaceFindings([{ id: "data", path: "/data", space } as never]);
  const failedWrites = [error("storage", "the state directory", "voting"), error("storage", "pg_wal", "promotion")];
  const full = report({ c: { ...stopped, findings: [...failedWrites, ...nearlyFull, warn("slots", "cdc")] } });
  assert.deepEqual(full.titles, ["error c volume"]);
  assert.match(full.problems[0]?.fixes.join("\n") ?? "", /^Free some space.*\nSee the server log/);
  assert.deepEqual(report({ c: { ...stopped, findings: nearlyFull } }).titles, ["error c node", "warning c volume"]);
});

test("a cut link is one problem, and its far end is not taken for dead", () => {
  const betweenStandbys = report({
    b: { findings: [closed("c"), warn("link", "c")], unheard: [3] },
    c: { findings: [closed("b"), warn("link", "b")], unheard: [2] },
  });
  assert.deepEqual(betweenStandbys.titles, ["error b login"]);
  const toPrimary = report({ a: { findings: [warn("link", "c")] }, c: dead });
  assert.deepEqual(toPrimary.titles, ["error a link"]);
  assert.deepEqual(toPrimary.problems[0]?.fixes, ["Fix link."]);
  const seenByThird = report({
    a: { findings: [warn("link", "c")] },
    c: { state: "in recovery", findings: [warn("link", "a")] },
  });
  assert.deepEqual(seenByThird.titles, ["warning a link"]);
  const withoutLeader = report({ a: { findings: [warn("link", "c")] }, c: dead }, { quorum: false });
  assert.deepEqual(withoutLeader.titles, ["error a link"]);
});

test("a node that has moved is one problem", () => {
  const sees = { findings: [closed("c"), warn("link", "c")] };
  assert.deepEqual(report({ a: sees, b: sees, c: { findings: [warn("address", "c")] } }).titles, ["error c address"]);
});

test("a proxy on a dead node's machine is part of that problem, and one elsewhere is not", () => {
  const proxyOn = (host: string) => ({
    proxies: [{ name: "p", isConnected: false, isLocal: false, host, pooledPort: 6432, poolMode: "session" }],
  });
  const nodes = { a: { findings: [error("pooler", "p")] }, c: { ...dead, host: "10.0.0.3" } };
  assert.deepEqual(report(nodes, proxyOn("10.0.0.3")).titles, ["error c node"]);
  assert.deepEqual(report(nodes, proxyOn("10.0.0.9")).titles, ["error c node", "error a pooler"]);
});

test("faults with different causes stay apart", () => {
  const typo = error("configuration", "work_men", "restart");
  assert.deepEqual(report({ b: { findings: [typo] }, c: dead }, { paused: true }).titles, [
    "error b configuration",
    "error c node",
    "error cluster failover",
  ]);
});

test("whatever keeps clients from writing is an error, and leads the verdicts", () => {
  const onPrimary = [
    error("pooler", "p"),
    error("address", "a"),
    error("unresponsive", "server"),
    warn("shutdown", "server"),
    warn("settings", "default_transaction_read_only"),
  ];
  const cases: Nodes[] = [
    ...onPrimary.map((finding) => ({ a: { findings: [finding] } })),
    { b: { findings: [closed("a")] }, c: { findings: [closed("a")] } },
  ];
  for (const nodes of cases) {
    const { verdicts, problems } = report(nodes);
    assert.match(verdicts[0] ?? "", /^Clients may be unable to write: /);
    assert.deepEqual(
      problems.map(({ level }) => level),
      ["error"],
    );
  }
  const waiting = report({}, { waitingFor: "commits wait for b", commitsWait: true });
  assert.deepEqual(waiting.titles, ["error cluster waiting"]);
  assert.equal(waiting.verdicts[0], "No node accepts writes: commits wait for b.");
});

test("good news leads only if there is no error", () => {
  const ready = "Failover would work now: b or c can take over.";
  assert.deepEqual(report({}).verdicts, [ready]);
  const readOnly = report({ b: { findings: [warn("settings", "default_transaction_read_only")] } });
  assert.deepEqual([readOnly.verdicts, readOnly.titles], [[ready], ["warning b settings"]]);
  assert.deepEqual(report({ b: { findings: [error("hba", "line 3", "restart")] } }).verdicts, [
    "The cluster needs repair: on node b, hba of line 3.",
    ready,
  ]);
});

test("the first line says that writes work, and what endangers them", () => {
  assert.equal(report({}).writes, "a accepts writes.");
  assert.equal(report({ c: dead }).writes, "a accepts writes, but a second failure would stop them: c is down.");
  assert.equal(report({ c: stopped }).writes, "a accepts writes, but the cluster has a problem.");
  const unprotected = "a accepts writes, but would not be replaced if it failed.";
  assert.equal(report({}, { paused: true }).writes, unprotected);
  assert.equal(report({ a: { findings: [warn("link", "c")] }, c: dead }).writes, unprotected);
});

test("a cluster of five names its dead nodes only if one more failure would stop writes", () => {
  const withDead = (count: number, changes: Partial<NodeView> = {}) => {
    const members = [..."abcde"].map((name, index) => fakeMember(index + 1, name, index >= 5 - count ? dead : {}));
    return report({}, { members, ...changes }).writes;
  };
  assert.equal(withDead(1), "a accepts writes, but the cluster has a problem.");
  assert.equal(withDead(1, { paused: true }), "a accepts writes, but would not be replaced if it failed.");
  assert.equal(withDead(2), "a accepts writes, but another failure would stop them: d and e are down.");
});

test("no line says that writes work if they may have stopped", () => {
  const reports = [
    report({ a: dead }, { phase: "recruit" }),
    report({ b: dead, c: dead }, { quorum: false }),
    report({ a: { findings: [error("pooler", "p")] } }),
    report({}, { waitingFor: "commits wait for b", commitsWait: true }),
    report({}, { isStopped: true }),
  ];
  for (const { writes } of reports) assert.equal(writes, undefined);
});
