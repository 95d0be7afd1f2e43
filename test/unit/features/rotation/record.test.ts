import assert from "node:assert/strict";
import { test } from "node:test";
import { RunningFeatures } from "../../../../src/agent/running-features.js";
import { decodeState, encodeState } from "../../../../src/control/consensus/codec.js";
import { conflictOf, exclusionOf } from "../../../../src/control/operations/conflict.js";
import { nextOperationId } from "../../../../src/control/operations/progress.js";
import type { RotationStatus } from "../../../../src/features/rotation/agent/commands.js";
import { chooseNodes, planRotation, type RotationRequest } from "../../../../src/features/rotation/agent/plan.js";
import { describePlan } from "../../../../src/features/rotation/cli/advice.js";
import { credentialFindings } from "../../../../src/features/rotation/state/findings.js";
import { type Credential, credentials } from "../../../../src/features/rotation/state/names.js";
import { activeRotation } from "../../../../src/features/rotation/state/rotation.js";
import { type ContextFacts, demotedCluster, fakeContext, runCommand } from "../../agent/commands/fake-context.js";
import { type Cluster, steadyCluster } from "../../control/fixtures.js";

const status: RotationStatus = { key: "k", obstacles: {}, roles: ["replicator"], clients: [], poolers: {} };
const requestFor = (wanted: readonly Credential[], skip: string[] = []): RotationRequest => ({
  credentials: wanted,
  skip,
  isConfirmed: false,
  timeoutMs: 1000,
});
const down = { state: "unreachable", lastSeenMs: null } as const;

function viewOf(cluster: Cluster, facts: ContextFacts = {}) {
  const { operations, credentials: record } = cluster.state;
  const view = fakeContext(cluster, facts).context.view();
  return { ...view, ...(operations && { operations }), ...(record && { credentials: record }) };
}

function planOf(
  cluster: Cluster,
  request: RotationRequest,
  facts: ContextFacts = {},
  own: Partial<RotationStatus> = {},
) {
  const view = viewOf(cluster, facts);
  return planRotation(
    view,
    request,
    new Map(chooseNodes(view, request).map(({ name }) => [name, { ...status, ...own }])),
  );
}

/** Stops at the first step with the action `until`. */
function rotate(cluster: Cluster, request: RotationRequest, { until = "", facts = {} as ContextFacts } = {}): void {
  const operation = nextOperationId(cluster.state);
  cluster.apply({ type: "startOperation", id: operation, plan: planOf(cluster, request, facts), requestedBy: "me" });
  for (let index = 0; (activeRotation(cluster.state)?.step.action ?? until) !== until; index++) {
    const step = { operation, index };
    cluster.refused({ type: "rotationProgress", step }, "stale-step");
    cluster.apply({ type: "beginStep", step, baseline: {} });
    cluster.apply({ type: "rotationProgress", step });
    cluster.apply({ type: "completeStep", step, report: { messages: [], warnings: [] } });
  }
  assert.deepEqual(decodeState(encodeState(cluster.state)), cluster.state);
}

const warningsOf = (cluster: Cluster) => credentialFindings(viewOf(cluster)).map(({ problem }) => problem);

function afterRemoval(): Cluster {
  const cluster = steadyCluster(["a", "b", "c", "d"]);
  cluster.apply({ type: "removeMember", id: 4, keepsCredentials: true });
  return cluster;
}

test("a removal by an older release adds no field to the state", () => {
  const cluster = steadyCluster();
  cluster.apply({ type: "removeMember", id: 3 });
  assert.deepEqual([cluster.state.credentials, cluster.state.protocol], [undefined, undefined]);
});

test("remove records that the node keeps its credentials", async () => {
  const cluster = steadyCluster();
  const { context } = fakeContext(cluster);
  const part = () => ({ attempt: (work: () => unknown) => work() });
  const access = { credentials: { areOwn: () => true } };
  const features = new RunningFeatures({ access, part, state: () => ({}) } as never);
  await runCommand(context, "remove", { node: "c" }, { features });
  assert.match(warningsOf(cluster).join(), /removed node "c" still has/);
});

test("a password must be rotated again if a removed node could read its replacement", () => {
  const cluster = afterRemoval();
  rotate(cluster, requestFor(["password"]));
  assert.deepEqual(warningsOf(cluster), [
    'removed node "d" still has the database passwords, the cluster secret and the CA',
  ]);
  rotate(cluster, requestFor(["secret"]));
  assert.deepEqual(warningsOf(cluster), ['removed node "d" still has the database passwords and the CA']);
  rotate(cluster, requestFor(["ca", "password"]));
  assert.deepEqual(warningsOf(cluster), []);
});

test("the warnings can be dismissed, but not during a rotation", () => {
  const cluster = afterRemoval();
  rotate(cluster, requestFor(credentials), { until: "confirm" });
  const waiting = "a rotation is waiting until the clients trust the new CA";
  assert.deepEqual(warningsOf(cluster), ['removed node "d" still has the CA', waiting]);
  cluster.refused({ type: "dismissRotation", requestedBy: "me" }, "in-progress");
  cluster.apply({ type: "cancelOperation", id: 1, requestedBy: "me" });
  cluster.apply({
    type: "abortOperation",
    step: { operation: 1, index: activeRotation(cluster.state)?.index ?? 0 },
    failure: null,
  });
  assert.equal(warningsOf(cluster)[1], "the rotation of the CA was not finished");
  cluster.apply({ type: "dismissRotation", requestedBy: "me" });
  assert.deepEqual(warningsOf(cluster), []);
});

test("a rotation revokes the join tokens and admits no machine, but allows restarts", () => {
  const cluster = steadyCluster();
  const token = { type: "createJoinToken", hash: "h", expiresMs: 100, uses: 1 } as const;
  cluster.apply(token);
  rotate(cluster, requestFor(["ca"]), { until: "confirm" });
  assert.equal(cluster.state.joinTokens?.[0]?.revoked, true);
  cluster.refused({ ...token, hash: "other" }, "in-progress");
  cluster.refused({ type: "claimJoinToken", hash: "h", machine: "m", node: "x" }, "in-progress");
  assert.deepEqual([conflictOf(cluster.state), exclusionOf(cluster.state)?.code], [null, "in-progress"]);
});

test("a skipped node is reported, and blocks a rotation, until it has used a join token", () => {
  const cluster = steadyCluster();
  rotate(cluster, requestFor(["password"], ["c"]), { facts: { members: { c: down } } });
  assert.deepEqual(warningsOf(cluster), ['node "c" was skipped by a rotation of the credentials']);
  assert.throws(() => planOf(cluster, requestFor(["secret"])), /"c" was skipped by an earlier rotation/);
  cluster.apply({ type: "createJoinToken", hash: "h", expiresMs: 100, uses: 1 });
  cluster.apply({ type: "claimJoinToken", hash: "h", machine: "m", node: "c" });
  assert.deepEqual(warningsOf(cluster), []);
});

test("a plan is refused for nodes that are not ready, and for credentials that are not ours", () => {
  const cases: Array<[RotationRequest, ContextFacts["members"], RegExp]> = [
    [requestFor(["secret"]), { c: down }, /node "c" is unreachable/],
    [requestFor(["secret"], ["x"]), {}, /there is no node "x"/],
    [requestFor(["secret"], ["c"]), {}, /cannot skip node "c", which is running/],
    [requestFor(["secret"], ["a"]), { a: down }, /cannot skip node "a", which is the primary/],
    [requestFor(["secret"], ["b", "c"]), { b: down, c: down }, /a majority of the voters/],
    [requestFor(["password"]), { c: { state: "in recovery" } }, /node "c" is in recovery/],
  ];
  for (const [request, members = {}, refusal] of cases)
    assert.throws(() => planOf(steadyCluster(), request, { members }), refusal);
  assert.throws(() => planOf(demotedCluster(), requestFor(credentials)), /passwords of its upstream/);
  assert.throws(() => planOf(steadyCluster(), requestFor(credentials), {}, { obstacles: { ca: "it is yours" } }), {
    message: 'cannot replace the CA on node "a": it is yours',
    hint: /run "pg_replica rotate password secret"/,
  });
});

test("a node that setup has not created refuses to take part", async () => {
  const { context } = fakeContext(steadyCluster());
  const node = { selfName: "a", credentials: () => null };
  await assert.rejects(runCommand(context, "rotationStatus", { node: "a" }, node), { code: "not-provisioned" });
});

test("the plan says so if the superuser keeps its password", () => {
  const textFor = (roles: string[]) => describePlan(planOf(steadyCluster(), requestFor(credentials), {}, { roles }));
  assert.match(textFor(["replicator"]), /superuser keeps its password.*change it first/);
  assert.doesNotMatch(textFor(["replicator", "postgres"]), /keeps its password/);
});

test("an upgrade is not rehearsed during a rotation", async () => {
  const cluster = steadyCluster();
  rotate(cluster, requestFor(["ca"]), { until: "confirm" });
  const args = { node: "a", id: "x", major: 18, rehearses: true };
  await assert.rejects(runCommand(fakeContext(cluster).context, "checkUpgrade", args), { code: "in-progress" });
});

test("the rotated roles are remembered until the passwords are rotated again", () => {
  const cluster = afterRemoval();
  rotate(cluster, requestFor(["password"]));
  rotate(cluster, requestFor(["secret"]));
  cluster.apply({ type: "dismissRotation", requestedBy: "me" });
  assert.deepEqual(cluster.state.credentials?.rotatedRoles, ["replicator"]);
});

test("a restore does not take the passwords from a server that may have missed their rotation", async () => {
  const cluster = steadyCluster();
  const node = { server: { inspect: async () => [] }, config: () => ({ advertiseDsn: "user=postgres" }) };
  const ask = (name: string, own = {}) => {
    const selfId = cluster.state.members.find((member) => member.name === name)?.id ?? 0;
    const view = viewOf(cluster, { selfId });
    const { context } = fakeContext(cluster, { selfId, view: () => ({ ...view, self: { ...view.self, ...own } }) });
    return runCommand(context, "ownRoles", { node: name }, node);
  };
  const delayed = { replayDelayMs: 3_600_000 };
  assert.deepEqual(await ask("b", delayed), []);
  rotate(cluster, requestFor(["password"], ["c"]), { facts: { members: { c: down } } });
  assert.deepEqual(await ask("b"), []);
  await assert.rejects(ask("b", delayed), /from before a rotation/);
  await assert.rejects(ask("c"), /from before a rotation/);
});
