import assert from "node:assert/strict";
import { test } from "node:test";
import { systemClock } from "../../../../src/agent/adapters/system-clock.js";
import type { CommandError } from "../../../../src/agent/errors.js";
import type { CommandContext } from "../../../../src/agent/requests/context.js";
import type { ControlState } from "../../../../src/control/state/control-state.js";
import { noDurability } from "../../../../src/control/state/durability.js";
import type { CommandBody, Outcome } from "../../../../src/control/state/entries.js";
import type { Member } from "../../../../src/control/state/member.js";
import type { Phase } from "../../../../src/control/state/promotion.js";
import { type Finding, restartBlocker, skipped } from "../../../../src/control/values/findings.js";
import type { NodeView } from "../../../../src/control/view/node-view.js";
import { quorumCluster } from "../../control/fixtures.js";
import { fakeMember, primaryView } from "../../http/fake-view.js";
import { runCommand } from "./fake-context.js";

const token = { term: 2, index: 7 };

function member(id: number, name: string, changes: Partial<Member> = {}): Member {
  return {
    id,
    name,
    incarnation: `i${id}`,
    address: `127.0.0.1:${7400 + id}`,
    dsn: `host=127.0.0.1 port=${5432 + id}`,
    httpAddress: null,
    kind: "data",
    tags: { nofailover: false, failoverPriority: 100, nosync: false, noloadbalance: false },
    ...changes,
  };
}

function state(changes: Partial<ControlState> = {}): ControlState {
  return {
    format: 1,
    clusterId: "c",
    systemIdentifier: "1",
    serverMajor: 15,
    leaseMs: 3000,
    leaseSetAt: 1,
    leaseCeilingMs: 3000,
    nextNodeId: 4,
    members: [member(1, "a"), member(2, "b"), member(3, "c")],
    phase: { kind: "steady" },
    current: token,
    promotions: [],
    lastGranted: { token, holder: 1 },
    released: null,
    handover: null,
    paused: false,
    durability: noDurability,
    leaving: [],
    superseded: [],
    history: [],
    ...changes,
  };
}

/** The node of a `failover` whose switchover outlasts the test. It hears no candidate, so no election follows. */
const withoutPeers = { gossip: new Map() };

function context(options: {
  state?: ControlState;
  healthy?: boolean;
  stranded?: boolean;
  outcome?: Outcome;
  dead?: readonly number[];
  restarts?: string[];
  rebuilds?: string[];
  isRunning?: boolean;
  rejoining?: boolean;
}): {
  context: CommandContext;
  submitted: CommandBody[];
} {
  const submitted: CommandBody[] = [];
  return {
    submitted,
    context: {
      clock: systemClock,
      view: () => ({ members: [] }) as unknown as NodeView,
      state: () => options.state ?? state(),
      isCatchingUp: () => false,
      primaryHealthy: async () => options.healthy ?? true,
      primaryStranded: async () => options.stranded ?? false,
      voters: () => [1, 2, 3],
      isAlive: (id) => !(options.dead ?? []).includes(id),
      selfId: 1,
      checkReadiness: async () => [],
      rejoining: () => options.rejoining ?? false,
      restartServer: () => options.restarts?.push("a"),
      inPlace: {
        surveyUnlogged: async () => ({ hasRelations: false, data: [], catalog: new Map() }),
        whyNot: () => null,
        plan: async () => true,
        cancel: () => undefined,
      },
      restartSchedule: { requireEmpty: () => {}, add: async () => {}, cancel: async () => {} },
      reloadServer: async () => options.isRunning ?? true,
      whyNotClonable: async () => null,
      inspect: async () => [],
      recloneServer: () => options.rebuilds?.push("a"),
      askMember: async (one, command) => `${one.name} was asked for ${command}`,
      submit: async (command) => {
        submitted.push(command);
        return options.outcome ?? { ok: true };
      },
    },
  };
}

test("a node reports its cluster's role only once its log is current", async () => {
  const current = { ...context({}).context, view: primaryView };
  assert.equal(((await runCommand(current, "clusterRole", {})) as { role: string }).role, "primary");
  await assert.rejects(runCommand({ ...current, isCatchingUp: () => true }, "clusterRole", {}), {
    code: "starting",
  });
});

test("pause and resume answer only after this node has caught up with their entry", async () => {
  for (const command of ["pause", "resume"] as const) {
    const { context: follower, submitted } = context({});
    let applied = 0;
    const confirmState = async () => {
      await new Promise(setImmediate);
      applied = submitted.length;
      return true;
    };
    await runCommand({ ...follower, confirmState }, command, {});
    assert.equal(applied, 1);
  }
});

test("a dry run gives the real command's refusal and has no effect", async () => {
  const attempt = async (args: Record<string, unknown>, changes: Partial<CommandContext> = {}) => {
    const rebuilds: string[] = [];
    const { context: base, submitted } = context({ rebuilds });
    const outcome = await runCommand({ ...base, view: primaryView, ...changes }, "dryRun", args).catch(
      (error: CommandError) => error.code ?? error,
    );
    assert.deepEqual([submitted, rebuilds], [[], []]);
    return outcome;
  };
  const future = "2999-01-01T00:00Z";
  for (const command of ["failover", "pause", "maintenance", "remove", "reinit", "schedule"]) {
    assert.equal(await attempt({ command, node: "b", at: future, warned: true }, { selfId: 2 }), null, command);
  }
  assert.equal(await attempt({ command: "schedule", at: "2001-01-01T00:00Z" }), "past");
  assert.equal(await attempt({ command: "unschedule" }), "not-scheduled");
  assert.equal(await attempt({ command: "remove", node: "b" }, { isAlive: (id) => id !== 3 }), "no-majority");
  assert.equal(await attempt({ command: "pause" }, { view: () => primaryView({ quorum: false }) }), "no-leader");
  assert.equal(
    await attempt({ command: "reinit", node: "b" }, { selfId: 2, whyNotClonable: async () => "no" }),
    "not-copyable",
  );
  assert.equal(await attempt({ command: "reload", node: "a" }), "unknown-command");
  const forwarded: string[] = [];
  await attempt({ command: "reinit", node: "b" }, { askMember: async (_, command) => forwarded.push(command) });
  assert.deepEqual(forwarded, ["dryRun"]);
});

test("failover() with a healthy primary is a switchover", async () => {
  const { context: ctx, submitted } = context({});
  assert.match(String(await runCommand(ctx, "failover", { target: "b" })), /switchover from a to b started/);
  assert.deepEqual(submitted, [{ type: "handover", from: token, target: 2 }]);
});

test("failover() without a healthy primary begins a manual failover", async () => {
  const { context: ctx, submitted } = context({ healthy: false });
  await runCommand(ctx, "failover", { target: "c" });
  assert.equal(submitted[0]?.type, "begin");
  const { reason, target, allowDataLoss } = submitted[0] as Extract<CommandBody, { type: "begin" }>;
  assert.deepEqual({ reason, target, allowDataLoss }, { reason: "operator", target: 3, allowDataLoss: false });
});

test("failover() replaces a primary whose standbys cannot stream, because a switchover is impossible", async () => {
  const { context: ctx, submitted } = context({ stranded: true });
  assert.match(String(await runCommand(ctx, "failover", {})), /failover from a/);
  assert.deepEqual(
    submitted.map((command) => command.type === "begin" && command.allowDataLoss),
    [false],
  );
});

const refusals: ReadonlyArray<
  readonly [what: string, code: string, args: Record<string, unknown>, changes: Partial<ControlState>]
> = [
  ["a node that does not exist", "unknown-node", { target: "x" }, {}],
  ["the primary itself", "is-primary", { target: "a" }, {}],
  [
    "a node that may not become primary",
    "not-electable",
    { target: "b" },
    {
      members: [
        member(1, "a"),
        member(2, "b", { tags: { nofailover: true, failoverPriority: 100, nosync: false, noloadbalance: false } }),
        member(3, "c"),
      ],
    },
  ],
  ["a cluster of one", "no-candidate", {}, { members: [member(1, "a")] }],
  ["a cluster without a primary so far", "no-primary", {}, { current: null, phase: { kind: "empty" } }],
  ["a switchover in progress", "in-progress", {}, { handover: { from: token, target: null, atIndex: 9 } }],
  ["a failover in progress", "in-progress", {}, { phase: { kind: "promoted", holder: 2 } satisfies Phase as Phase }],
  ["a chosen node that is about to open", "in-progress", {}, { phase: { kind: "granted", holder: 2 } }],
  [
    "the same, paused, when nobody is named",
    "in-progress",
    {},
    { phase: { kind: "granted", holder: 2 }, paused: true },
  ],
];

for (const [what, code, args, changes] of refusals) {
  test(`failover() is refused with ${code} for ${what}, and nothing is submitted`, async () => {
    const { context: ctx, submitted } = context({ state: state(changes) });
    await assert.rejects(runCommand(ctx, "failover", args), (error: CommandError) => error.code === code);
    assert.deepEqual(submitted, []);
  });
}

test("an operator can replace a chosen node that does not open", async () => {
  const opening = state({ phase: { kind: "granted", holder: 2 }, lastGranted: { token, holder: 2 } });
  const cases = [
    context({ healthy: false, state: opening, dead: [2] }),
    context({ healthy: false, state: opening }),
    context({ healthy: false, state: opening }),
  ];
  const wishes = [{}, { target: "c" }, { allow_data_loss: true }];
  for (const [index, { context: ctx, submitted }] of cases.entries()) {
    await runCommand(ctx, "failover", wishes[index] ?? {});
    assert.deepEqual(
      submitted.map(({ type }) => type),
      ["begin"],
    );
  }
});

test("a switchover never becomes a failover, and requires the named primary", async () => {
  const unhealthy = context({ healthy: false });
  const isNoPrimary = (error: CommandError) => error.code === "no-primary";
  await assert.rejects(runCommand(unhealthy.context, "failover", { planned: true, target: "b" }), isNoPrimary);
  const other = context({});
  const isOther = (error: CommandError) => error.code === "other-primary" && /the primary is a/.test(error.message);
  await assert.rejects(runCommand(other.context, "failover", { from: "c", target: "b" }), isOther);
  assert.deepEqual([...unhealthy.submitted, ...other.submitted], []);
  await runCommand(other.context, "failover", { from: "a", planned: true, target: "b" });
  assert.equal(other.submitted.length, 1);
});

test("failover() during candidate selection must change the target or accept data loss", async () => {
  const phase: Phase = {
    kind: "recruit",
    from: token,
    reason: "lease-expired",
    target: null,
    waitLsn: null,
    allowDataLoss: false,
  };
  const { context: ctx, submitted } = context({ state: state({ phase }) });
  const isInProgress = (error: CommandError) => error.code === "in-progress";
  await assert.rejects(runCommand(ctx, "failover", {}), isInProgress);
  assert.equal(
    await runCommand(ctx, "failover", { target: "b", allow_data_loss: true }),
    "the failover in progress was redirected to b, accepting the loss of data",
  );
  const [amended] = submitted;
  assert.ok(amended?.type === "amendRecruit" && submitted.length === 1);
  assert.deepEqual([amended.token, amended.target, amended.allowDataLoss], [token, 2, true]);
});

test("a command that the cluster refuses is an error, not a success", async () => {
  const { context: ctx } = context({ outcome: { ok: false, code: "stale", message: "the primary changed meanwhile" } });
  await assert.rejects(runCommand(ctx, "pause", {}), /the primary changed meanwhile/);
});

test("a name refers to the newest member after a wiped node has rejoined", async () => {
  const { context: ctx, submitted } = context({
    state: state({ members: [member(1, "a"), member(2, "b"), member(3, "c"), member(5, "b")] }),
  });
  await runCommand(ctx, "failover", { target: "b" });
  assert.deepEqual(submitted, [{ type: "handover", from: token, target: 5 }]);
});

test("remove() returns once the standby is removed", async () => {
  let members = [member(1, "a"), member(2, "b"), member(3, "c")];
  const submitted: CommandBody[] = [];
  const { context: base } = context({});
  const ctx: CommandContext = {
    ...base,
    state: () => state({ members }),
    submit: async (command) => {
      submitted.push(command);
      setTimeout(() => {
        members = members.slice(0, 2);
      }, 5);
      return { ok: true };
    },
  };
  assert.equal(await runCommand(ctx, "remove", { node: "c" }), "node c was removed");
  assert.deepEqual(submitted, [{ type: "removeMember", id: 3 }]);
});

test("remove() refuses the primary, the last data node, an unknown node, and a node that the majority needs", async () => {
  const refusal = async (node: unknown, options: Parameters<typeof context>[0] = {}) => {
    const { context: ctx, submitted } = context(options);
    const error = await runCommand(ctx, "remove", { node }).then(
      () => assert.fail("it was accepted"),
      (refused: CommandError) => refused,
    );
    assert.deepEqual(submitted, []);
    return `${error.code}: ${error.message}. ${error.hint}`;
  };
  assert.equal(
    await refusal("a"),
    "is-primary: a is the primary. Switch over to another node first (pg_replica switchover), or use pg_replica remove --force to do both.",
  );
  assert.equal(await refusal("x"), 'unknown-node: there is no node "x". The nodes are: a, b, c.');
  assert.equal(await refusal(""), "no-node: no node was named. The nodes are: a, b, c.");
  assert.equal(
    await refusal("b", { dead: [3] }),
    "no-majority: removing b would leave no majority: only 1 of the remaining 2 voters are running (down: c). " +
      "Bring c back first, or remove that one instead.",
  );
  const witnesses = state({
    members: [member(2, "b"), member(3, "w", { kind: "witness" })],
    phase: { kind: "empty" },
    lastGranted: null,
  });
  assert.equal(
    await refusal("b", { state: witnesses }),
    "last-data-node: b is the last node that holds data. Add another data node first.",
  );
});

test("status() on a primary with an expired lease reports no primary", async () => {
  const members = [fakeMember(1, "a", { role: "stopped" }), fakeMember(2, "b", { role: "stopped" })];
  const view = () => primaryView({ members, quorum: false });
  const status = await runCommand({ ...context({}).context, view }, "status", {});
  const { role, primary } = status as { role: string; primary: string | null };
  assert.deepEqual([role, primary], ["stopped", null]);
});

test("restart() stops the local server or forwards the request, and causes no failover", async () => {
  const restarts: string[] = [];
  const { context: primary } = context({ restarts });
  assert.equal(await runCommand(primary, "restart", { node: "b" }), "b was asked for restart");
  await assert.rejects(
    runCommand(primary, "restart", { node: "a" }),
    /a is the primary, and restarting it would cause a failover/,
  );
  assert.deepEqual(restarts, []);
  const { context: paused } = context({ restarts, state: state({ paused: true }) });
  assert.match(String(await runCommand(paused, "restart", { node: "a" })), /node "a" is shutting down/);
  assert.deepEqual(restarts, ["a"]);
  const handover = { from: token, target: 2, atIndex: 9 };
  const { context: leaving } = context({ restarts, state: state({ handover }) });
  await assert.rejects(runCommand(leaving, "restart", { node: "a" }), /a failover or switchover is in progress/);
});

test("a switchover whose primary has failed does not block a failover", async () => {
  const stuck = state({ handover: { from: token, target: null, atIndex: 9 } });
  for (const [dead, args] of [
    [[1], {}],
    [[], { allow_data_loss: true }],
  ] as const) {
    const made = context({ state: stuck, healthy: false, dead });
    await assert.rejects(runCommand(made.context, "failover", { ...args, planned: true }), { code: "in-progress" });
    await runCommand(made.context, "failover", args);
    assert.deepEqual(
      made.submitted.map(({ type }) => type),
      ["begin"],
    );
  }
});

test("reload() and reinit() are done by the node's own agent, and no primary is copied from another node", async () => {
  const rebuilds: string[] = [];
  const standby = (changes: Parameters<typeof context>[0]) =>
    context({ rebuilds, state: state({ lastGranted: { token, holder: 2 }, promotions: [] }), ...changes }).context;
  assert.equal(await runCommand(standby({}), "reload", { node: "b" }), "b was asked for reload");
  assert.match(String(await runCommand(standby({}), "reload", { node: "a" })), /result could not be verified/);
  await assert.rejects(runCommand(standby({ isRunning: false }), "reload", { node: "a" }), /is not running/);
  assert.equal(await runCommand(standby({}), "reinit", { node: "b" }), "b was asked for reinit");
  await assert.rejects(runCommand(context({ rebuilds }).context, "reinit", { node: "a" }), /a is the primary/);
  await assert.rejects(runCommand(standby({ healthy: false }), "reinit", { node: "a" }), /no healthy primary/);
  assert.deepEqual(rebuilds, []);
  assert.match(String(await runCommand(standby({}), "reinit", { node: "a" })), /will be cloned from/);
  assert.deepEqual(rebuilds, ["a"]);
});

test("commands are rejected for a server that is being rewound or cloned", async () => {
  const restarts: string[] = [];
  const rebuilds: string[] = [];
  const standby = state({ lastGranted: { token, holder: 2 }, promotions: [] });
  const { context: node } = context({ restarts, rebuilds, rejoining: true, state: standby });
  for (const command of ["restart", "reload", "reinit"] as const) {
    await assert.rejects(runCommand(node, command, { node: "a" }), /the server of a is being rewound or re-cloned/);
  }
  assert.deepEqual([restarts, rebuilds], [[], []]);
});

test("schedule() requires a future time and an eligible node", async () => {
  const dueMs = Date.now() + 3_600_000;
  const at = new Date(dueMs).toISOString();
  const { context: given, submitted } = context({});
  assert.match(String(await runCommand(given, "schedule", { from: "a", target: "b", at })), /from a to b scheduled/);
  assert.deepEqual(submitted, [{ type: "schedule", from: token, target: 2, dueMs, due: at }]);
  for (const [args, code] of [
    [{ at: "2020-01-01T00:00Z" }, "past"],
    [{ at: "soon" }, "bad-time"],
    [{ at, from: "b" }, "other-primary"],
    [{ at, target: "a" }, "is-primary"],
    [{ at, target: "x" }, "unknown-node"],
  ] as const) {
    await assert.rejects(runCommand(given, "schedule", args), (error: CommandError) => error.code === code, code);
  }
  assert.equal(submitted.length, 1);
});

test("without a majority, a failover names the unreachable nodes and how many are needed", async () => {
  const outcome: Outcome = { ok: false, code: "no-leader", message: "no Raft leader is known to this node" };
  const { context: given } = context({ healthy: false, outcome, dead: [1, 3] });
  await assert.rejects(runCommand(given, "failover", { target: "b", allow_data_loss: true }), (error: CommandError) => {
    assert.match(error.message, /of a, b, c, only b can be reached, and at least 1 of a, c must come back/);
    assert.match(error.hint, /even with allow_data_loss/);
    return true;
  });
});

test("maintenance is asked for by name, and refused for the primary", async () => {
  const { context: ctx, submitted } = context({});
  await assert.rejects(runCommand(ctx, "maintenance", { node: "a", on: true }), { code: "is-primary" });
  await assert.rejects(runCommand(ctx, "maintenance", { on: true }), { code: "no-node" });
  const viewing = { ...ctx, view: () => primaryView() };
  assert.equal(
    await runCommand(viewing, "maintenance", { node: "b", on: true }),
    "b is in maintenance and may be stopped. While b is down, the loss of one more node stops writes. b gives up its vote when it stops, and regains it only while the other voters have a majority.",
  );
  assert.equal(await runCommand(ctx, "maintenance", { node: "b", on: false }), "b is back in service");
  assert.deepEqual(submitted, [
    { type: "maintenance", id: 2, on: true },
    { type: "maintenance", id: 2, on: false },
  ]);
});

test("a switchover request or a request for another primary does not amend a running failover", async () => {
  const phase: Phase = {
    kind: "recruit",
    from: token,
    reason: "lease-expired",
    target: null,
    waitLsn: null,
    allowDataLoss: false,
  };
  const { context: ctx, submitted } = context({ state: state({ phase }) });
  await assert.rejects(runCommand(ctx, "failover", { target: "b", from: "a", planned: true }), {
    code: "in-progress",
  });
  await assert.rejects(runCommand(ctx, "failover", { from: "c", allow_data_loss: true }), { code: "other-primary" });
  assert.equal(submitted.length, 0);
  await runCommand(ctx, "failover", { target: "b", from: "a", planned: false }, withoutPeers);
  assert.equal(submitted[0]?.type, "amendRecruit");
});

const typo = restartBlocker("configuration", "work_men", "a typo", "Fix it.");
const noHook: Finding = { ...typo, blocks: ["promotion"] };
const noLoginToB: Finding = { ...typo, blocks: ["replication"], peer: 2 };

/** Returns the type of the submitted command, or the code of the refusal. */
async function outcomeWith(
  findings: Record<string, Finding[]>,
  args: Record<string, unknown>,
  options: Parameters<typeof context>[0] = {},
) {
  const { context: base, submitted } = context(options);
  const ctx: CommandContext = {
    ...base,
    checkReadiness: async () => findings.a ?? [],
    askMember: async ({ name }) => findings[name] ?? [],
  };
  return runCommand(ctx, "failover", args, withoutPeers).then(
    () => submitted[0]?.type,
    (error: CommandError) => error.code,
  );
}

test("a switchover is refused only for findings that affect it", async () => {
  assert.equal(await outcomeWith({ a: [typo] }, { target: "b" }), "not-ready");
  assert.equal(await outcomeWith({ b: [noHook] }, { target: "b" }), "not-ready");
  assert.equal(await outcomeWith({ b: [noHook] }, {}), "not-ready");
  assert.equal(await outcomeWith({ a: [noLoginToB] }, { target: "b" }), "not-ready");
  assert.equal(await outcomeWith({ a: [noLoginToB, noHook], b: [noHook], c: [typo] }, { target: "c" }), "handover");
  assert.equal(await outcomeWith({ a: [skipped("hba", "lock timeout")] }, {}, { dead: [3] }), "handover");
  assert.equal(await outcomeWith({ a: [noLoginToB] }, {}, { dead: [2] }), "handover");
});

test("a switchover is refused if too few standbys could confirm the new primary's commits", async () => {
  const quorum = (acks: number) => ({ state: state({ durability: { ...noDurability, members: [1, 2, 3], acks } }) });
  assert.equal(await outcomeWith({ c: [noLoginToB] }, { target: "b" }, quorum(1)), "handover");
  assert.equal(await outcomeWith({ c: [noLoginToB] }, { target: "b" }, quorum(2)), "not-ready");
});

test("readiness checks never refuse an emergency failover", async () => {
  const findings = { a: [typo], b: [noHook] };
  assert.equal(await outcomeWith(findings, { target: "b" }, { healthy: false }), "begin");
  assert.equal(await outcomeWith(findings, { target: "b", allow_data_loss: true }), "begin");
  assert.equal(await outcomeWith(findings, { target: "b", planned: false }), "handover");
});

test("the last standby that satisfies a quorum rule cannot be taken out of service", async () => {
  const attempt = (command: string, names: string[]) => {
    const cluster = quorumCluster(names);
    cluster.apply({ type: "configure", base: 0, document: { quorum: { strict: true } }, summary: "" });
    return runCommand({ ...context({ state: cluster.state }).context, view: primaryView }, "dryRun", {
      command,
      node: "b",
    });
  };
  for (const command of ["maintenance", "remove"]) {
    await assert.rejects(attempt(command, ["a", "b", "w"]), /no other standby satisfies quorum.strict/);
    assert.equal(await attempt(command, ["a", "b", "c"]), null);
  }
});
