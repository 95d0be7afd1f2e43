/** In quorum mode, a primary crashes with WAL that no standby has. Handing it over must cost neither a commit nor time. */
import type { AgentHost } from "../world/agent/host.js";
import type { Scenario, Script } from "./script.js";

const never = Number.POSITIVE_INFINITY;
const knobs = { quorum: true };

async function trio(script: Script): Promise<[primary: AgentHost, standby: AgentHost, other: AgentHost]> {
  await script.settledSet(3);
  await script.sleep(script.leaseMs);
  return script.trio();
}

/** Returns the end of the primary's WAL. Its server stays down, so the new primary needs the other standby to open. */
async function crashWithTail(script: Script, primary: AgentHost): Promise<number> {
  script.cutReplication(primary.id);
  const sent = primary.written;
  await script.until("WAL that no standby has", () => primary.written > sent + 1);
  primary.offUntilMs = never;
  primary.killPostmaster();
  script.reconnect();
  return primary.written;
}

async function successorWithin(script: Script, primary: AgentHost, limitMs: number): Promise<AgentHost> {
  const sinceMs = script.world.nowMs;
  const next = await script.successorOf(primary);
  script.expect(script.world.nowMs - sinceMs < limitMs, `a new primary within ${limitMs} ms`);
  return next;
}

function expectNoRewind(script: Script): void {
  const { rewindStarted, rebuildStarted } = script.cluster.marks;
  script.expect(rewindStarted + rebuildStarted === 0, "no node to be rewound or copied");
}

export const tailHandedOver: Scenario = {
  name: "tail-handed-over",
  text: "The new primary has all WAL of the crashed one, which follows it without a rewind, twice in a row.",
  knobs,
  async run(script) {
    for (let round = 0; round < 2; round++) {
      const [primary] = await trio(script);
      const end = await crashWithTail(script, primary);
      const next = await successorWithin(script, primary, 300);
      script.expect(next.branch.forkAt >= end, "the new primary to have the tail");
      script.switchOn(primary.id);
      await script.until("the old primary to follow", () => primary.upstream !== null);
    }
    expectNoRewind(script);
  },
};

export const stalledTail: Scenario = {
  name: "tail-stalls",
  text: "The election does not wait for a tail that the old primary's disk is slow to supply.",
  knobs: { ...knobs, handoverPieceMs: 10_000 },
  async run(script) {
    const [primary] = await trio(script);
    await crashWithTail(script, primary);
    await successorWithin(script, primary, 300);
    script.switchOn(primary.id);
  },
};

export const lateTail: Scenario = {
  name: "tail-after-report",
  text: "A standby that hears of the tail after its report leaves it alone, so that it can follow a node that lacks it.",
  knobs: { ...knobs, withoutHandover: [1, 2, 3] },
  async run(script) {
    const [primary, early, late] = await trio(script);
    await crashWithTail(script, primary);
    const { current } = script.state;
    script.freezeAgent(late.id, 100);
    const pledger = script.agent(early.id).agent.components?.reconciler.pledger;
    await script.until("a standby to report", () => pledger?.pledgedFor && pledger.pledgedFor.index !== current?.index);
    const reported = early.written;
    Object.assign(script.cluster.knobs, { withoutHandover: [late.id] });
    script.agent(primary.id).agent.components?.context.sendGossip();
    await script.sleep(20);
    script.expect(early.written === reported || early.phase !== "recovery", "that standby to fetch nothing");
    Object.assign(script.cluster.knobs, { withoutHandover: [1, 2, 3] });
    await script.successorOf(primary);
    expectNoRewind(script);
    script.switchOn(primary.id);
  },
};

async function expectCommitsKept(script: Script, primary: AgentHost): Promise<void> {
  const { visible } = primary;
  const next = await script.successorOf(primary);
  script.expect(next.branch.forkAt >= visible, "the new primary to have every commit");
  script.switchOn(primary.id);
}

export const badTail: Scenario = {
  name: "tail-of-bad-disk",
  text: "A tail from a bad disk overwrites no commit that the standbys have confirmed since their last poll.",
  knobs: { ...knobs, writeEveryMs: 5 },
  async run(script) {
    const [primary, ...standbys] = await trio(script);
    for (const standby of standbys) standby.beginStall("pausedReplay");
    await script.acknowledged();
    await script.acknowledged();
    const before = primary.written;
    await script.until("more commits on both standbys", () =>
      [primary.visible, ...standbys.map(({ flushed }) => flushed)].every((end) => end > before),
    );
    script.expect(primary.loseWal("zeroed", before), "the primary to lose WAL");
    await crashWithTail(script, primary);
    await expectCommitsKept(script, primary);
  },
};

export const shortTail: Scenario = {
  name: "short-tail",
  text: "A standby has all of a tail that lacks commits, and the election still waits for the standby that has them.",
  knobs,
  async run(script) {
    const [primary, ahead, behind] = await trio(script);
    script.cutReplication(behind.id);
    await script.until("commits that one standby lacks", () => primary.visible > behind.written + 3);
    script.expect(primary.loseWal("removed", behind.written + 1), "the primary to lose WAL");
    primary.offUntilMs = never;
    primary.killPostmaster();
    script.freezeAgent(ahead.id, script.leaseMs);
    script.reconnect();
    await expectCommitsKept(script, primary);
  },
};

export const walTails: readonly Scenario[] = [tailHandedOver, stalledTail, lateTail, badTail, shortTail];
