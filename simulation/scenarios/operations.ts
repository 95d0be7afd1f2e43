/** Operations that are interrupted, and requests of their steps that arrive late. */

import { isActive, nextOperationId } from "../../src/control/operations/progress.js";
import type { Operation } from "../../src/control/state/operations/record.js";
import type { RestartPlan, RestartStep } from "../../src/control/state/operations/rolling-restart.js";
import type { NodeView } from "../../src/control/view/node-view.js";
import { planRollingRestart } from "../faults/cluster/operations.js";
import type { AgentHost } from "../world/agent/host.js";
import { endSession } from "../world/postgres/replication.js";
import type { Scenario, Script } from "./script.js";

const timeoutMs = 30_000;

interface Sample {
  readonly name: string;
  readonly actions: readonly RestartStep["action"][];
  plan(view: NodeView): RestartPlan;
}

const withSwitchover: Sample = {
  name: "switchover",
  actions: ["restart", "restart", "switchover"],
  plan: (view) => planRollingRestart(view, "switchover", timeoutMs),
};

/** Together these have every action of a rolling restart. */
const samples: readonly Sample[] = [
  withSwitchover,
  {
    name: "lowering",
    actions: ["restart", "awaitReplay", "restart", "awaitReplay", "restart", "checkLimits"],
    plan: (view) => planRollingRestart(view, "lowering", timeoutMs),
  },
];

/** The step has been reached; its baseline is committed; its server is stopping; that is back, but the record lags. */
const moments = ["before", "begun", "during", "after"] as const;
type Moment = (typeof moments)[number];

/** `host` is the node of the step. */
const interruptions = {
  "runner-agent-crash": (script) => script.crashAgent(leader(script).id),
  "runner-host-crash": (script) => script.crashMachine(leader(script).id),
  "node-agent-crash": (script, host) => host.machine.running && script.crashAgent(host.id),
  "node-host-crash": (script, host) => script.crashMachine(host.id),
  "leader-change": (script, host) => {
    const from = leader(script);
    const to = script.hosts.find((one) => one !== from && one !== host) as AgentHost;
    const process = script.agent(from.id);
    process.later(0, "transfer", () => process.agent.components?.driver.transferLeadership(to.id));
  },
  cancel: (script) => script.agent(leader(script).id).command("cancelOperation", { id: newest(script).id }),
} satisfies Record<string, (script: Script, host: AgentHost) => unknown>;
type Interruption = keyof typeof interruptions;

/** Every interruption at every moment of every step. */
export const interruptedOperations: readonly Scenario[] = samples.flatMap((sample) =>
  sample.actions.flatMap((action, index) =>
    (action === "restart" || action === "switchover" ? moments : (["before"] as const)).flatMap((moment) =>
      (Object.keys(interruptions) as Interruption[]).map((how) => interrupted(sample, index, moment, how)),
    ),
  ),
);

function interrupted(sample: Sample, index: number, moment: Moment, how: Interruption): Scenario {
  return {
    name: `${sample.name}-step-${index + 1}-${moment}-${how}`,
    text: "An operation succeeds unless it is canceled or its primary is lost.",
    async run(script) {
      const plan = await planned(script, sample);
      const lives = new Map(script.hosts.map((host) => [host, host.life]));
      const isRestarted = ({ node }: RestartStep) =>
        hostNamed(script, node).life !== lives.get(hostNamed(script, node));
      await start(script, plan);
      const host = await reach(script, index, moment);
      const crashed = { "runner-host-crash": leader(script), "node-host-crash": host }[how as string];
      interruptions[how](script, host);
      const { status, failure, reports } = await ended(script);
      if (status === "succeeded") {
        script.expect(plan.steps.every(isRestarted), "every server to have been restarted");
        script.expect(how !== "cancel" || index === plan.steps.length - 1, "no further step after a cancellation");
      } else if (how === "cancel") {
        await script.sleep(2 * script.leaseMs);
        const untouched = plan.steps.slice(reports.length + 1).filter(({ action }) => action !== "checkLimits");
        const others = untouched.filter(({ node }) => node !== plan.steps[reports.length]?.node);
        script.expect(status === "canceled" && !others.some(isRestarted), "no restart after a cancellation");
      } else {
        const isExcused = crashed?.config.nodeId === plan.primary && failure?.code === "other-primary";
        script.expect(isExcused, `a success, not ${status}: ${failure?.message}`);
      }
    },
  };
}

export const lateStepRequests: Scenario = {
  name: "late-step-requests",
  text: "A request from a deposed leader neither restarts a server again nor starts the switchover of a canceled operation.",
  async run(script) {
    await start(script, await planned(script, withSwitchover));
    const host = await reach(script, 0, "during");
    // The step stays under way until the standby streams.
    script.cutReplication(host.id);
    await script.sleep(2 * script.leaseMs);
    script.reconnect();
    script.expect(newest(script).reports.length === 0, "the first step to be under way");
    script.agent(host.id).command("restart", { node: host.config.nodeId, step: { operation: 1, index: 0 } });

    await reach(script, 2, "before");
    const runner = script.agent(leader(script).id);
    const from = script.state.current ?? { term: 0, index: 0 };
    const step = { operation: 1, index: 2 };
    // These share one commit, so the runner has no turn between them.
    runner.propose({ type: "beginStep", step, baseline: { startedAt: null, timeline: null, historyIndex: 0 } });
    runner.propose({ type: "cancelOperation", id: 1, requestedBy: "the script" });
    runner.propose({ type: "handover", from, target: null, step });
    script.expect((await ended(script)).status === "canceled", "the operation to be canceled");
  },
};

export const operationAfterCancellation: Scenario = {
  name: "operation-after-cancellation",
  text: "A rolling restart waits for the server that a canceled one has left down.",
  async run(script) {
    const plan = await planned(script, withSwitchover);
    await start(script, plan);
    const host = await reach(script, 1, "during");
    host.offUntilMs = script.world.nowMs + 3 * script.leaseMs;
    interruptions.cancel(script);
    await ended(script);
    await start(script, plan);
    script.expect((await ended(script)).status === "succeeded", "the second operation to succeed");
  },
};

export const candidateRemovedDuringOperation: Scenario = {
  name: "candidate-removed-during-operation",
  text: "A rolling restart ends at once if the removal of its candidate drops the switchover.",
  async run(script) {
    await start(script, await planned(script, withSwitchover));
    const target = await script.until("the switchover", () => script.state.handover?.target);
    // The command would be refused by now, but its entry can be late.
    script.agent(leader(script).id).propose({ type: "removeMember", id: target });
    await script.until("the operation to end", () => !isActive(newest(script)), timeoutMs / 2);
  },
};

/** A standby whose replay is paused starts no WAL receiver, and does not restart by itself during an operation. */
export const lowerSettingsDuringOperation: readonly Scenario[] = (["waiting", "restarted"] as const).map((which) => ({
  name: `lower-settings-on-${which}-standby`,
  text: "A rolling restart ends at once if it waits for a standby that needs a restart in order to stream.",
  async run(script) {
    const plan = await planned(script, withSwitchover);
    await start(script, plan);
    const first = await reach(script, 0, "during");
    const host = which === "restarted" ? first : hostNamed(script, plan.steps[1]?.node ?? "");
    await script.until("the standby to stream", () => host.phase === "recovery" && host.upstream !== null);
    host.beginStall("lowerSettings");
    if (host.upstream !== null) endSession(script.cluster, host.upstream);
    await script.until("the repair", () => host.stall === null && host.upstream !== null, timeoutMs / 2);
    script.expect(newest(script).failure?.code === "not-streaming", "the operation to have failed");
    await start(script, await planned(script, withSwitchover));
    script.expect((await ended(script)).status === "succeeded", "the second operation to succeed");
  },
}));

async function planned(script: Script, { plan, actions }: Sample): Promise<RestartPlan> {
  const primary = await script.steady();
  // Lets the Raft leadership reach the primary, and gossip the other nodes.
  await script.sleep(script.leaseMs);
  const made = plan(script.agent(primary.id).agent.view());
  script.expect(made.steps.map(({ action }) => action).join() === actions.join(), `the steps ${actions.join(", ")}`);
  return made;
}

async function start(script: Script, plan: RestartPlan): Promise<void> {
  const id = nextOperationId(script.state);
  script.agent(leader(script).id).command("startOperation", { id, plan });
  await script.until(`operation ${id} to start`, () => nextOperationId(script.state) > id);
}

/** Returns the node of the step. A moment is put off until there is a leader to interrupt. */
async function reach(script: Script, index: number, moment: Moment): Promise<AgentHost> {
  const host = hostNamed(script, newest(script).plan.steps[index]?.node ?? "");
  await script.until(`step ${index + 1}`, () => newest(script).reports.length >= index);
  const { life } = host;
  const isBack = () => {
    const process = script.cluster.processes[host.id];
    if (host.life === life || !process?.hasPostmaster || !process.agent.components) return false;
    return process.agent.view().self.postmasterStartTime === `${host.id}.${host.life}`;
  };
  if (moment === "begun") await script.until("its baseline", () => newest(script).baseline);
  if (moment === "during") await script.until("its server to stop", () => host.phase === "stopping");
  if (moment === "after") await script.until("its server to be back", isBack);
  await script.until("a leader", () => script.hosts.some(({ machine }) => machine.running && machine.leads));
  return host;
}

function ended(script: Script): Promise<Operation> {
  return script.until("the operation to end", () => !isActive(newest(script)) && newest(script), 4 * timeoutMs);
}

function newest(script: Script): Operation {
  return script.state.operations?.at(-1) as Operation;
}

function leader(script: Script): AgentHost {
  return script.hosts.find(({ machine }) => machine.running && machine.leads) as AgentHost;
}

function hostNamed(script: Script, name: string): AgentHost {
  return script.hosts.find(({ config }) => config.nodeId === name) as AgentHost;
}
