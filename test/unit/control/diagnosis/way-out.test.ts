import assert from "node:assert/strict";
import { test } from "node:test";
import { diagnose } from "../../../../src/control/diagnosis/diagnosis.js";
import type { MemberView, NodeView } from "../../../../src/control/view/node-view.js";
import { whyNoQuorum } from "../../../../src/control/view/progress.js";
import { fakeMember, primaryView } from "../../http/fake-view.js";
import { beginSet, position, quorumCluster, settleSet } from "../fixtures.js";
import { decide, elect, grantTo, now, responding } from "../leader-fixtures.js";

type Changes = Readonly<Record<string, Partial<MemberView>>>;

const dead = { role: "stopped", state: "unreachable", lastSeenMs: null, raftRole: "voter" } as const;
const rejoining = { role: "stopped", state: "rejoining" } as const;
const quorum = { synchronous: "quorum", syncSet: { members: [1, 2, 3], acks: 1 } } as const;
const anyNode = /run "pg_replica failover --allow-data-loss"\.$/;

/** What `doctor` advises for the check, or for the node of that name. */
function fix(about: string, nodes: Changes, changes: Partial<NodeView> = {}): string {
  const members = ["a", "b", "c"].map((name, index) => fakeMember(index + 1, name, nodes[name]));
  const findings = diagnose(primaryView({ members, ...changes }));
  return findings.find(({ check, node }) => check === about || node === about)?.fix ?? "no finding";
}

test("a primary that is lost during a change to a smaller k must return, unless loss is accepted", () => {
  const cluster = quorumCluster();
  beginSet(cluster, [1], 0);
  const token = cluster.begin();
  const reports = { 2: position({ token: cluster.first }), 3: position({ token: cluster.first }) };
  assert.match(elect(cluster, reports), /need 1 more of a/);
  const advice = fix("failover", { a: dead }, { ...quorum, phase: "recruit" });
  assert.match(advice, /bring back a\./);
  assert.match(advice, anyNode);
  cluster.apply({ type: "amendRecruit", token, target: null, allowDataLoss: true, text: "" });
  assert.equal(elect(cluster, reports), "promote 2");
});

test("a new primary that is lost while the old one rejoins from it must return, unless loss is accepted", () => {
  const cluster = quorumCluster();
  grantTo(cluster, 2, cluster.first);
  const token = cluster.begin();
  const reports = { 1: { kind: "rejoining" }, 3: position({ token: cluster.first }) } as const;
  const raft = responding(1, 3);
  assert.match(elect(cluster, reports, { raft }), /need 1 more of/);
  const advice = fix("failover", { a: rejoining, b: dead }, { ...quorum, phase: "recruit", primary: "b" });
  assert.match(advice, /bring back b\./);
  assert.match(advice, anyNode);
  cluster.apply({ type: "amendRecruit", token, target: null, allowDataLoss: true, text: "" });
  assert.equal(elect(cluster, reports, { raft }), "promote 3");
});

test("a chosen node that cannot open is replaced only by a named candidate", () => {
  const advice = fix("failover", { a: dead, b: { role: "promoting" } }, { ...quorum, phase: "granted", primary: "b" });
  assert.match(advice, /server log on b, and check that the standbys can connect to it; or bring back a\./);
  assert.match(advice, /"pg_replica failover --candidate NODE --allow-data-loss" for c\.$/);
});

test("no failover is advised if no running standby can be promoted", () => {
  const tags = { ...fakeMember(2, "b").tags, nofailover: true };
  const advice = fix("failover", { a: dead, b: { tags }, c: { maintenance: { sinceMs: 0 } } });
  assert.match(
    advice,
    /bring back a; or make b eligible .*; or run "pg_replica maintenance off c"\. No running standby/,
  );
  assert.doesNotMatch(fix("failover", { a: dead, b: { raftRole: "learner" }, c: rejoining }), /allow-data-loss/);
});

test("without a majority, the missing voters and force-quorum are named", () => {
  const advice = fix("failover", { b: dead, c: dead }, { quorum: false });
  assert.match(
    advice,
    /^Start the missing nodes \(b, c\).*lost its disk.*"systemctl stop pg_replica".*"pg_replica force-quorum"/,
  );
});

test("without a leader, nodes that answer are not called missing", () => {
  const heard = { lastSeenMs: 100 };
  const members = ["a", "b", "c"].map((name, index) => fakeMember(index + 1, name, heard));
  const view = primaryView({ quorum: false, members });
  assert.equal(whyNoQuorum(view), "knows no Raft leader, although a majority of the members answers");
  assert.match(fix("failover", { a: heard, b: heard, c: heard }, { quorum: false }), /^Wait for the election/);
  assert.match(fix("failover", { a: heard, b: heard, c: dead }, { quorum: false }), /^Start the missing nodes \(c\)/);
});

test("removing an unreachable node is advised only while a majority can do it", () => {
  assert.match(fix("b", { b: dead }), /"pg_replica remove b"/);
  assert.match(fix("b", { b: dead, c: dead }, { quorum: false }), /"pg_replica doctor" on b .*raft_port\.$/);
});

test("a cluster of one node is advised to add nodes, not to start missing ones", () => {
  assert.match(fix("failover", {}, { members: [fakeMember(1, "a")] }), /^Add two nodes.*setup --join TOKEN"/);
});

test("no loss of data is advised while there is a primary or a pause", () => {
  assert.equal(fix("failover", {}), "no finding");
  assert.doesNotMatch(fix("failover", { b: dead }), /allow-data-loss/);
  assert.match(fix("failover", { a: dead }, { paused: true }), /^To keep every commit, bring back a\..*resume"\.$/);
});

test("commits that wait for standbys are reported with the setting that releases them", () => {
  const cluster = quorumCluster();
  beginSet(cluster, [1, 2, 3], 1);
  settleSet(cluster);
  const unsyncedSinceMs = new Map([2, 3].map((id) => [id, now - 60_000]));
  const waitingFor = decide(cluster, { unsyncedSinceMs });
  const advice = (rules: object) =>
    fix(
      "waiting",
      { b: rejoining, c: rejoining },
      { ...quorum, waitingFor, commitsWait: true, policies: { quorum: rules } },
    );
  assert.match(advice({}), /run "pg_replica config set pg_replica.synchronous=async"\.$/);
  assert.match(advice({ second_site: "preferred" }), /config unset quorum.second_site" and "pg_replica config set /);
  assert.match(
    advice({ second_site: "required", strict: true }),
    /config set quorum.second_site=off quorum.strict=off"\.$/,
  );
});

test("the advice follows an agent's data, and not its words", () => {
  const waiting = (view: object) => fix("waiting", { b: rejoining, c: rejoining }, { ...quorum, ...view });
  assert.match(waiting({ waitingFor: "in other words", commitsWait: true }), /synchronous=async/);
  assert.doesNotMatch(waiting({ waitingFor: "commits wait", commitsWait: false }), /synchronous=async/);

  const unreachable = (member: object) => fix("b", { b: { ...dead, ...member } }, { quorum: false });
  const lockout = /credentials do not appear to match/;
  assert.match(unreachable({ connectionFailure: "in other words", credentialsDiffer: true }), lockout);
  assert.doesNotMatch(
    unreachable({ connectionFailure: "secret.example: no answer", credentialsDiffer: false }),
    lockout,
  );
});

test("reinit is advised for a server that does not start, but only if there is a primary to clone", () => {
  const stopped = { role: "stopped", state: "stopped" } as const;
  assert.match(fix("b", { b: stopped }), /config check.*"pg_replica reinit b"/);
  assert.doesNotMatch(fix("b", { a: dead, b: stopped }), /reinit/);
  assert.doesNotMatch(fix("b", { b: rejoining }), /reinit/);
});
