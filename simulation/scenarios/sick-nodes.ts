/** An election does without a node whose disks are slow, and an operator can always replace one. */
import type { AgentHost } from "../world/agent/host.js";
import { serverVolumes, tableVolumes } from "../world/postgres/volumes.js";
import { failOverTo } from "./liveness/operator.js";
import type { Scenario, Script } from "./script.js";

const never = Number.POSITIVE_INFINITY;

export const laggingStandbyIsAhead: Scenario = {
  name: "lagging-standby-is-ahead",
  text: "A standby is promoted with the commits that only another one has, without waiting for that one's replay.",
  knobs: { quorum: true },
  async run(script) {
    const [primary, , other] = await withLaggingStandby(script);
    await chooseSingleCopy(script, primary);
    script.cutReplication(other.id);
    await script.until("commits that one standby lacks", () => primary.visible > other.written + 3);
    script.crashMachine(primary.id, never);
    script.reconnect();
    await script.until("the election", () => script.state.phase.kind === "recruit");
    await script.until("the other standby to accept writes", () => other.mayWrite(), 3000);
    await script.acknowledged();
  },
};

export const laggingStandbyKeepsSecondCopy: Scenario = {
  name: "lagging-standby-keeps-second-copy",
  text: "Beside a standby that is still replaying, a new primary commits alone only after the operator has chosen that.",
  knobs: { quorum: true },
  async run(script) {
    const [primary, , other] = await withLaggingStandby(script);
    script.crashMachine(primary.id, never);
    await script.sleep(20 * script.leaseMs);
    script.expect(!other.mayWrite(), "that writes wait for a second copy");
    const waitingFor = script.cluster.processes[other.id]?.agent.view().waitingFor;
    script.expect(/replayed on .*quorum.strict=off/.test(waitingFor ?? ""), `the cause and the way out: ${waitingFor}`);
    await chooseSingleCopy(script, other);
    await script.until("the other standby to accept writes", () => other.mayWrite());
    await script.acknowledged();
  },
};

export const operatorReplacesSlowPrimary: Scenario = {
  name: "operator-replaces-slow-primary",
  text: "The failover command does not wait for the checkpoint of a primary whose tables are on a slow volume.",
  async run(script) {
    const [primary, , candidate] = await script.trio();
    primary.volumes.slow(tableVolumes, 4000);
    await takeOverWithoutLoss(script, candidate);
  },
};

export const operatorReplacesSlowPromotion: Scenario = {
  name: "operator-replaces-slow-promotion",
  text: "The failover command replaces a chosen standby whose promotion crawls, and keeps the quorum guarantee.",
  nodes: 5,
  knobs: { quorum: true },
  async run(script) {
    await script.settledSet(5);
    const primary = await script.steady();
    script.crashMachine(primary.id, never);
    const chosen = await script.until("a grant", () => {
      const { phase } = script.state;
      return phase.kind === "granted" && script.host(phase.holder);
    });
    chosen.volumes.slow(serverVolumes, 20_000);
    await takeOverWithoutLoss(script, script.hosts.findLast((host) => host !== primary && host !== chosen) ?? chosen);
  },
};

export const targetIsBehind: Scenario = {
  name: "target-is-behind",
  text: "The operator's candidate fetches the WAL that it lacks from another standby.",
  knobs: { quorum: true },
  async run(script) {
    await script.settledSet(3);
    const [primary, , candidate] = await script.trio();
    script.cutReplication(candidate.id);
    await script.until("commits that the candidate lacks", () => primary.visible > candidate.written + 3);
    script.crashMachine(primary.id, never);
    script.reconnect();
    await takeOverWithoutLoss(script, candidate);
  },
};

export const sickNodes = [
  laggingStandbyIsAhead,
  laggingStandbyKeepsSecondCopy,
  operatorReplacesSlowPrimary,
  operatorReplacesSlowPromotion,
  targetIsBehind,
];

async function chooseSingleCopy(script: Script, on: AgentHost): Promise<void> {
  script.agent(on.id).command("configChange", { patch: { quorum: { strict: false } } });
  await script.until("the choice of a single copy", () => script.state.config?.document.quorum?.strict === false);
}

async function withLaggingStandby(script: Script): Promise<[primary: AgentHost, lagging: AgentHost, other: AgentHost]> {
  await script.settledSet(3);
  const [primary, lagging, other] = await script.trio();
  lagging.volumes.slow(["tablespace"], 60_000);
  await script.until("a backlog of replay", () => lagging.flushed > lagging.replayed + 10);
  return [primary, lagging, other];
}

async function takeOverWithoutLoss(script: Script, candidate: AgentHost): Promise<void> {
  await failOverTo(script, candidate);
  const { asyncLoss, acceptedLoss } = script.cluster.marks;
  script.expect(asyncLoss + acceptedLoss === 0, "no loss of commits");
}
