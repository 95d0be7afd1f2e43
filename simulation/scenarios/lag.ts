import { memberById } from "../../src/control/state/queries.js";
import type { AgentHost } from "../world/agent/host.js";
import type { Scenario, Script } from "./script.js";

const never = Number.POSITIVE_INFINITY;
const limitMs = 10_000;
const hourMs = 3_600_000;

export const lagWithoutCommits: Scenario = {
  name: "lag-without-commits",
  text: "A standby that lacks only WAL without a commit is promoted, however small the size limit.",
  knobs: { maximumLag: 0, writeEveryMs: never },
  async run(script) {
    const primary = await script.steady();
    primary.write();
    await script.sleep(script.leaseMs);
    script.cutReplication(primary.id);
    for (let record = 0; record < 50; record++) primary.append();
    primary.flush(() => undefined);
    await script.sleep(script.leaseMs);
    await lose(script, primary);
    script.expect(script.state.promotions.at(-2)?.loss?.bytes === 0, "history to report no loss");
    script.switchOn(primary.id);
    await script.steady();
    // The check of the recovery needs a commit.
    script.world.repeat("write", 100, () => script.cluster.writable?.write());
  },
};

export const lagByAge: Scenario = {
  name: "lag-by-age",
  text: "A standby that lacks only recent commits is promoted, twice in a row. One that lacks older commits waits for an operator.",
  knobs: { maximumLagTimeMs: limitMs },
  async run(script) {
    for (let round = 0; round < 2; round++) {
      const primary = await leaveBehind(script, limitMs / 2);
      await lose(script, primary);
      script.switchOn(primary.id);
    }
    const primary = await leaveBehind(script, limitMs * 1.5);
    script.crashMachine(primary.id, never);
    script.reconnect();
    await script.sleep(3 * limitMs);
    script.expect(script.state.phase.kind === "recruit", "no promotion");
    script.agent(standbysOf(script, primary)[0].id).command("failover", { allow_data_loss: true });
    await script.acknowledged();
  },
};

export const lagOfHungPrimary: Scenario = {
  name: "lag-of-hung-primary",
  text: "The time for which a primary hangs does not add to the age of the commits that it never sent.",
  knobs: { maximumLagTimeMs: limitMs },
  async run(script) {
    const primary = await leaveBehind(script, 1000);
    script.stallStorage(primary.id, 4 * limitMs);
    await script.until("another primary", () => ![undefined, primary].includes(script.cluster.writable), 3 * limitMs);
  },
};

/** The primary and the witness lose power, long after the standby was lost in the given way. */
function powerFailure(name: string, what: string, loseStandby: (script: Script, standby: AgentHost) => void): Scenario {
  return {
    name,
    text: `After a power failure, a standby that ${what} is not promoted, and the last primary is chosen when it returns.`,
    knobs: { witnesses: 1, maximumLagTimeMs: limitMs },
    async run(script) {
      const [primary, standby] = await script.pair();
      const witness = script.state.members.find(({ kind }) => kind !== "data")?.id ?? 0;
      await script.sleep(script.leaseMs);
      loseStandby(script, standby);
      await script.sleep(4 * limitMs);
      script.crashMachine(primary.id, never);
      script.crashMachine(witness, 1000);
      script.reconnect();
      if (!standby.alive) script.switchOn(standby.id);
      await script.sleep(4 * limitMs);
      script.expect(script.state.phase.kind === "recruit", "no promotion");
      script.switchOn(primary.id);
      await script.until("the last primary to be chosen", () => script.cluster.writable === primary);
    },
  };
}

export const powerFailureWithStandbyDown = powerFailure("power-failure-standby-down", "was down", (script, { id }) =>
  script.crashMachine(id, never),
);

export const powerFailureWithStandbyCutOff = powerFailure(
  "power-failure-standby-cut-off",
  "was cut off",
  (script, { id }) => {
    script.cutAgents(id);
    script.cutReplication(id);
  },
);

export const lagKnownToOneAgent: Scenario = {
  name: "lag-known-to-one-agent",
  text: "A standby that lacks only recent commits is promoted even if the Raft leader has restarted since the primary was lost.",
  knobs: { maximumLagTimeMs: limitMs },
  async run(script) {
    const primary = await leaveBehind(script, limitMs / 2);
    const [restarted] = standbysOf(script, primary);
    script.crashMachine(primary.id, never);
    script.crashAgent(restarted.id);
    script.reconnect();
    await script.lead(restarted.id);
    script.expect(script.state.phase.kind === "steady", "the restarted agent to lead before the failover");
    await script.successorOf(primary);
  },
};

export const lagOfNewPrimary: Scenario = {
  name: "lag-of-new-primary",
  text: "A primary that is lost as soon as it has opened is replaced without an operator.",
  nodes: 5,
  knobs: { maximumLagTimeMs: limitMs },
  async run(script) {
    const first = await script.steady();
    await script.sleep(script.leaseMs);
    const second = await lose(script, first);
    await script.until("its opening to be recorded", () => script.state.phase.kind === "steady");
    await lose(script, second);
  },
};

export const lagAfterPause: Scenario = {
  name: "lag-after-pause",
  text: "A failover that was paused for long promotes a standby that lacks only the primary's last commits.",
  knobs: { maximumLagTimeMs: limitMs },
  async run(script) {
    script.agent((await script.steady()).id).command("pause", {});
    await script.until("the pause", () => script.state.paused);
    const primary = await leaveBehind(script, limitMs / 2);
    script.crashMachine(primary.id, never);
    script.reconnect();
    await script.sleep(4 * limitMs);
    script.agent(standbysOf(script, primary)[0].id).command("resume", {});
    await script.successorOf(primary);
  },
};

function delayedStandby(name: string, quorum: boolean): Scenario {
  return {
    name,
    text: `In ${quorum ? "quorum" : "asynchronous"} mode, a failover neither promotes a delayed standby nor makes it replay ahead.`,
    knobs: { quorum },
    async run(script) {
      const primary = await script.steady();
      const [delayed, other] = standbysOf(script, primary);
      if (quorum) await script.until("a set with it", () => script.state.durability.members.includes(delayed.id));
      await script.acknowledged();
      await script.tag(delayed.id, { failoverPriority: 200 });
      delayed.delayReplay(hourMs);
      const { replayed } = delayed;
      // In asynchronous mode the failover may even come before the cluster knows of the delay.
      if (quorum) await script.until("a set without it", () => !script.state.durability.members.includes(delayed.id));
      await script.acknowledged();
      script.expect((await lose(script, primary)) === other, "the other standby to be promoted");
      script.expect(delayed.replayed === replayed, "the delay to be kept");
    },
  };
}

export const delayedInAsyncMode = delayedStandby("delayed-standby", false);
export const delayedInQuorumMode = delayedStandby("delayed-standby-in-quorum-mode", true);

export const onlyStandbyIsDelayed: Scenario = {
  name: "only-standby-is-delayed",
  text: "If the only standby is delayed, it is promoted with all its WAL once the operator removes the delay, and not before.",
  knobs: { witnesses: 1, maximumLagTimeMs: limitMs },
  async run(script) {
    const primary = await script.steady();
    const delayed = standbysOf(script, primary).find(({ id }) => memberById(script.state, id)?.kind === "data");
    if (delayed === undefined) return script.expect(false, "a standby");
    await script.acknowledged();
    delayed.delayReplay(hourMs);
    const { replayed } = delayed;
    await script.sleep(2 * limitMs);
    script.crashMachine(primary.id, never);
    await script.sleep(2 * limitMs);
    script.expect(script.cluster.writable === undefined && delayed.replayed === replayed, "the cluster to wait");
    delayed.delayReplay(0);
    await script.until("its promotion", () => script.cluster.writable === delayed);
  },
};

function standbysOf(script: Script, primary: AgentHost): [AgentHost, AgentHost] {
  return script.hosts.filter((host) => host !== primary) as [AgentHost, AgentHost];
}

/** Lets the primary commit for this long without any standby. */
export async function leaveBehind(script: Script, forMs: number): Promise<AgentHost> {
  const primary = await script.steady();
  await script.sleep(script.leaseMs);
  script.cutReplication(primary.id);
  await script.sleep(forMs);
  return primary;
}

/** Switches the primary's machine off, and returns its successor. */
function lose(script: Script, primary: AgentHost): Promise<AgentHost> {
  script.crashMachine(primary.id, never);
  script.reconnect();
  const successor = () => script.cluster.writable !== primary && script.cluster.writable;
  return script.until("another primary", successor, 4 * script.leaseMs);
}
