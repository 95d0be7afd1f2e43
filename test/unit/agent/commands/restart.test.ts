import assert from "node:assert/strict";
import { test } from "node:test";
import type { CommandName } from "../../../../src/agent/api/table.js";
import type { Args, CommandContext } from "../../../../src/agent/requests/context.js";
import { RestartSchedule } from "../../../../src/agent/server/restart-schedule.js";
import type { PendingRestart } from "../../../../src/postgres/observation.js";
import { steadyCluster } from "../../control/fixtures.js";
import { nodeContext } from "../fakes.js";
import { SteppedClock } from "../stepped-clock.js";
import { runCommand } from "./fake-context.js";

const defaults = {
  pending: { settings: [], limits: [] } as PendingRestart | Error,
  whyNotInPlace: null as string | null,
  isNoteWritable: true,
};

/** The agent of `name`, in a cluster of primary a, standbys b and c, and a witness. */
function agent(name: "a" | "b", change: Partial<typeof defaults> = {}, overrides: Partial<CommandContext> = {}) {
  const { pending, whyNotInPlace, isNoteWritable } = { ...defaults, ...change };
  const cluster = steadyCluster(["a", "b", "c", "w"]);
  const clock = new SteppedClock(Date.UTC(2030, 0, 1));
  const events: string[] = [];
  const store = { readFile: async () => null, writeFile: async () => {} };
  const schedule = new RestartSchedule({ ...nodeContext, clock, store }, async () => {});
  const self = { name, role: name === "a" ? "primary" : "standby", serverVersion: "15.4" };
  const context = {
    clock,
    selfId: name === "a" ? 1 : 2,
    state: () => cluster.state,
    view: () => ({ self, members: [] }) as unknown,
    submit: async (command) => cluster.try(command),
    rejoining: () => false,
    checkReadiness: async () => [],
    askMember: async (member, command) => `${command} on ${member.name}`,
    restartServer: () => void events.push("restart"),
    inPlace: {
      surveyUnlogged: async () => ({ hasRelations: false, data: [], catalog: new Map() }),
      whyNot: () => whyNotInPlace,
      plan: async (waitMs) => {
        const isPlanned = name === "a" && whyNotInPlace === null && isNoteWritable;
        if (isPlanned) events.push(`plan ${waitMs}`);
        return isPlanned;
      },
    },
    restartSchedule: schedule,
    restartProbes: { pending: async () => (pending instanceof Error ? Promise.reject(pending) : pending) } as unknown,
    ...overrides,
  } as Partial<CommandContext> as CommandContext;
  const run = (command: CommandName, args: Args = {}) => runCommand(context, command, { node: name, ...args });
  return { cluster, clock, events, schedule, run };
}

const tomorrow = "2030-01-02T00:00Z";

test("every restart command is forwarded to the agent of the node that it names", async () => {
  const { run } = agent("a");
  for (const name of ["restart", "previewRestart", "scheduleRestart", "unscheduleRestart", "pendingRestart"] as const)
    assert.equal(await run(name, { node: "b" }), `${name} on b`);
});

test("a standby is restarted without a permit or a drain", async () => {
  const { run, events } = agent("b", {}, { drainForRestart: () => assert.fail("a standby does not drain") });
  await run("restart");
  assert.deepEqual(events, ["restart"]);
});

const step = { operation: 1, index: 0 };

/** The agent of `node` while a step that has seen the start time "1" restarts it. */
function inStep(node: "a" | "b", self: object, overrides: Partial<CommandContext> = {}) {
  const found = agent(node, {}, { view: () => ({ self, members: [], quorum: true }) as never, ...overrides });
  const steps = [{ action: "restart", node, text: "restart" }] as const;
  const plan = { kind: "rollingRestart", primary: "a", timeoutMs: 1, steps } as const;
  found.cluster.apply({ type: "startOperation", id: 1, plan, requestedBy: "ann" });
  found.cluster.apply({ type: "beginStep", step, baseline: { startedAt: "1", timeline: 2, historyIndex: 0 } });
  return found;
}

test("during an operation, only its step restarts a server, and only the run of it that the step saw", async () => {
  const self = { postmasterStartTime: "1", state: "streaming" };
  const { run, events } = inStep("b", self);
  await assert.rejects(run("restart"), { code: "in-progress" });
  await assert.rejects(run("previewRestart"), { code: "in-progress" });
  await assert.rejects(run("restart", { step: { ...step, index: 1 } }), { code: "stale-step" });
  await run("restart", { step });
  for (const change of [{ state: "stopping" }, { state: "streaming", postmasterStartTime: "2" }]) {
    Object.assign(self, change);
    await assert.rejects(run("restart", { step }), { code: "stale-step" });
  }
  assert.deepEqual(events, ["restart"]);
});

test("an operation does not keep a node without a majority from restarting", async () => {
  const { run, events } = inStep("b", {}, { view: () => ({ self: {}, members: [], quorum: false }) as never });
  await run("restart");
  assert.deepEqual(events, ["restart"]);
});

test("a restart in place is withdrawn if its operation is canceled while it is being planned", async () => {
  const inPlace: CommandContext["inPlace"] = {
    surveyUnlogged: async () => ({ hasRelations: false, data: [], catalog: new Map() }),
    whyNot: () => null,
    plan: async () => cluster.try({ type: "cancelOperation", id: 1, requestedBy: "bob" }).ok,
    cancel: () => void events.push("withdraw"),
  };
  const { run, events, cluster } = inStep("a", { postmasterStartTime: "1", state: "running" }, { inPlace });
  await assert.rejects(run("restart", { step, inPlace: true }), { code: "stale-step" });
  assert.deepEqual(events, ["withdraw"]);
});

test("a restart in place is planned before the server stops", async () => {
  const { run, events } = agent("a");
  await assert.rejects(run("restart"), { code: "is-primary" });
  await run("restart", { inPlace: true });
  await run("restart", { inPlace: true, timeoutMs: 5000 });
  assert.deepEqual(events, ["plan 300000", "restart", "plan 5000", "restart"]);
});

test("a primary that cannot keep its token is restarted only if that causes no failover", async () => {
  const cases: Array<[Partial<typeof defaults>, RegExp]> = [
    [{ whyNotInPlace: "node c is too old" }, /in place: node c is too old/],
    [{ isNoteWritable: false }, /in place: its state directory is not writable/],
  ];
  for (const [change, message] of cases) {
    const { run, cluster, events } = agent("a", change);
    await assert.rejects(run("restart", { inPlace: true }), { code: "not-ready", message });
    assert.deepEqual(events, []);
    cluster.apply({ type: "pause", paused: true });
    await run("restart", { inPlace: true });
    assert.deepEqual(events, ["restart"]);
  }
});

test("a dry run and a schedule are rejected if the primary cannot restart in place", async () => {
  const { run } = agent("a", { whyNotInPlace: "node c is too old" });
  for (const command of ["previewRestart", "scheduleRestart"] as const)
    await assert.rejects(run(command, { inPlace: true, at: tomorrow }), /node c is too old/);
});

/** A primary that has accepted a restart and is draining. `endDrain` returns when the outcome has been handled. */
async function drainingPrimary() {
  const { promise: drain, resolve: drained } = Promise.withResolvers<void>();
  const node = agent("a", {}, { drainForRestart: (_options, stop) => drain.then(stop) });
  assert.match(String(await node.run("restart", { inPlace: true })), /when its running transactions have finished/);
  assert.deepEqual(node.events, []);
  const endDrain = () => {
    drained();
    return node.clock.advance(0);
  };
  return { ...node, endDrain };
}

test("the command returns while the primary drains, and the server stops afterwards", async () => {
  const { events, endDrain } = await drainingPrimary();
  await endDrain();
  assert.deepEqual(events, ["plan 300000", "restart"]);
});

test("a failover that begins during the drain cancels the restart, and history says so", async () => {
  const { cluster, events, endDrain } = await drainingPrimary();
  cluster.begin();
  await endDrain();
  assert.deepEqual(events, []);
  assert.match(cluster.state.history.at(-1)?.text ?? "", /canceled at .*: a failover or switchover is in progress/);
});

test("a node is restarted only if it meets the conditions of the request", async () => {
  const changed = { settings: ["shared_buffers"], limits: [] };
  const cases: Array<[Args, typeof defaults.pending, string]> = [
    [{ pendingOnly: true }, changed, "restart"],
    [{ pendingOnly: true }, defaults.pending, "conditions-not-met"],
    [{ pendingOnly: true }, new Error("too many clients"), "no-server"],
    [{ role: "replica" }, new Error("too many clients"), "restart"],
    [{ role: "primary" }, changed, "conditions-not-met"],
    [{ olderThan: "15.5" }, changed, "restart"],
    [{ olderThan: "15.4" }, changed, "conditions-not-met"],
    [{ role: "witness" }, changed, "bad-request"],
  ];
  for (const [args, pending, outcome] of cases) {
    const { run, events } = agent("b", { pending });
    await run("restart", args).catch(({ code }) => events.push(code));
    assert.deepEqual(events, [outcome], JSON.stringify(args));
  }
});

test("the primary is not restarted with fewer WAL senders or worker processes than the cluster needs", async () => {
  const lowered = (name: string, running: number, configured: number) => ({
    pending: { settings: [name], limits: [{ name, running, configured, wasRaised: false }] },
  });
  const cases: Array<["a" | "b", Partial<typeof defaults>, string]> = [
    ["a", lowered("max_wal_senders", 10, 4), "accepted"],
    ["a", lowered("max_wal_senders", 10, 3), "not-ready"],
    ["b", lowered("max_wal_senders", 10, 3), "accepted"],
    ["a", lowered("max_wal_senders", 2, 3), "accepted"],
    ["a", lowered("max_worker_processes", 8, 4), "accepted"],
    ["a", lowered("max_worker_processes", 8, 3), "not-ready"],
    ["a", lowered("max_connections", 100, 3), "accepted"],
    ["a", { pending: new Error("too many clients") }, "accepted"],
  ];
  for (const [name, change, expected] of cases) {
    const outcome = await agent(name, change)
      .run("restart", { inPlace: true })
      .then(
        () => "accepted",
        ({ code }) => code,
      );
    assert.equal(outcome, expected, `${name}: ${JSON.stringify(change)}`);
  }
});

test("a restart is scheduled and canceled without stopping the server", async () => {
  const { run, schedule, events } = agent("b");
  await run("scheduleRestart", { at: tomorrow, pendingOnly: true });
  assert.deepEqual(schedule.current, { pendingOnly: true, dueMs: Date.parse(tomorrow) });
  await run("unscheduleRestart");
  assert.deepEqual([schedule.current, events], [null, []]);
});

test("a dry run changes nothing, and checks the schedule only if it is given a time", async () => {
  const { run, schedule, events } = agent("b");
  assert.deepEqual([await run("previewRestart", { at: tomorrow }), schedule.current], [null, null]);
  await assert.rejects(run("previewRestart", { at: "2029-12-31T00:00Z" }), { code: "past" });
  await run("scheduleRestart", { at: tomorrow });
  await assert.rejects(run("previewRestart", { at: tomorrow }), { code: "already-scheduled" });
  assert.deepEqual([await run("previewRestart"), events], [null, []]);
});

test("the pending settings are read from the node's server, if it has one", async () => {
  const pending = { settings: ["shared_buffers"], limits: [] };
  assert.deepEqual(await agent("b", { pending }).run("pendingRestart"), pending);
  await assert.rejects(agent("b", {}, { restartProbes: undefined }).run("pendingRestart"), { code: "no-server" });
});
