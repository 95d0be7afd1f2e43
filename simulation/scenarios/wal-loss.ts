/** In quorum mode, one disk loses WAL that was acknowledged. The checks reject the loss of any commit. */
import { currentHolder } from "../../src/control/state/queries.js";
import { forceFailover } from "../faults/cluster/operator.js";
import type { AgentHost } from "../world/agent/host.js";
import { type WalHole, walLossKinds } from "../world/postgres/wal-loss.js";
import type { Scenario, Script } from "./script.js";

const never = Number.POSITIVE_INFINITY;
const knobs = { quorum: true };

/** Only `ahead` confirms the last commits. It does not replay them, so its gossip does not show that it has them. */
export async function confirmOnOneStandby(
  script: Script,
): Promise<[primary: AgentHost, ahead: AgentHost, behind: AgentHost]> {
  await script.settledSet(3);
  const [primary, ahead, behind] = await script.trio();
  ahead.beginStall("pausedReplay");
  script.cutReplication(behind.id);
  await script.until("commits that one standby lacks", () => primary.visible > behind.written + 3);
  return [primary, ahead, behind];
}

/** Leaves the host no more WAL than `behind` has. */
export function loseWal(script: Script, host: AgentHost, behind: AgentHost, how: WalHole["how"] = "removed"): void {
  script.expect(host.loseWal(how, behind.written), `node ${host.id} to lose WAL`);
}

/** Crashes the primary, and restarts the agents whose memory of its gossip would expose a short recovery. */
function crashUnremembered(script: Script, primary: AgentHost, behind: AgentHost): void {
  primary.stop("immediate");
  script.crashAgent(primary.id);
  script.crashAgent(behind.id);
}

export async function expectCommitsKept(script: Script, old: AgentHost): Promise<void> {
  const { branch, visible } = old;
  await script.until("the old primary to stop", () => !old.alive);
  script.reconnect();
  const next = await script.until("a new primary", () => {
    const { writable } = script.cluster;
    return writable?.branch !== branch && writable;
  });
  script.expect(next.branch.forkAt >= visible, "the new primary to have every commit");
}

function hasExcusedLoss({ world }: Script): boolean {
  return world.marks.get("excuse:droppedAndUnreachable") === 1;
}

export const shortOffer: Scenario = {
  name: "short-offer",
  text: "A crashed primary that has lost its newest WAL offers the rest, and the election still waits for a late standby.",
  knobs,
  async run(script) {
    const [primary, ahead, behind] = await confirmOnOneStandby(script);
    loseWal(script, primary, behind);
    primary.offUntilMs = never;
    primary.killPostmaster();
    script.freezeAgent(ahead.id, script.leaseMs);
    await expectCommitsKept(script, primary);
  },
};

export const shortRecovery: Scenario = {
  name: "short-recovery",
  text: "A primary that recovers with too little WAL stands for election, which still waits for a late standby.",
  knobs,
  async run(script) {
    const [primary, ahead, behind] = await confirmOnOneStandby(script);
    loseWal(script, primary, behind, "zeroed");
    crashUnremembered(script, primary, behind);
    script.freezeAgent(ahead.id, 2 * script.leaseMs);
    await expectCommitsKept(script, primary);
  },
};

const holeInOffer = walLossKinds.map(
  (how): Scenario => ({
    name: `commits-after-${how}-wal`,
    text: `A primary commits on after its newest WAL was ${how}, and a late standby keeps those commits when it crashes.`,
    knobs,
    async run(script) {
      const [primary, ahead, behind] = await confirmOnOneStandby(script);
      await script.until("the standby to have all WAL", () => ahead.written === primary.written);
      loseWal(script, primary, behind, how);
      for (let count = 0; count < 3; count++) await script.acknowledged();
      primary.killPostmaster();
      script.freezeAgent(ahead.id, script.leaseMs);
      await expectCommitsKept(script, primary);
    },
  }),
);

export const standbyLosesUnreplayedWal: Scenario = {
  name: "standby-loses-unreplayed-wal",
  text: "An election waits for the last primary if the only standby that has confirmed its commits cannot replay them.",
  knobs,
  async run(script) {
    const [primary, ahead, behind] = await confirmOnOneStandby(script);
    loseWal(script, ahead, behind, "cut");
    script.crashMachine(primary.id, 4 * script.leaseMs);
    await expectCommitsKept(script, primary);
  },
};

const standbyRestartsWithoutWal: Scenario = {
  name: "standby-restarts-without-wal",
  text: "A standby that restarts without commits that it has confirmed streams them again, and can then take over.",
  knobs,
  async run(script) {
    const [primary, ahead, behind] = await confirmOnOneStandby(script);
    const { visible } = primary;
    loseWal(script, ahead, behind);
    script.crashMachine(ahead.id);
    await script.until("it to have them again", () => ahead.upstream !== null && ahead.flushed > visible);
    script.crashMachine(primary.id, never);
    await expectCommitsKept(script, primary);
  },
};

const bothCopiesLost: Scenario = {
  name: "both-copies-lost",
  text: "The cluster goes on if a standby forgets its last commits and the primary's host is lost, and the check excuses that.",
  knobs,
  async run(script) {
    const [primary, ahead, behind] = await confirmOnOneStandby(script);
    loseWal(script, ahead, behind);
    script.crashMachine(ahead.id);
    script.crashMachine(primary.id, never);
    script.reconnect();
    await script.successorOf(primary);
    script.expect(hasExcusedLoss(script), "the commits to be lost");
  },
};

const primaryAndKeeperLost: Scenario = {
  name: "short-recovery-without-standby",
  text: "A primary that recovers with too little WAL is trusted once the standby with the rest is given up, and the check excuses that.",
  knobs,
  async run(script) {
    const [primary, ahead, behind] = await confirmOnOneStandby(script);
    const { branch } = primary;
    loseWal(script, primary, behind);
    crashUnremembered(script, primary, behind);
    script.crashMachine(ahead.id, never);
    script.reconnect();
    await script.until("a new primary", () => script.cluster.writable?.branch !== branch && script.cluster.writable);
    script.expect(hasExcusedLoss(script), "the commits to be lost");
  },
};

export const standbyForgets: Scenario = {
  name: "standby-forgets-before-election",
  text: "If a standby restarts without commits that it has confirmed, the crashed primary's healthy host supplies them.",
  knobs,
  async run(script) {
    const [primary, ahead, behind] = await confirmOnOneStandby(script);
    loseWal(script, ahead, behind);
    script.cutReplication(primary.id);
    script.crashMachine(ahead.id);
    await script.until("the standby to be back", () => ahead.reachable);
    await script.sleep(script.leaseMs / 10);
    primary.offUntilMs = script.world.nowMs + 2 * script.leaseMs;
    primary.killPostmaster();
    await expectCommitsKept(script, primary);
  },
};

const standbyForgetsBeforeOperator: Scenario = {
  name: "standby-forgets-before-operator-failover",
  text: "An election does not pass over the old primary's higher position on the word of a standby that has lost WAL.",
  knobs,
  async run(script) {
    const [primary, ahead, behind] = await confirmOnOneStandby(script);
    loseWal(script, ahead, behind);
    script.cutReplication(primary.id);
    script.crashMachine(ahead.id);
    await script.until("the standby to be back", () => ahead.reachable);
    await script.sleep(script.leaseMs / 10);
    forceFailover(script.agent(behind.id), null);
    await expectCommitsKept(script, primary);
  },
};

export const chosenStandbyForgets: Scenario = {
  name: "chosen-standby-loses-wal",
  text: "A standby that restarts with less WAL than it was chosen with is not promoted.",
  knobs,
  async run(script) {
    const [primary, ahead, behind] = await confirmOnOneStandby(script);
    primary.offUntilMs = script.world.nowMs + 2 * script.leaseMs;
    primary.killPostmaster();
    await script.until("the standby to be chosen", () => currentHolder(script.state) === ahead.id);
    loseWal(script, ahead, behind);
    script.crashMachine(ahead.id);
    await expectCommitsKept(script, primary);
  },
};

export const walLosses: readonly Scenario[] = [
  shortOffer,
  shortRecovery,
  ...holeInOffer,
  standbyLosesUnreplayedWal,
  standbyRestartsWithoutWal,
  standbyForgets,
  standbyForgetsBeforeOperator,
  chosenStandbyForgets,
  bothCopiesLost,
  primaryAndKeeperLost,
];
