// A wait that cannot succeed must end before its time limit, because an active operation keeps others out.
import assert from "node:assert/strict";
import { test } from "node:test";
import { CommandError } from "../../../../src/agent/errors.js";
import {
  awaitHeld,
  awaitOpen,
  type Commit,
  commitGeneration,
  stopCluster,
} from "../../../../src/agent/generation/steps.js";
import { advance } from "../../../../src/agent/operations/advance.js";
import { onNode } from "../../../../src/agent/steps/on-node.js";
import type { LeaderAccess, RunContext } from "../../../../src/agent/steps/step.js";
import { newOperation } from "../../../../src/control/operations/progress.js";
import { asStandbyCluster } from "../../../../src/control/standby-cluster/apply.js";
import type { RestartStep } from "../../../../src/control/state/operations/rolling-restart.js";
import { currentHolder, nodeName } from "../../../../src/control/state/queries.js";
import type { Upstream } from "../../../../src/control/state/standby.js";
import { type Cluster, newMember, steadyCluster } from "../../control/fixtures.js";
import { fakeMember, primaryView } from "../../http/fake-view.js";
import { SteppedClock } from "../stepped-clock.js";

const timeoutMs = 1000;

const events = {
  nothing() {},
  removal: (cluster) => cluster.apply({ type: "removeMember", id: 2 }),
  "a join as a witness": (cluster) => cluster.add(newMember("b", { kind: "witness" })),
  maintenance: (cluster) => cluster.apply({ type: "maintenance", id: 2, on: true }),
  failover: (cluster) => cluster.failover(3, cluster.state.current, 3, "0/200"),
  "a failover to the same node": (cluster) => cluster.failover(1, cluster.state.current, 3, "0/200"),
  "the request": (cluster) => cluster.apply({ type: "handover", from: cluster.state.current!, target: 2 }),
  demotion(cluster) {
    cluster.state = asStandbyCluster(cluster.state, { term: 1, index: 100 }, {} as Upstream);
  },
  promotion(cluster) {
    const position = { marker: null, timeline: 1, lsn: "0/100", planned: false };
    cluster.apply({ type: "promoteCluster", from: cluster.state.current!, node: 1, ...position, text: "" });
  },
} satisfies Record<string, (cluster: Cluster) => unknown>;

const historyIndex = steadyCluster().state.history.at(-1)?.index ?? 0;

function runStep(step: RestartStep, hasBegun = false) {
  const operation = newOperation(1, { kind: "rollingRestart", primary: "a", timeoutMs, steps: [step] }, "ann", 0);
  const begun = hasBegun && { baseline: { startedAt: "1", timeline: 1, historyIndex } };
  return async (context: RunContext) => JSON.stringify(await advance({ ...operation, ...begun }, context));
}

const waits = {
  "all servers": runStep({ action: "restart", node: "b", text: "" }),
  "a restarted server": runStep({ action: "restart", node: "b", text: "" }, true),
  replay: runStep({ action: "awaitReplay", node: "b", text: "" }),
  "a switchover": runStep({ action: "switchover", node: "a", to: "b", text: "" }, true),
  "a task": (context) => onNode(context, { node: "b", name: "check" }),
  "a stopped server": (context) => awaitHeld(context, "b", timeoutMs),
  "staged data": (context) => commitGeneration(context, { opener: "b" } as Commit),
  "a writable primary": awaitOpen,
} satisfies Record<string, (context: RunContext) => Promise<unknown>>;

/** The other agents answer as they do while they replay their Raft log. */
function contextOf({ state }: Cluster, clock: SteppedClock): RunContext {
  const primary = nodeName(state, currentHolder(state) ?? 0);
  const members = state.members.map(({ id, name, maintenance }) =>
    fakeMember(id, name, { role: name === primary ? "primary" : "standby", ...(maintenance && { maintenance }) }),
  );
  const view = primaryView({ primary, members, phase: state.phase.kind, history: state.history });
  return {
    clock,
    async call(command) {
      if (command !== "view") throw new CommandError("unknown-node", "there is no such node");
      return { ...view, ...(state.standby && { standbyCluster: {} }) };
    },
    id: { operation: 1, index: 0 },
    leader: { state: () => state, gossip: new Map() } as unknown as LeaderAccess,
    operation: newOperation(1, { kind: "rollingRestart", primary: "a", timeoutMs, steps: [] }, "ann", 0),
    isObsolete: () => false,
  };
}

const cases: readonly [keyof typeof waits, (keyof typeof events)[], "ends" | "continues", RegExp][] = [
  ["all servers", ["removal"], "ends", /maintenance or removed/],
  ["all servers", ["maintenance"], "ends", /maintenance or removed/],
  ["all servers", ["failover"], "ends", /other-primary/],
  ["all servers", ["demotion"], "ends", /other-primary/],
  ["a restarted server", ["removal"], "ends", /"timeout".*was removed/],
  ["a restarted server", ["removal", "a join as a witness"], "ends", /"timeout".*was removed/],
  ["a restarted server", ["nothing"], "continues", /b did not return within 1000 ms/],
  // Only this failure keeps an update that does not start from the other servers.
  ["a restarted server", ["failover"], "continues", /"timeout".*did not return/],
  ["replay", ["removal"], "ends", /maintenance or removed/],
  ["replay", ["maintenance"], "ends", /maintenance or removed/],
  ["replay", ["failover"], "ends", /other-primary/],
  ["replay", ["demotion"], "ends", /other-primary/],
  ["a switchover", ["the request", "removal"], "ends", /ended the switchover/],
  ["a switchover", ["the request", "demotion"], "ends", /other-primary/],
  ["a switchover", ["the request", "demotion", "promotion"], "ends", /ended the switchover/],
  ["a switchover", ["a failover to the same node", "the request"], "continues", /has not handed over/],
  ["a task", ["removal"], "ends", /was removed/],
  ["a stopped server", ["removal"], "ends", /was removed/],
  ["staged data", ["removal"], "ends", /was removed/],
  ["a writable primary", ["demotion"], "ends", /standby cluster/],
];

for (const [wait, happened, outcome, failure] of cases) {
  test(`the wait for ${wait} ${outcome} after ${happened.join(", then ")}`, async () => {
    const cluster = steadyCluster();
    for (const event of happened) events[event](cluster);
    const clock = new SteppedClock();
    const untilMs = clock.now() + timeoutMs;
    assert.match(await clock.finish(waits[wait](contextOf(cluster, clock)).then(String, String)), failure);
    assert.equal(clock.now() < untilMs ? "ends" : "continues", outcome);
  });
}

for (const mayForce of [false, true]) {
  test(`a stop of the cluster with a silent primary is ${mayForce ? "forced after one lease" : "never forced"}`, async () => {
    const cluster = steadyCluster();
    const clock = new SteppedClock();
    const { leaseMs } = cluster.state;
    const context = contextOf(cluster, clock);
    const forcedAtMs: number[] = [];
    const submit = async ({ isForced }: { isForced: boolean }) => ({
      ok: !isForced || forcedAtMs.push(clock.now()) > 0,
    });
    // Its last gossip shows a lease, but is too old to count.
    const gossip = new Map([[1, { receivedAtMs: clock.now() - leaseMs - 1, gossip: { lease: {}, state: "running" } }]]);
    const leader = { ...context.leader, submit, gossip } as unknown as LeaderAccess;
    const operation = { ...context.operation, plan: { ...context.operation.plan, timeoutMs: 10 * leaseMs } };
    const beganMs = clock.now();
    const stopping = stopCluster({ ...context, leader, operation }, { mayForce, awaitsReplay: false });
    await assert.rejects(clock.finish(stopping), { code: mayForce ? "timeout" : "no-primary" });
    const waitedLeases = forcedAtMs.slice(0, 1).map((atMs) => Math.floor((atMs - beganMs) / leaseMs));
    assert.deepEqual(waitedLeases, mayForce ? [1] : []);
  });
}
