/** When a primary that has stopped renewing its lease is replaced, and when it is not. */
import type { AgentHost } from "../world/agent/host.js";
import type { Scenario, Script } from "./script.js";

async function settledPrimary(script: Script): Promise<AgentHost> {
  const primary = await script.steady();
  await script.sleep(script.cluster.random.between(1, 2) * script.leaseMs);
  return primary;
}

async function expectSuccessor(script: Script, primary: AgentHost, withinMs: number): Promise<void> {
  await script.until("a new primary", () => script.hosts.some((host) => host !== primary && host.mayWrite()), withinMs);
}

const silentHost: Scenario = {
  name: "silent-host",
  text: "A primary whose host stays silent is replaced within 8 s.",
  async run(script) {
    const primary = await settledPrimary(script);
    script.crashMachine(primary.id, Number.POSITIVE_INFINITY);
    await expectSuccessor(script, primary, 8000);
  },
};

const silentHostWithoutDelay: Scenario = {
  name: "silent-host-without-delay",
  text: "A primary whose own failover delay is 0 is replaced within 4 s, whichever node judges it.",
  knobs: { witnesses: 1 },
  async run(script) {
    script.agent((await script.steady()).id).reload({ failoverDelayMs: 0 });
    const primary = await settledPrimary(script);
    script.crashMachine(primary.id, Number.POSITIVE_INFINITY);
    await expectSuccessor(script, primary, 4000);
  },
};

const refusingHost: Scenario = {
  name: "refusing-host",
  text: "A primary whose host refuses connections to both server and agent is replaced within 4 s.",
  async run(script) {
    const primary = await settledPrimary(script);
    // The host is on, but nothing starts the server.
    primary.retired = true;
    script.crashMachine(primary.id);
    await expectSuccessor(script, primary, 4000);
    primary.retired = false;
    script.switchOn(primary.id);
  },
};

export const stalledAgent: Scenario = {
  name: "stalled-agent",
  text: "A failover loses no commit if only the primary's agent has stalled, even without a delay.",
  knobs: { failoverDelayMs: 0, writeEveryMs: 20 },
  async run(script) {
    const primary = await settledPrimary(script);
    script.freezeAgent(primary.id, 4 * script.leaseMs);
    await script.successorOf(primary);
    script.expect(script.cluster.marks.asyncLoss === 0, "the new primary to have every acknowledged write");
  },
};

export const pausedJudge: Scenario = {
  name: "paused-judge",
  text: "Time in which the Raft leader was paused does not count towards the failover delay.",
  async run(script) {
    const primary = await settledPrimary(script);
    script.cutAgents(primary.id);
    await script.until("the end of the lease", () => !primary.isLive());
    await script.sleep(500);
    // Each pause is too short for the leader to step down, but together they outlast the delay.
    for (let pauses = 0; pauses < 2; pauses++) {
      for (const { id } of script.hosts) if (id !== primary.id) script.freezeAgent(id, 2000);
      await script.sleep(3000);
    }
    script.reconnect();
    script.expect((await script.steady()) === primary && script.state.promotions.length === 1, "no failover");
  },
};

export const silences = [silentHost, silentHostWithoutDelay, refusingHost, stalledAgent, pausedJudge];
