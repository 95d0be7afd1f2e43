/** A node returns with a disk that has lost WAL, or has to be waited for. The checks reject any lost commit or wrong row. */
import { promotionOf } from "../../src/control/state/queries.js";
import type { AgentHost } from "../world/agent/host.js";
import { endSession } from "../world/postgres/replication.js";
import type { Scenario, Script } from "./script.js";
import { confirmOnOneStandby, expectCommitsKept, loseWal } from "./wal-loss.js";

const never = Number.POSITIVE_INFINITY;
const knobs = { quorum: true };
/** Longer than any time limit of an election. */
const longRecoveryMs = 40_000;

function cutPower(script: Script): void {
  for (const { id } of script.hosts) script.crashMachine(id);
}

async function expectReclone(script: Script, host: AgentHost): Promise<void> {
  await script.until("the node to be re-cloned", () => host.rejoin?.method === "rebuild");
  await script.until("it to follow the primary", () => host.rejoin === null && host.upstream !== null);
}

/** The primary writes WAL that no standby gets, and its pages. Its disk then loses that WAL. */
async function loseUnsentWal(script: Script): Promise<AgentHost> {
  await script.settledSet(3);
  const [primary, ...standbys] = await script.trio();
  script.cutReplication(primary.id);
  await script.sleep(script.leaseMs / 20);
  const sent = Math.max(...standbys.map(({ written }) => written));
  await script.until("WAL that no standby has", () => primary.flushed > sent + 1);
  primary.writePages();
  script.expect(primary.loseWal("zeroed", sent), "the primary to lose WAL");
  return primary;
}

export const pagesOutliveWal: Scenario = {
  name: "pages-outlive-wal",
  text: "After a power failure, a primary whose pages are newer than its WAL is re-cloned, although no node remembers that WAL.",
  knobs,
  async run(script) {
    const primary = await loseUnsentWal(script);
    cutPower(script);
    script.reconnect();
    await script.successorOf(primary);
    await expectReclone(script, primary);
  },
};

/** After a power failure, the primary has the most WAL, and pages that are newer still. */
async function damageBestNode(script: Script): Promise<[primary: AgentHost, standby: AgentHost]> {
  await script.settledSet(3);
  const [primary, standby] = await script.trio();
  script.cutReplication(primary.id);
  await script.until("WAL that no standby has", () => primary.flushed > standby.written + 8);
  primary.writePages();
  script.expect(primary.loseWal("cut", primary.flushed - 1), "the primary to lose WAL");
  cutPower(script);
  await script.until("an election", () => script.state.phase.kind === "recruit");
  script.reconnect();
  return [primary, standby];
}

const bestNodeHandsOver: Scenario = {
  name: "pages-outlive-wal-of-best-node",
  text: "A primary whose pages are newer than its WAL hands that WAL over, and is not promoted again.",
  knobs,
  async run(script) {
    const [primary] = await damageBestNode(script);
    await script.successorOf(primary);
    await expectReclone(script, primary);
  },
};

const handoverToRejecting: Scenario = {
  name: "pages-outlive-wal-beside-rejecting",
  text: "Standbys that reject connections fetch the WAL of a primary whose pages are newer, and one of them is promoted.",
  knobs,
  async run(script) {
    const [primary] = await damageBestNode(script);
    const standbys = script.hosts.filter((host) => host !== primary);
    await script.until("the standbys to start", () => standbys.every(({ phase }) => phase === "recovery"));
    script.expect(
      standbys.every(({ written }) => written < primary.written),
      "the standbys to lack WAL",
    );
    for (const host of standbys) host.rejectingSinceMs = script.world.nowMs;
    await script.successorOf(primary);
    await expectReclone(script, primary);
  },
};

export const bestNodeCannotHandOver: Scenario = {
  name: "pages-outlive-wal-without-handover",
  text: "If no standby can fetch the WAL of a primary whose pages are newer, the election waits for an operator.",
  knobs: { ...knobs, withoutHandover: [1, 2, 3] },
  async run(script) {
    const [primary, standby] = await damageBestNode(script);
    await script.sleep(5 * script.leaseMs);
    script.expect(script.cluster.writable === undefined, "the election to wait");
    script.agent(standby.id).command("failover", { allow_data_loss: true });
    await script.successorOf(primary);
    await expectReclone(script, primary);
  },
};

const lostCheckpoints = (["primary", "standby"] as const).map(
  (role): Scenario => ({
    name: `${role}-loses-checkpoint`,
    text: `A ${role} that cannot start without the WAL of its last checkpoint is re-cloned.`,
    knobs,
    async run(script) {
      await script.settledSet(3);
      const [primary, standby] = await script.pair();
      const victim = role === "primary" ? primary : standby;
      script.expect(victim.loseWal("removed", 0, true), "the node to lose its checkpoint");
      script.crashMachine(victim.id);
      await expectReclone(script, victim);
    },
  }),
);

export const slowRecoveryAfterPowerFailure: Scenario = {
  name: "slow-recovery-after-power-failure",
  text: "An election waits for a recovering primary for as long as it takes, because a standby's disk may have dropped commits.",
  knobs,
  async run(script) {
    const [primary, ahead, behind] = await confirmOnOneStandby(script);
    loseWal(script, ahead, behind, "zeroed");
    primary.recoveryDelayMs = longRecoveryMs;
    cutPower(script);
    await expectCommitsKept(script, primary);
  },
};

const stoppedKeeper: Scenario = {
  name: "stopped-standby-has-the-commits",
  text: "A primary that has lost WAL is not chosen again while the agent of a stopped standby finds more in its files.",
  knobs,
  async run(script) {
    const [primary, ahead, behind] = await confirmOnOneStandby(script);
    loseWal(script, primary, behind, "zeroed");
    ahead.offUntilMs = script.world.nowMs + longRecoveryMs;
    ahead.killPostmaster();
    for (const { id } of [primary, behind]) script.crashMachine(id);
    await expectCommitsKept(script, primary);
  },
};

const vetoBesideStoppedPrimary: Scenario = {
  name: "veto-while-primary-cannot-start",
  text: "A vetoed promotion does not make an election wait for a former primary whose agent runs and whose server stays down.",
  knobs: { ...knobs, vetoChance: 1 },
  async run(script) {
    await script.settledSet(3);
    const primary = await script.steady();
    const { cluster } = script;
    // Nothing else is left to chance in a scenario.
    cluster.chance = (probability) => probability === 1 && cluster.marks.promotionRefusedByHook === 0;
    primary.offUntilMs = never;
    primary.killPostmaster();
    await script.until("a veto", () => cluster.marks.promotionRefusedByHook > 0);
    await script.until("the next election", () => script.state.phase.kind === "recruit");
    // The vetoed node reports first, so that the election needs its position.
    const other = script.hosts.find(
      ({ id }) => id !== primary.id && id !== script.state.lastGranted?.holder,
    ) as AgentHost;
    script.stallStorage(other.id, script.leaseMs / 6);
    await script.successorOf(primary);
  },
};

const primaryStaysDown: Scenario = {
  name: "power-failure-and-primary-cannot-start",
  text: "After a power failure of all nodes, the standbys fetch the last WAL of a primary whose agent runs and whose server stays down.",
  knobs,
  async run(script) {
    await script.settledSet(3);
    const primary = await script.steady();
    const { cluster } = script;
    const standbys = script.hosts.filter((host) => host !== primary);
    cluster.dataPartition = new Set(standbys.map(({ id }) => id));
    await script.until("WAL that no standby has", () => standbys.every(({ written }) => written < primary.flushed));
    for (const { id } of script.hosts) script.crashMachine(id);
    cluster.dataPartition.clear();
    await script.until(
      "the primary's new agent",
      () => primary.alive && cluster.processes[primary.id]?.agent.components,
    );
    primary.offUntilMs = never;
    primary.killPostmaster();
    await script.successorOf(primary);
  },
};

const operatorEndsWait: Scenario = {
  name: "operator-ends-wait-for-recovery",
  text: "An operator who accepts a loss ends the wait for a recovering primary.",
  knobs,
  async run(script) {
    await script.settledSet(3);
    const [primary, standby] = await script.pair();
    primary.recoveryDelayMs = 2 * longRecoveryMs;
    cutPower(script);
    await script.until("an election", () => script.state.phase.kind === "recruit");
    await script.sleep(longRecoveryMs / 2);
    script.expect(script.state.phase.kind === "recruit", "the election to wait");
    script.agent(standby.id).command("failover", { allow_data_loss: true });
    await script.successorOf(primary);
    script.expect(primary.phase === "starting", "the old primary to be recovering still");
  },
};

export const copyOutsideSet: Scenario = {
  name: "recovering-copy-outside-set",
  text: "A primary that has committed alone and lost WAL waits for a recovering standby, although that is not in the set.",
  nodes: 2,
  knobs,
  async run(script) {
    const [primary, standby] = await script.pair();
    await script.tag(standby.id, { nosync: true });
    await script.settledSet(1);
    const kept = primary.written;
    await script.until(
      "the standby to have more commits",
      () => standby.flushed > kept + 3 && primary.visible > kept + 3,
    );
    script.expect(primary.loseWal("zeroed", kept), "the primary to lose WAL");
    standby.recoveryDelayMs = longRecoveryMs;
    cutPower(script);
    await script.until("the standby to recover", () => standby.reachable);
    await script.sleep(script.leaseMs);
    script.expect(script.cluster.writable === undefined, "the cluster to wait for an operator");
    script.agent(standby.id).command("failover", { allow_data_loss: true });
    script.expect((await script.successorOf(primary)).branch.forkAt > kept + 3, "the standby's commits to be kept");
  },
};

const fetchFromOutsideSet: Scenario = {
  name: "fetch-from-outside-set",
  text: "If the primary stays down, a standby that has lost commits fetches them from a node outside the set, and takes over.",
  knobs,
  async run(script) {
    const [primary, member, outsider] = await script.trio();
    await script.tag(outsider.id, { nosync: true });
    await script.settledSet(2);
    const kept = primary.written;
    await script.until("more commits on all nodes", () => Math.min(primary.visible, outsider.flushed) > kept + 3);
    script.expect(member.loseWal("zeroed", kept), "the standby to lose WAL");
    script.crashMachine(primary.id, never);
    for (const { id } of [member, outsider]) script.crashMachine(id);
    script.expect((await script.successorOf(primary)).branch.forkAt > kept + 3, "the commits to be kept");
  },
};

export const unrecordedOpening: Scenario = {
  name: "commits-before-opening-is-recorded",
  text: "A new primary's first commits survive if it crashes before the log has its opening, and its standby's disk drops them.",
  knobs: { ...knobs, withoutHandover: [1, 2, 3] },
  async run(script) {
    await script.settledSet(3);
    const old = await script.steady();
    script.crashMachine(old.id, never);
    const next = await script.until("a promotion", () => script.hosts.find(({ phase }) => phase === "primary"));
    const standby = script.hosts.find((host) => host !== old && host !== next) as AgentHost;
    await script.beforeStep(next.id, "open");
    script.freezeAgent(next.id, script.leaseMs);
    await script.acknowledged();
    script.expect(
      promotionOf(script.state, script.state.current)?.hasOpened !== true,
      "the opening not to be recorded",
    );
    script.expect(standby.loseWal("removed", 0), "the standby to lose the marker");
    const { current } = script.state;
    cutPower(script);
    script.cutReplication(next.id);
    await script.until(
      "the next choice",
      () => script.state.current !== current && script.state.phase.kind === "granted",
    );
    script.reconnect();
    await script.acknowledged();
  },
};

export const shortStandby: Scenario = {
  name: "standby-ends-before-recovery-point",
  text: "A standby that has replayed more WAL than its disk has left makes an election wait for the last primary.",
  knobs,
  async run(script) {
    await script.settledSet(3);
    const [primary, ahead, behind] = await script.trio();
    script.cutReplication(behind.id);
    await script.until("commits that one standby lacks", () => ahead.replayed > behind.written + 3);
    ahead.writePages();
    loseWal(script, ahead, behind, "zeroed");
    script.crashMachine(primary.id, longRecoveryMs);
    for (const { id } of [ahead, behind]) script.crashMachine(id);
    await expectCommitsKept(script, primary);
  },
};

export const rewindAfterCrashRecovery: Scenario = {
  name: "rewind-after-crash-recovery",
  text: "A crashed primary that has followed without a rewind has the right rows after a later one.",
  knobs: { quorum: false, maximumLag: -1, maximumLagTimeMs: -1 },
  async run(script) {
    const first = await script.steady();
    first.offUntilMs = never;
    first.killPostmaster();
    const second = await script.successorOf(first);
    script.switchOn(first.id);
    const third = script.hosts.find((host) => host !== first && host !== second) as AgentHost;
    await script.until("both standbys to stream", () => first.upstream !== null && third.upstream !== null);
    await script.tag(first.id, { nofailover: true });
    script.cutReplication(third.id);
    await script.until("WAL that one standby lacks", () => first.replayed > third.written + 3);
    script.crashMachine(second.id, never);
    script.reconnect();
    await script.until("the rewind", () => first.rejoin?.method === "rewind");
    await script.until("it to follow", () => first.upstream?.upstream === third);
  },
};

const refetchFromBadDisk: Scenario = {
  name: "streams-reconnect-to-bad-disk",
  text: "A primary whose disk has zeroed WAL that reconnecting standbys ask for again gives way, and no commit is lost.",
  knobs,
  async run(script) {
    await script.settledSet(3);
    const [primary, ...standbys] = await script.trio();
    const isLevel = () => standbys.every(({ flushed }) => flushed === primary.written);
    await script.until("the standbys to have all WAL", () => isLevel() && primary.written % 16 > 4);
    script.expect(primary.loseWal("zeroed", primary.written - 3), "the primary to lose WAL");
    for (const session of [...primary.downstreams.values()]) endSession(script.cluster, session);
    await expectCommitsKept(script, primary);
  },
};

export const returns: readonly Scenario[] = [
  pagesOutliveWal,
  bestNodeHandsOver,
  handoverToRejecting,
  bestNodeCannotHandOver,
  ...lostCheckpoints,
  slowRecoveryAfterPowerFailure,
  stoppedKeeper,
  vetoBesideStoppedPrimary,
  primaryStaysDown,
  operatorEndsWait,
  copyOutsideSet,
  fetchFromOutsideSet,
  unrecordedOpening,
  shortStandby,
  rewindAfterCrashRecovery,
  refetchFromBadDisk,
];
