/** The primary's machine gets another address, and can still dial the others. */
import { tokensEqual } from "../../src/control/values/token.js";
import type { AgentHost } from "../world/agent/host.js";
import type { Scenario, Script } from "./script.js";

function lostAddress(layout: string, nodes: number, witnesses: number, quorum: boolean): Scenario {
  return {
    name: `lost-address-${layout}-${quorum ? "quorum" : "async"}`,
    text: "A primary that nobody can connect to gives way once, and its local clients lose no commit.",
    nodes,
    knobs: { witnesses, quorum, writeEveryMs: 500, crashRecoveryTimeoutMs: 30_000 },
    async run(script) {
      const primary = await settled(script);
      script.world.firewall.lostAddresses.add(primary.id);
      await script.successorOf(primary);
      script.expect(script.cluster.marks.asyncLoss === 0, "no commit to be lost");
      await script.acknowledged();
      await expectNoFailover(script, 10);
    },
  };
}

export const lostAddressOfPair = lostAddress("witness", 3, 1, true);

const briefLoss: Scenario = {
  name: "address-returns",
  text: "An address that is absent for less than the timeout, again and again, causes no failover.",
  knobs: { writeEveryMs: 500 },
  async run(script) {
    const primary = await settled(script);
    for (let round = 0; round < 3; round++) {
      script.world.firewall.lostAddresses.add(primary.id);
      await expectNoFailover(script, 4.5);
      script.world.firewall.clear();
      await expectNoFailover(script, 1);
    }
  },
};

const pausedLoss: Scenario = {
  name: "lost-address-paused",
  text: "A primary that nobody can connect to stays until automatic failover is resumed.",
  knobs: { writeEveryMs: 500, crashRecoveryTimeoutMs: 30_000 },
  async run(script) {
    const primary = await settled(script);
    script.agent(primary.id).command("pause", {});
    await script.until("the pause", () => script.state.paused);
    script.world.firewall.lostAddresses.add(primary.id);
    await expectNoFailover(script, 12);
    script.agent(primary.id).command("resume", {});
    await script.successorOf(primary);
  },
};

const behindNat: Scenario = {
  name: "primary-behind-nat",
  text: "In asynchronous mode, a primary stays if only its own machine, or only the standbys, cannot connect to it.",
  knobs: { writeEveryMs: 500 },
  async run(script) {
    const { firewall } = script.world;
    const { id } = await settled(script);
    firewall.block("postgres", id, id);
    await expectNoFailover(script, 12);
    firewall.clear();
    for (const other of script.hosts) if (other.id !== id) firewall.block("postgres", other.id, id);
    await expectNoFailover(script, 12);
  },
};

export const slowHandover: Scenario = {
  name: "lost-address-slow-handover",
  text: "A primary that nobody can connect to is not chosen again, although it restarts before a standby has its WAL.",
  knobs: { writeEveryMs: 500, handoverRecords: 2, handoverPieceMs: 200, crashRecoveryTimeoutMs: 5000 },
  async run(script) {
    const primary = await settled(script);
    script.world.firewall.lostAddresses.add(primary.id);
    await script.successorOf(primary);
    script.expect(script.cluster.marks.asyncLoss === 0, "no commit to be lost");
  },
};

export const addresses: readonly Scenario[] = [
  lostAddress("3-nodes", 3, 0, false),
  lostAddress("3-nodes", 3, 0, true),
  lostAddress("2-nodes", 2, 0, false),
  lostAddress("2-nodes", 2, 0, true),
  lostAddress("witness", 3, 1, false),
  lostAddressOfPair,
  briefLoss,
  pausedLoss,
  behindNat,
  slowHandover,
];

/** Leaves the nodes the time for their first port tests. */
async function settled(script: Script): Promise<AgentHost> {
  await script.steady();
  await script.sleep(3 * script.leaseMs);
  return script.steady();
}

async function expectNoFailover(script: Script, leases: number): Promise<void> {
  const token = script.state.current;
  await script.sleep(leases * script.leaseMs);
  script.expect(tokensEqual(script.state.current, token), "the primary to stay");
}
