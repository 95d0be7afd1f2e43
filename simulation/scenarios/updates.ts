/** Restarts after package updates. */
import { activeOperation } from "../../src/control/operations/progress.js";
import { tokensEqual } from "../../src/control/values/token.js";
import { installUpdate } from "../faults/cluster/updates.js";
import type { AgentHost } from "../world/agent/host.js";
import type { Scenario, Script } from "./script.js";

const knobs = { installsUpdates: true, writeEveryMs: 2000 };

const allAtOnce = (nodes: number, expected: string): Scenario => ({
  name: `update-all-of-${nodes}`,
  text: "Servers that are updated together restart once each, the primary last.",
  nodes,
  knobs,
  async run(script) {
    await script.steady();
    for (const host of script.hosts) installUpdate(script.cluster, host);
    await expectRestarts(script, expected);
  },
});

const primaryFirst: Scenario = {
  name: "update-primary-first",
  text: "A primary that is updated alone switches over, without waiting for the other machines' updates.",
  knobs,
  async run(script) {
    installUpdate(script.cluster, await script.steady());
    await expectRestarts(script, "switchover");
  },
};

const memberDown = (quorum: boolean): Scenario => ({
  name: `update-with-member-down-${quorum ? "quorum" : "async"}`,
  text: "While a member is down, an updated primary restarts in place, and an updated standby waits for that member.",
  knobs: { ...knobs, quorum },
  async run(script) {
    const [primary, standby, lost] = await script.trio();
    const token = script.state.current;
    await script.sleep(script.leaseMs);
    script.crashMachine(lost.id, Number.POSITIVE_INFINITY);
    for (const host of [primary, standby]) installUpdate(script.cluster, host);
    await expectWait(script, primary, /when its turn comes/);
    await script.until("the primary's restart", () => !isPending(primary) && primary.mayWrite(), 40_000);
    await script.acknowledged();
    await expectWait(script, standby, /is unreachable/);
    script.expect(tokensEqual(script.state.current, token), "the primary to keep its token");
    script.switchOn(lost.id);
    await expectRestarts(script, "restart restart");
  },
});

const waits: Scenario = {
  name: "update-waits",
  text: "An updated standby does not restart during its installation or a pause, with the setting off, or while a node is down.",
  knobs,
  async run(script) {
    const [primary, standby, other] = await script.trio();
    installUpdate(script.cluster, standby, 20_000);
    await expectWait(script, standby, /is incomplete/);
    script.agent(primary.id).command("pause", {});
    await expectWait(script, standby, /the cluster is paused/);
    script.agent(standby.id).reload({ restartAfterUpdate: "off" });
    script.agent(primary.id).command("resume", {});
    await expectWait(script, standby, /restart --rolling --pending/);
    script.crashMachine(other.id, Number.POSITIVE_INFINITY);
    script.agent(standby.id).reload({ restartAfterUpdate: "auto" });
    await expectWait(script, standby, /is unreachable/);
    script.switchOn(other.id);
    await expectRestarts(script, "restart");
  },
};

const failedStart: Scenario = {
  name: "update-does-not-start",
  text: "After an updated server has failed to start, no other restarts until an operator dismisses the failure.",
  knobs,
  async run(script) {
    const [primary, standby] = await script.pair();
    standby.offUntilMs = Number.POSITIVE_INFINITY;
    for (const host of [primary, standby]) installUpdate(script.cluster, host);
    await script.until("the restart to fail", () => script.state.operations?.[0]?.status === "failed", 400_000);
    script.switchOn(standby.id);
    await expectWait(script, primary, /did not return/);
    script.agent(primary.id).command("cancelOperation", { id: 1 });
    await expectRestarts(script, "restart switchover");
  },
};

const canceled: Scenario = {
  name: "update-canceled",
  text: "Canceling one automatic restart also stops those of the other updated servers.",
  knobs,
  async run(script) {
    const [primary, standby] = await script.pair();
    for (const host of [primary, standby]) installUpdate(script.cluster, host);
    await script.until("the standby to stop", () => standby.phase === "stopping");
    script.agent(primary.id).command("cancelOperation", { id: 1 });
    await expectWait(script, primary, /was canceled/);
  },
};

export const updates: readonly Scenario[] = [
  allAtOnce(1, "restart"),
  allAtOnce(2, "restart switchover"),
  allAtOnce(3, "restart restart switchover"),
  primaryFirst,
  memberDown(false),
  memberDown(true),
  waits,
  failedStart,
  canceled,
];

const isPending = (host: AgentHost) => host.update?.life === host.life;

async function expectRestarts(script: Script, expected: string): Promise<void> {
  await script.until("all restarts", () => !script.hosts.some(isPending) && !activeOperation(script.state), 120_000);
  await script.sleep(15_000);
  const { operations = [] } = script.state;
  const actions = operations.flatMap(({ plan }) => plan.steps.map(({ action }) => action)).join(" ");
  script.expect(actions === expected, `the steps "${expected}", not "${actions}"`);
  script.expect(operations.at(-1)?.status === "succeeded", "the last restart to succeed");
}

async function expectWait(script: Script, host: AgentHost, advice: RegExp): Promise<void> {
  await script.sleep(18_000);
  script.expect(isPending(host) && !activeOperation(script.state), "no restart");
  const { members } = script.agent(host.id).agent.view();
  const finding = members.find(({ id }) => id === host.id)?.findings?.find(({ check }) => check === "update");
  const text = `${finding?.problem} ${finding?.fix}`;
  script.expect(advice.test(text), `doctor to report ${advice}, not "${text}"`);
}
