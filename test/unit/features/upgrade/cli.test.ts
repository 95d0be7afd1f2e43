import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { findAgent } from "../../../../src/cli/client/agent-client.js";
import { CliError } from "../../../../src/cli/errors.js";
import { newOperation } from "../../../../src/control/operations/progress.js";
import type { Operation, Plan } from "../../../../src/control/state/operations/record.js";
import { skipped, warning } from "../../../../src/control/values/findings.js";
import type { NodeView } from "../../../../src/control/view/node-view.js";
import { runUpgrade, type UpgradeOptions } from "../../../../src/features/upgrade/cli/upgrade.js";
import type { NodeCheck } from "../../../../src/features/upgrade/tasks/types.js";
import { fakeTerminal, startFakeAgent } from "../../cli/fake-agent.js";
import { fakeMember, primaryView } from "../../http/fake-view.js";

const defaults: UpgradeOptions = {
  to: 18,
  rehearsal: true,
  check: false,
  json: false,
  yes: true,
  dryRun: false,
  dropSlots: false,
  dropCommitTimestamps: false,
  allowStaleIndexes: false,
  allowReclone: false,
  maxPauseMs: undefined,
  timeoutMs: 5000,
  drain: undefined,
};
const passed: NodeCheck = { binaries: null, problems: [], warnings: [], lostSlots: [], rehearsalMs: 2000 };

interface Cluster {
  readonly view?: Partial<Omit<NodeView, "self">>;
  /** Null if node c is down. */
  readonly c?: Partial<NodeView["self"]> | null;
  readonly check?: Partial<NodeCheck>;
  readonly checkOfC?: Partial<NodeCheck>;
}

/** Returns the plan that was started, if any, and the output. */
async function upgrade(t: TestContext, cluster: Cluster, options: Partial<UpgradeOptions> = {}) {
  const members = ["a", "b", "c"].map((name, at) => fakeMember(at + 1, name));
  const operations: Operation[] = [];
  const view = primaryView({
    members: [...members, fakeMember(4, "w", { role: "witness" })],
    poolers: ["app:6432"],
    ...cluster.view,
  });
  const agent = await startFakeAgent((command, { node, plan }) => {
    if (command === "view") return { ...view, operations };
    if (command === "checkUpgrade") return { ...passed, ...cluster.check, ...(node === "c" && cluster.checkOfC) };
    if (command === "startOperation")
      return operations.push({ ...newOperation(1, plan as Plan, "", 0), status: "succeeded" });
    if (node === "c" && cluster.c === null) throw new CliError("unreachable", "c is down");
    return { ...view, self: { ...view.self, state: "streaming", ...(node === "c" && cluster.c) } };
  });
  t.after(() => agent.stop());
  const terminal = fakeTerminal();
  await runUpgrade(await findAgent({ socket: agent.path }), { ...defaults, ...options }, terminal);
  const plan = operations[0]?.plan;
  return { plan: plan?.kind === "majorUpgrade" ? plan : undefined, text: terminal.lines.join("\n") };
}

test("--check and --dry-run start nothing", async (t) => {
  for (const options of [{ check: true }, { dryRun: true }]) {
    const { plan, text } = await upgrade(t, {}, options);
    assert.equal(plan, undefined);
    assert.match(text, /estimated pause: 8 s/);
  }
});

test("a standby cluster, and a version that is not newer, are refused", async (t) => {
  const standbyCluster = {
    leader: "a",
    hosts: [],
    slot: null,
    readsArchive: true,
    handedOver: null,
    wantsQuorum: false,
  };
  await assert.rejects(upgrade(t, { view: { standbyCluster } }), /a standby cluster cannot be upgraded/);
  await assert.rejects(upgrade(t, {}, { to: 15 }), /already runs PostgreSQL 15/);
});

test("--check shows the problems of poolers", async (t) => {
  const findings = [
    warning("pooler", "lost", "pooler lost no longer follows the cluster", "See the controller's log."),
    skipped("pooler", "pooler slow did not answer in time"),
  ];
  const { text } = await upgrade(t, { view: { members: [fakeMember(1, "a", { findings })] } }, { check: true });
  assert.match(text, /lost no longer follows/);
  assert.doesNotMatch(text, /slow did not answer/);
});

test("no option overrides a problem", async (t) => {
  const check = { problems: [{ problem: "no space", fix: "" }] };
  await assert.rejects(upgrade(t, { check }, { dropSlots: true, allowReclone: true }), /found 3 problems/);
});

for (const [name, c] of Object.entries({
  absent: null,
  delayed: { replayDelayMs: 1000 },
  paused: { replayPaused: true },
})) {
  test(`a standby that is ${name} needs --allow-reclone, and is left out of the plan`, async (t) => {
    await assert.rejects(upgrade(t, { c }), /not every node can be upgraded in place: "c"/);
    assert.deepEqual((await upgrade(t, { c }, { allowReclone: true })).plan?.standbys, ["b"]);
  });
}

test("--drop-slots covers only the slots that the check has named", async (t) => {
  const check = { lostSlots: [{ name: "cdc", reason: "it has been invalidated" }] };
  await assert.rejects(upgrade(t, { check }), /would drop replication slots: "cdc"/);
  assert.deepEqual((await upgrade(t, { check }, { dropSlots: true })).plan?.droppedSlots, ["cdc"]);
});

const holdings = { slots: ["cdc"], hasChecksums: true, hasCommitTimestamps: false };

test("a slot that only a standby has needs --drop-slots, and a copy of the primary's does not", async (t) => {
  const cluster = { check: { holdings }, checkOfC: { holdings: { ...holdings, slots: ["cdc", "own"] } } };
  await assert.rejects(upgrade(t, cluster), /would drop replication slots: "own"$/);
  assert.deepEqual((await upgrade(t, cluster, { dropSlots: true })).plan?.droppedSlots, ["own"]);
});

test("a standby that differs from the primary in data checksums is refused before the stop", async (t) => {
  const [on, off] = [{ holdings }, { holdings: { ...holdings, hasChecksums: false } }];
  await assert.rejects(upgrade(t, { check: on, checkOfC: off }), /not every node can be upgraded in place: "c"/);
  await assert.rejects(upgrade(t, { check: off, checkOfC: on }), /found 1 problem/);
});

test("the loss of commit timestamps needs its own option", async (t) => {
  const check = { holdings: { ...holdings, hasCommitTimestamps: true } };
  await assert.rejects(upgrade(t, { check }, { dropSlots: true, allowReclone: true }), /commit timestamps/);
  assert.equal((await upgrade(t, { check }, { dropCommitTimestamps: true })).plan?.to, 18);
});

test("indexes that may be wrong on the new version need their own option", async (t) => {
  const check = { staleIndexes: 2 };
  const refusal = { message: "2 indexes may give wrong results on PostgreSQL 18", hint: /--allow-stale-indexes/ };
  await assert.rejects(upgrade(t, { check }, { dropSlots: true, allowReclone: true }), refusal);
  await assert.rejects(upgrade(t, { check }, { check: true }), refusal);
  assert.equal((await upgrade(t, { check }, { allowStaleIndexes: true })).plan?.to, 18);
});

test("the plan needs all standbys unless --allow-reclone is given", async (t) => {
  assert.equal((await upgrade(t, {})).plan?.needsAllStandbys, true);
  assert.equal((await upgrade(t, {}, { allowReclone: true })).plan?.needsAllStandbys, undefined);
});

test("the limit of the pause follows a long estimate, with a warning about PgBouncer's own limit", async (t) => {
  const short = await upgrade(t, {});
  assert.equal(short.plan?.pauseLimitMs, 45_000);
  assert.doesNotMatch(short.text, /warning/);
  const long = await upgrade(t, { check: { rehearsalMs: 27_000 } });
  assert.equal(long.plan?.pauseLimitMs, 99_000);
  assert.match(long.text, /client_login_timeout/);
});
