/** A primary crashes on a healthy host, with commits that no standby has. The checks reject the loss of any of them. */
import { stayBetweenStarts } from "../../src/agent/exit-rule.js";
import { currentHolder } from "../../src/control/state/queries.js";
import { tokensEqual } from "../../src/control/values/token.js";
import type { AgentHost } from "../world/agent/host.js";
import type { Scenario, Script } from "./script.js";

/** Only a handover can keep the commits before `crash_recovery_timeout`. */
const staysDownMs = 25_000;
const knobs = { crashRecoveryTimeoutMs: 30_000 };

interface Crash {
  readonly old: AgentHost;
  readonly standbys: readonly [AgentHost, AgentHost];
  readonly atMs: number;
}

async function crashWithUnsentWal(
  script: Script,
  downMs = staysDownMs,
  crash = (old: AgentHost) => old.killPostmaster(),
  commits = 8,
): Promise<Crash> {
  const old = await script.steady();
  await script.sleep(script.leaseMs);
  script.cutReplication(old.id);
  for (let count = 0; count < commits; count++) await script.acknowledged();
  old.offUntilMs = script.world.nowMs + downMs;
  crash(old);
  script.reconnect();
  const standbys = script.hosts.filter((host) => host !== old) as [AgentHost, AgentHost];
  return { old, standbys, atMs: script.world.nowMs };
}

/** Waits for a standby to take over without the old server, and for all nodes to follow it. */
async function standbyTakesOver(script: Script, { old, atMs }: Crash, withinMs: number): Promise<AgentHost> {
  const next = await script.until("a new primary", () => script.cluster.writable !== old && script.cluster.writable);
  script.expect(next.branch.forkAt >= old.branch.lastCommitAt, "the new primary to have the last commit");
  script.expect(script.world.nowMs - atMs < withinMs, `a new primary within ${withinMs} ms`);
  script.switchOn(old.id);
  await script.until("the old primary to follow", () => old.upstream !== null);
  return next;
}

function expectNoRewind(script: Script): void {
  const { rewindStarted, rebuildStarted } = script.cluster.marks;
  script.expect(rewindStarted + rebuildStarted === 0, "no node to be rewound or copied");
}

export const handedOver: Scenario = {
  name: "wal-handed-over",
  text: "A standby takes over at once with a crashed primary's unsent commits, twice in a row, and no node is rewound.",
  knobs: { ...knobs, handoverRecords: 3 },
  async run(script) {
    for (let round = 0; round < 2; round++) await standbyTakesOver(script, await crashWithUnsentWal(script), 300);
    expectNoRewind(script);
    const losses = script.state.promotions.slice(-3, -1).map(({ loss }) => loss);
    script.expect(
      losses.every((loss) => loss?.exact === true && loss.bytes === 0),
      "history to say that nothing was lost",
    );
  },
};

export const preferredWins: Scenario = {
  name: "handover-to-preferred-node",
  text: "A handover levels the standbys, so the one with the highest priority is promoted.",
  knobs,
  async run(script) {
    const first = await script.steady();
    const preferred = script.hosts.findLast((host) => host !== first) as AgentHost;
    await script.tag(preferred.id, { failoverPriority: 1000 });
    // The preferred node hears of the offer only after it has reported a lower position.
    Object.assign(script.cluster.knobs, { withoutHandover: [preferred.id] });
    const { current } = script.state;
    const crash = await crashWithUnsentWal(script);
    const pledger = script.agent(preferred.id).agent.components?.reconciler.pledger;
    await script.until("it to report", () => pledger?.pledgedFor && !tokensEqual(pledger.pledgedFor, current));
    Object.assign(script.cluster.knobs, { withoutHandover: [] });
    script.expect((await standbyTakesOver(script, crash, 1000)) === preferred, "the preferred node to be promoted");
  },
};

const standbyDown: Scenario = {
  name: "handover-with-standby-down",
  text: "A standby that was handed every commit takes over at once, although the other standby is down.",
  knobs,
  async run(script) {
    const first = await script.steady();
    const down = script.hosts.findLast((host) => host !== first) as AgentHost;
    const crash = await crashWithUnsentWal(script, staysDownMs, (old) => {
      script.crashMachine(down.id, staysDownMs);
      old.killPostmaster();
    });
    await standbyTakesOver(script, crash, 1000);
  },
};

const slowReplay: Scenario = {
  name: "handover-with-slow-replay",
  text: "No standby is promoted before it has replayed the commits that it was handed.",
  knobs: { ...knobs, replayMeanMs: 800, rereadWalMs: 60_000 },
  async run(script) {
    await standbyTakesOver(script, await crashWithUnsentWal(script), staysDownMs);
  },
};

/** The handover takes over a minute, which is longer than an agent keeps voting after a crash. */
function crashWithSlowHandover(script: Script): Promise<Crash> {
  Object.assign(script.cluster.knobs, { handoverRecords: 1, handoverPieceMs: script.leaseMs / 3 });
  return crashWithUnsentWal(script, Number.POSITIVE_INFINITY, undefined, Math.ceil(240_000 / script.leaseMs));
}

const shortLimit = { crashRecoveryTimeoutMs: 8000 };

const longHandover: Scenario = {
  name: "handover-outlasts-time-limit",
  text: "The election and the old primary's agent both wait for as long as a handover advances.",
  knobs: shortLimit,
  async run(script) {
    const crash = await crashWithSlowHandover(script);
    await script.sleep(75_000);
    Object.assign(script.cluster.knobs, { handoverRecords: 1000 });
    await standbyTakesOver(script, crash, 90_000);
  },
};

const handoverBetweenStarts: Scenario = {
  name: "handover-between-failed-starts",
  text: "After a failed start, the agent stays while its handover advances. Once that stalls, it exits and the election gives up.",
  knobs: shortLimit,
  async run(script) {
    const { old } = await crashWithSlowHandover(script);
    const node = await script.until("the old agent", () => script.cluster.processes[old.id]?.agent.components);
    let mayExit = false;
    void stayBetweenStarts(
      node,
      () => ({ kind: "standby" }),
      () => undefined,
    ).then(() => {
      mayExit = true;
    });
    await script.sleep(10_000);
    script.expect(!mayExit, "the agent to stay");
    Object.assign(script.cluster.knobs, { handoverPieceMs: 10 ** 9 });
    await script.until("the agent to allow the next start", () => mayExit);
    script.expect(script.state.phase.kind === "recruit", "the election to wait for that start");
    await script.until("a new primary", () => script.cluster.writable !== old && script.cluster.writable);
    script.switchOn(old.id);
  },
};

const sourceReplaced: Scenario = {
  name: "handover-continued-by-next-agent",
  text: "If the old primary restarts during a handover, its next agent continues it while the server recovers.",
  knobs: { ...knobs, handoverRecords: 1 },
  async run(script) {
    const crash = await crashWithUnsentWal(script);
    await script.until("a standby to write handed WAL", () => script.cluster.marks.walHandedOver > 0);
    script.crashAgent(crash.old.id);
    Object.assign(script.cluster.knobs, { recoveryMeanMs: 10 ** 9 });
    script.switchOn(crash.old.id);
    await script.until("another node to be chosen", () => ![null, crash.old.id].includes(currentHolder(script.state)));
    Object.assign(script.cluster.knobs, { recoveryMeanMs: 5 });
    crash.old.stop("immediate");
    await standbyTakesOver(script, crash, staysDownMs);
  },
};

const sourceLost: Scenario = {
  name: "handover-cut-short",
  text: "If the old primary's host is lost during a handover, a standby takes over with what it has, and all follow it.",
  knobs: { ...knobs, handoverRecords: 1 },
  async run(script) {
    const { old } = await crashWithUnsentWal(script);
    await script.until("a standby to write handed WAL", () => script.cluster.marks.walHandedOver > 2);
    script.crashMachine(old.id, Number.POSITIVE_INFINITY);
    await script.steady();
    await script.acknowledged();
  },
};

export const unreadHandedWal: Scenario = {
  name: "unread-handed-wal",
  text: "A standby that has not read the WAL handed to it since its pledge does not follow a primary that lacks this WAL.",
  nodes: 5,
  knobs: { crashRecoveryTimeoutMs: 1000, rereadWalMs: 60_000, handoverRecords: 1, handoverPieceMs: 100 },
  async run(script) {
    const first = await script.steady();
    const taker = script.hosts.findLast((host) => host !== first) as AgentHost;
    const others = script.hosts.filter((host) => host !== first && host !== taker).map(({ id }) => id);
    Object.assign(script.cluster.knobs, { withoutHandover: [...others, taker.id] });
    await crashWithUnsentWal(script);
    await script.until("the standby to pledge", () => taker.conninfo === 0);
    Object.assign(script.cluster.knobs, { withoutHandover: others });
    await script.until("it to write handed WAL", () => taker.knownEnd !== null);
    // The startup process misses the wake-up, and the rest of the WAL never arrives.
    const { wake } = taker;
    taker.wake = () => undefined;
    script.cutAgents(taker.id);
    await script.until("a new primary", () => script.cluster.writable !== first && script.cluster.writable);
    taker.wake = wake;
    script.reconnect();
    await script.until("that standby to be rewound", () => script.cluster.marks.rewindStarted > 0);
  },
};

const fallbacks: Scenario[] = [
  {
    name: "handover-without-offer",
    cause: "the standbys get no offer of its WAL",
    change: { withoutHandover: [1, 2, 3] },
  },
  {
    name: "handover-of-damaged-record",
    cause: "its last record cannot be replayed",
    change: { damagedOfferChance: 1 },
  },
].map(({ name, cause, change }) => ({
  name,
  text: `The election waits for a crashed primary's recovery if ${cause}.`,
  knobs: { ...knobs, ...change },
  async run(script) {
    const { old, atMs } = await crashWithUnsentWal(script, 5000, (primary) => {
      primary.write();
      primary.stop("immediate");
    });
    const lastCommitAt = old.branch.lastCommitAt;
    const next = await script.steady();
    script.expect(script.world.nowMs - atMs > 5000, "the election to wait for the old server");
    script.expect(next.branch.forkAt >= lastCommitAt, "the new primary to have the last commit");
  },
}));

export const walHandovers: readonly Scenario[] = [
  handedOver,
  preferredWins,
  standbyDown,
  slowReplay,
  longHandover,
  handoverBetweenStarts,
  sourceReplaced,
  sourceLost,
  unreadHandedWal,
  ...fallbacks,
];
