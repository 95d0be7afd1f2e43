/** Quorum mode keeps every acknowledged commit although a standby lacks some. */
import { tokensEqual } from "../../src/control/values/token.js";
import { forceFailover } from "../faults/cluster/operator.js";
import type { AgentHost } from "../world/agent/host.js";
import type { Scenario, Script } from "./script.js";

const never = Number.POSITIVE_INFINITY;

export const confirmingStandbyIsDown: Scenario = {
  name: "confirming-standby-is-down",
  text: "An election waits while the only standby with the last commits votes, but has no position.",
  knobs: { quorum: true },
  async run(script) {
    const [primary, ahead] = await leaveOneBehind(script);
    ahead.offUntilMs = never;
    ahead.killPostmaster();
    await expectNoSuccessor(script, primary);
  },
};

export const acceptedLossDisablesSubscriptions: Scenario = {
  name: "accepted-loss-disables-subscriptions",
  text: "Subscriptions are disabled after an accepted loss, even if the first promotion fails before its marker.",
  knobs: { quorum: true },
  async run(script) {
    const [primary, ahead] = await leaveOneBehind(script);
    const behind = script.hosts.find((host) => host !== primary && host !== ahead) as AgentHost;
    ahead.offUntilMs = never;
    ahead.killPostmaster();
    await expectNoSuccessor(script, primary);
    script.agent(behind.id).command("failover", { allow_data_loss: true });
    await script.beforeStep(behind.id, "marker");
    script.expect(script.state.lossAcceptedAt !== undefined, "the loss to be recorded");
    behind.killPostmaster();
    await script.until("another election", () => script.state.phase.kind === "recruit", 20 * script.leaseMs);
    script.agent(ahead.id).command("failover", { allow_data_loss: true });
    await script.until("its marker", () => tokensEqual(behind.markerToken, script.state.current), 40 * script.leaseMs);
    await script.sleep(script.leaseMs / 3);
    // No standby can confirm the marker.
    script.agent(behind.id).command("failover", { target: behind.config.nodeId, allow_data_loss: true });
    await script.until("a primary", () => behind.mayWrite(), 10 * script.leaseMs);
  },
};

export const needlessAcceptanceKeepsSubscriptions: Scenario = {
  name: "needless-acceptance-keeps-subscriptions",
  text: "An operator accepts a loss, but the standbys prove that there is none, so subscriptions continue.",
  knobs: { quorum: true },
  async run(script) {
    await script.settledSet(3);
    const [primary, standby] = await script.trio();
    script.crashMachine(primary.id, 20 * script.leaseMs);
    script.agent(standby.id).command("failover", { allow_data_loss: true });
    await script.successorOf(primary);
    script.expect(
      script.state.history.some(({ text }) => text.includes("accepting the loss")),
      "an accepted loss",
    );
    script.expect(script.state.lossAcceptedAt === undefined, "no loss to be recorded");
  },
};

export const confirmingStandbyIsCopied: Scenario = {
  name: "confirming-standby-is-copied",
  text: "An election waits if a reinit has emptied the only standby with the last commits.",
  knobs: { quorum: true, copyMeanMs: 3000 },
  async run(script) {
    const [primary, ahead] = await leaveOneBehind(script);
    script.agent(ahead.id).command("reinit", { node: ahead.config.nodeId });
    await script.until("its data to be removed", () => ahead.rejoin?.phase === "destroyed");
    await expectNoSuccessor(script, primary);
  },
};

export const onlyLastPrimaryReports: Scenario = {
  name: "only-last-primary-reports",
  text: "A restarted primary is chosen again although no standby has a position.",
  knobs: { quorum: true },
  async run(script) {
    await script.settledSet(3);
    const { id, timeline } = await script.steady();
    for (const host of script.hosts) {
      if (host.id !== id) host.offUntilMs = never;
      host.killPostmaster();
    }
    await script.until("its second promotion", () => script.host(id).timeline > timeline, 10 * script.leaseMs);
  },
};

export const standbyOutsideSet: Scenario = {
  name: "standby-outside-set",
  text: "A standby outside the set cannot confirm a commit.",
  knobs: { quorum: true },
  async run(script) {
    const [primary, inside, outside] = await script.trio();
    await script.tag(outside.id, { nosync: true, nofailover: true });
    await script.settledSet(2);
    script.cutReplication(inside.id);
    await script.sleep(script.leaseMs / 3);
    outside.offUntilMs = never;
    outside.killPostmaster();
    script.crashMachine(primary.id, never);
    await script.until("the other standby to be promoted", () => inside.phase === "primary");
  },
};

export const restartWithOutdatedSet: Scenario = {
  name: "restart-with-outdated-set",
  text: "A restarted agent keeps its server's synchronous standby, although its own log ends before that set was committed.",
  knobs: { quorum: true, witnesses: 1 },
  async run(script) {
    const [primary, standby] = await script.pair();
    await script.tag(standby.id, { nosync: true, nofailover: true });
    await script.settledSet(1);
    await script.lead(primary.id);
    await script.tag(standby.id, { nosync: false, nofailover: false });
    await script.beforeStep(primary.id, "write a record");
    // The other two commit the end of the change without this node's disk.
    primary.outageUntilMs.storageStall = script.world.nowMs + script.leaseMs / 3;
    await script.settledSet(2);
    script.crashAgent(primary.id);
    primary.outageUntilMs.storageStall = 0;
    script.cutAgents(primary.id);
    script.cutReplication(primary.id);
    await script.successorOf(primary);
  },
};

async function leaveOneBehind(script: Script): Promise<[primary: AgentHost, ahead: AgentHost]> {
  await script.settledSet(3);
  const [primary, ahead, behind] = await script.trio();
  script.cutReplication(behind.id);
  await script.until("commits that one standby lacks", () => primary.visible > behind.written + 3);
  return [primary, ahead];
}

async function expectNoSuccessor(script: Script, primary: AgentHost): Promise<void> {
  script.crashMachine(primary.id, never);
  await script.sleep(2 * script.leaseMs);
  // The leader itself begins no election that cannot succeed.
  forceFailover(await script.until("a leader", () => script.cluster.processes.find((one) => one?.machine.leads)), null);
  await script.sleep(5 * script.leaseMs);
  script.expect(script.state.phase.kind === "recruit", "the election to wait");
}
