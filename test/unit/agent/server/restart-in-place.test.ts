import assert from "node:assert/strict";
import { test } from "node:test";
import { sleep } from "../../../../src/agent/runtime/clock.js";
import { RestartInPlace, type RestartInPlaceOptions } from "../../../../src/agent/server/restart-in-place.js";
import type { AgentConfig } from "../../../../src/control/config/agent-config.js";
import type { CommandBody, Outcome } from "../../../../src/control/state/entries.js";
import type { Token } from "../../../../src/control/values/token.js";
import type { ServerObservation } from "../../../../src/postgres/observation.js";
import type { UnloggedFile, UnloggedRelation } from "../../../../src/postgres/server/unlogged.js";
import { steadyCluster } from "../../control/fixtures.js";
import { configOf, LogLines, nodeContext, votersOf } from "../fakes.js";
import { SteppedClock } from "../stepped-clock.js";

const shutdownLsn = "0/300";

const table: UnloggedFile = { path: "base/5/1", databaseOid: 5, bytes: 8192, looksUnused: false };
const emptyTable = { ...table, bytes: 0 };
const sequence = { ...table, path: "base/5/2" };
const unusedSequence = { ...sequence, looksUnused: true };

/** Each scan finds the next list of files, and the last list stays. */
function scans(...lists: UnloggedFile[][]): () => Promise<UnloggedFile[]> {
  return async () => (lists.length > 1 ? lists.shift() : lists[0]) ?? [];
}

/** The host of primary a. Its successive agents share the state directory, and propose to the real state machine. */
class Host {
  readonly cluster;
  readonly clock = new SteppedClock(Date.UTC(2030, 0, 1));
  readonly log = new LogLines();
  readonly events: string[] = [];
  note: string | null = null;
  isDiskFull = false;
  /** Writes wait for this. */
  disk: Promise<void> | null = null;
  hasLeader = true;
  unloggedFiles = async (): Promise<UnloggedFile[]> => [];
  relations: UnloggedRelation[] = [];

  constructor(names?: readonly string[]) {
    this.cluster = steadyCluster(names);
  }

  async startAgent(settings: Partial<AgentConfig> = {}, selfId = nodeContext.selfId) {
    const { cluster, events } = this;
    const lease = { token: null as Token | null, live: false };
    const record = {
      saveLeaseBoot: async (isThisBoot: boolean) => void events.push(isThisBoot ? "boot saved" : "boot cleared"),
    };
    const serverStatus = {
      observation: null as ServerObservation | null,
      serverGone: settings.standsInFor !== undefined,
      leaving: false,
    };
    const driver = {
      refusalOf: () => null,
      status: () => ({ config: votersOf(...cluster.state.members.map(({ id }) => id)) }),
      campaign: () => events.push("campaign"),
    };
    const inPlace = new RestartInPlace({
      ...nodeContext,
      selfId,
      clock: this.clock,
      log: this.log.logger,
      config: () => configOf(settings),
      state: () => cluster.state,
      submit: async (body) => this.#submit(body),
      sendGossip: () => events.push("sendGossip"),
      store: {
        updateLifecycle: async (change) => {
          await this.#write(JSON.stringify(change({}).restart) ?? "");
          return {};
        },
      },
      driver: driver as unknown as RestartInPlaceOptions["driver"],
      postmaster: { unloggedFiles: () => this.unloggedFiles() },
      server: { describeUnlogged: async () => this.relations },
      lease,
      record,
      serverStatus,
    });
    await inPlace.load(this.note ? { restart: JSON.parse(this.note) } : {});
    return { inPlace, lease, serverStatus };
  }

  async startPrimaryAgent() {
    const agent = await this.startAgent();
    Object.assign(agent.lease, { token: this.cluster.first, live: true });
    return agent;
  }

  async startVoteOnlyAgent(): Promise<RestartInPlace> {
    return (await this.startAgent({ standsInFor: "start" })).inPlace;
  }

  /** Plans a restart and records the clean shutdown. */
  async shutDown(): Promise<void> {
    const { inPlace } = await this.startPrimaryAgent();
    await inPlace.plan(60_000);
    assert.equal(await inPlace.keepToken(this.cluster.first, shutdownLsn), true);
    this.events.length = 0;
  }

  /** Runs the vote-only agent of `prepare`. */
  async claim(id = "first", lsn = shutdownLsn): Promise<boolean> {
    return this.clock.finish((await this.startVoteOnlyAgent()).claim(lsn, id));
  }

  #submit(body: CommandBody): Outcome {
    if (!this.hasLeader) return { ok: false, code: "no-leader", message: "there is no leader" };
    this.events.push(body.type);
    return this.cluster.try(body);
  }

  async #write(text: string): Promise<void> {
    if (this.disk !== null) await this.disk;
    if (this.isDiskFull) throw new Error("no space left on device");
    this.note = text;
  }
}

type Agent = Awaited<ReturnType<Host["startAgent"]>>;
type Change = (host: Host, agent: Agent) => unknown;

const beginSwitchover: Change = ({ cluster }) => cluster.apply({ type: "handover", from: cluster.first, target: 2 });
const pause: Change = ({ cluster }) => cluster.apply({ type: "pause", paused: true });

test("a restart is not planned if its note cannot be written within 10 s, and the late note is withdrawn", async () => {
  const host = new Host();
  const { inPlace } = await host.startPrimaryAgent();
  host.disk = new Promise((resolve) => host.clock.after(20_000, resolve));
  assert.equal(await host.clock.finish(inPlace.plan(60_000)), false);
  assert.deepEqual([host.clock.now(), inPlace.isPlanned, inPlace.waitMs()], [10_000, false, 0]);
  await host.clock.advance(20_000);
  assert.equal(host.note, "");
});

test("a primary reports that it cannot resume if its server is down or has crashed, unless it has a restart to claim", async () => {
  const host = new Host();
  const says = (inPlace: RestartInPlace) => inPlace.gossip().primaryCannotResume === true;
  const cannotResume = async (settings: Partial<AgentConfig>) => says((await host.startAgent(settings)).inPlace);
  const after = (lastStop: "shutdown" | "crash" | "recovery") => ({ server: { lastStop } as AgentConfig["server"] });
  assert.equal(await cannotResume(after("shutdown")), false);
  assert.equal(await cannotResume(after("crash")), true);
  // A crashed primary restarts once after its crash recovery.
  assert.equal(await cannotResume(after("recovery")), true);
  assert.equal(await cannotResume({ standsInFor: "start" }), true);
  assert.equal(await cannotResume({ standsInFor: "hold" }), false);
  await host.shutDown();
  const claimant = await host.startVoteOnlyAgent();
  assert.equal(says(claimant), false);
  assert.equal(await host.clock.finish(claimant.claim(shutdownLsn, "first")), true);
  assert.equal(says(claimant), false);
  // The start that had claimed the permit has failed.
  assert.equal(await cannotResume({ standsInFor: "start" }), true);
});

test("a primary keeps its token through a clean shutdown, and its next start claims the permit", async () => {
  const host = new Host();
  const { inPlace } = await host.startPrimaryAgent();
  assert.deepEqual([inPlace.isPlanned, inPlace.waitMs()], [false, 0]);
  assert.equal(await inPlace.plan(60_000), true);
  assert.equal(await inPlace.keepToken(host.cluster.first, shutdownLsn), true);
  assert.deepEqual(host.events.splice(0), ["sendGossip", "boot cleared", "permitRestart"]);
  assert.equal(await host.claim("random-id"), true);
  assert.deepEqual(host.events, ["permitRestart", "claimRestart", "boot saved"]);
  assert.deepEqual(host.cluster.state.restartPermit, { token: host.cluster.first, shutdownLsn, claim: "random-id" });
  assert.doesNotMatch(host.note ?? "", /random-id/, "a copy of the disk could repeat the claim");
  assert.deepEqual(host.log.lines, []);
});

test("only the holder of an open promotion that is not being replaced can plan a restart", async () => {
  const promoteAgain: Change = ({ cluster }, { lease }) => {
    cluster.begin();
    lease.token = cluster.promote(1, cluster.first);
    cluster.grant();
  };
  const cases: Array<[Change, RegExp]> = [
    [(_, { lease }) => Object.assign(lease, { token: null, live: false }), /does not hold the primary lease/],
    [({ cluster }) => cluster.failover(2, cluster.first, 3, "0/200"), /does not hold the primary lease/],
    [promoteAgain, /failover or switchover is in progress/],
    [beginSwitchover, /failover or switchover is in progress/],
  ];
  for (const [change, why] of cases) {
    const host = new Host();
    const agent = await host.startPrimaryAgent();
    change(host, agent);
    assert.match(agent.inPlace.whyNot() ?? "", why);
    assert.deepEqual([await agent.inPlace.plan(60_000), host.note], [false, null]);
  }
});

test("a restart is neither planned nor announced if the note cannot be written", async () => {
  const host = new Host();
  const { inPlace } = await host.startPrimaryAgent();
  host.isDiskFull = true;
  assert.equal(await inPlace.plan(60_000), false);
  assert.deepEqual([inPlace.isPlanned, inPlace.waitMs(), host.events], [false, 0, []]);
});

test("a primary that its service manager stops keeps its token only if no other node would take over", async () => {
  const plansRestart = async (host: Host, ...changes: Change[]) => {
    const agent = await host.startPrimaryAgent();
    for (const change of changes) change(host, agent);
    agent.inPlace.serverStopping();
    await host.clock.advance(1);
    return agent.inPlace.isPlanned;
  };
  assert.equal(await plansRestart(new Host()), false);
  assert.equal(await plansRestart(new Host(["a"])), true);
  assert.equal(await plansRestart(new Host(), pause), true);
  const stopByAgent: Change = (_, { serverStatus }) => Object.assign(serverStatus, { leaving: true });
  assert.equal(await plansRestart(new Host(), pause, stopByAgent), false);
});

for (const [what, measure, isKept] of [
  ["are empty", scans([emptyTable]), false],
  ["are empty, and their sequence is unused", scans([emptyTable, unusedSequence]), false],
  ["have rows", scans([table]), true],
  ["have a sequence whose value only the shutdown writes", scans([unusedSequence], [sequence]), true],
  ["cannot be read", () => Promise.reject(new Error("I/O error")), true],
  ["are not measured in time", () => new Promise<UnloggedFile[]>(() => {}), true],
] as const) {
  test(`a stopped service ${isKept ? "is awaited for 30 s" : "is replaced"} if its unlogged tables ${what}`, async () => {
    const host = new Host();
    host.unloggedFiles = measure;
    const { inPlace } = await host.startPrimaryAgent();
    inPlace.serverStopping();
    assert.equal(await host.clock.finish(inPlace.keepToken(host.cluster.first, shutdownLsn)), isKept);
    assert.equal(inPlace.waitMs() > 0, isKept);
    await host.clock.advance(30_000);
    assert.equal(inPlace.waitMs(), 0);
    assert.equal(await host.claim(), isKept);
  });
}

for (const [shutdownMs, isKept] of [
  [20_000, false],
  [1000, true],
] as const) {
  test(`a scan that finds no rows after 10 s ${isKept ? "does not cancel the restart after" : "counts during"} a shutdown of ${shutdownMs} ms`, async () => {
    const host = new Host();
    host.unloggedFiles = () => sleep(host.clock, 10_000).then(() => []);
    const { inPlace } = await host.startPrimaryAgent();
    inPlace.serverStopping();
    await host.clock.advance(shutdownMs);
    assert.equal(await host.clock.finish(inPlace.keepToken(host.cluster.first, shutdownLsn)), isKept);
    await host.clock.advance(10_000);
    assert.equal(await host.claim(), isKept);
  });
}

/** Requests a restart, and returns the wait for a silent host that the agents ask for at each of its stages. */
async function waitsOfRestart(host: Host, failoverDelayMs = 4000): Promise<number[]> {
  const { inPlace, lease } = await host.startAgent({ failoverDelayMs });
  Object.assign(lease, { token: host.cluster.first, live: true });
  await inPlace.plan(60_000, await inPlace.surveyUnlogged());
  const planned = inPlace.waitMs();
  inPlace.serverStopping();
  assert.equal(await host.clock.finish(inPlace.keepToken(host.cluster.first, shutdownLsn)), true);
  assert.equal(await host.claim(), true);
  return [planned, inPlace.waitMs(), (await host.startAgent({ failoverDelayMs })).inPlace.waitMs()];
}

for (const [what, unloggedFiles, isOwnedSequence, waitsMs] of [
  ["no unlogged table", scans([]), false, [7000, 7000, 7000]],
  ["an empty table and its sequence", scans([emptyTable, sequence]), true, [7000, 7000, 7000]],
  ["a sequence of its own", scans([emptyTable, sequence]), false, [30_000, 30_000, 30_000]],
  ["unlogged rows", scans([table, sequence]), true, [30_000, 30_000, 30_000]],
  ["rows that are written just before the stop", scans([emptyTable], [table]), false, [7000, 30_000, 30_000]],
] as const) {
  test(`a primary with ${what} may be silent for ${waitsMs[2]} ms during a requested restart`, async () => {
    const host = new Host();
    host.unloggedFiles = unloggedFiles;
    host.relations = [
      { path: table.path, name: "app.public.cache", isOwnedSequence: false },
      { path: sequence.path, name: "app.public.ids", isOwnedSequence },
    ];
    assert.deepEqual(await waitsOfRestart(host), waitsMs);
    assert.equal(host.log.has("to keep its unlogged tables (app.public."), waitsMs[0] === 30_000);
  });
}

test("without unlogged data, a restarting primary gets the failover delay, and time enough to start", async () => {
  const silenceMs = nodeContext.leaseMs() + 20_000;
  assert.deepEqual(await waitsOfRestart(new Host(), 20_000), [silenceMs, silenceMs, silenceMs]);
  assert.deepEqual(await waitsOfRestart(new Host(), 0), [7000, 7000, 7000]);
});

for (const [what, server, hasPermit, files, awaits] of [
  ["was shut down", { wasShutDown: true }, false, [emptyTable], true],
  ["has no unlogged table", { wasShutDown: true }, false, [], false],
  ["has crashed", { wasShutDown: false }, false, [emptyTable], false],
  ["has crashed after the primary's shutdown", { wasShutDown: false }, true, [emptyTable], true],
  ["runs the library of 0.10.0", {}, false, [emptyTable], true],
] as const) {
  test(`a standby that ${what} ${awaits ? "awaits" : "does not await"} a primary that it has not heard`, async () => {
    const host = new Host();
    host.unloggedFiles = scans([...files]);
    if (hasPermit) host.cluster.apply({ type: "permitRestart", token: host.cluster.first, shutdownLsn });
    const { inPlace } = await host.startAgent({ server: { ...configOf().server, ...server } }, 2);
    await host.clock.advance(1000);
    // The first gossip begins the search for tables.
    inPlace.gossip();
    await host.clock.advance(1000);
    assert.deepEqual(inPlace.gossip(), awaits ? { awaitsPrimary: true } : {});
  });
}

test("the leader is asked to wait for a requested restart until its timeout, 30 s at a time", async () => {
  const host = new Host(["a"]);
  const { inPlace } = await host.startPrimaryAgent();
  await inPlace.plan(60_000);
  inPlace.serverStopping();
  const waitsMs = [inPlace.waitMs()];
  for (const ms of [50_000, 20_000]) {
    await host.clock.advance(ms);
    waitsMs.push(inPlace.waitMs());
  }
  assert.deepEqual(waitsMs, [30_000, 10_000, 0]);
});

test("the leader is not asked to wait for a stop by the service manager, even if the clock is set back", async () => {
  const host = new Host(["a"]);
  const { inPlace } = await host.startPrimaryAgent();
  inPlace.serverStopping();
  host.clock.wallOffsetMs -= 10_000;
  assert.deepEqual([inPlace.isPlanned, inPlace.waitMs()], [true, 0]);
});

test("the token is given up if the restart was canceled or a change of primary began before the exit", async () => {
  const changes: Change[] = [(_, { inPlace }) => inPlace.cancel(), ({ cluster }) => cluster.begin(), beginSwitchover];
  for (const change of changes) {
    const host = new Host();
    const agent = await host.startPrimaryAgent();
    await agent.inPlace.plan(60_000);
    change(host, agent);
    assert.equal(await agent.inPlace.keepToken(host.cluster.first, shutdownLsn), false);
    assert.deepEqual(host.events, ["sendGossip"]);
    assert.equal(await host.claim(), false);
  }
});

test("a shutdown without a planned restart gives up the token and writes no note", async () => {
  const host = new Host();
  const { inPlace } = await host.startPrimaryAgent();
  assert.equal(await inPlace.keepToken(host.cluster.first, shutdownLsn), false);
  inPlace.cancel();
  await host.clock.advance(0);
  assert.equal(host.note, null);
});

test("a completed restart does not make the next shutdown a restart in place", async () => {
  const host = new Host();
  await host.shutDown();
  await host.claim();
  const { inPlace } = await host.startPrimaryAgent();
  assert.equal(await inPlace.keepToken(host.cluster.first, "0/400"), false);
});

test("a permit that could not be committed at the shutdown is requested again at the next start", async () => {
  const host = new Host();
  host.hasLeader = false;
  await host.shutDown();
  assert.ok(host.log.has("will be requested again at the next start"));
  host.clock.after(5000, () => Object.assign(host, { hasLeader: true }));
  assert.equal(await host.claim(), true);
  assert.equal(host.clock.now(), 5000);
});

test("the server starts as a standby if no majority is found within 30 s", async () => {
  const host = new Host();
  await host.shutDown();
  host.hasLeader = false;
  assert.deepEqual([await host.claim(), host.clock.now(), host.note], [false, 30_000, ""]);
  assert.ok(host.log.has("starting as a standby: there is no leader"));
});

test("the server starts as a standby at once if a failover began while it was down", async () => {
  const host = new Host();
  await host.shutDown();
  host.cluster.begin();
  assert.deepEqual([await host.claim(), host.clock.now(), host.note], [false, 0, ""]);
  assert.deepEqual(host.events, ["permitRestart"]);
  assert.ok(host.log.has("a failover has begun since the shutdown"));
});

test("a rolled-back disk cannot claim a permit that has been used", async () => {
  const host = new Host();
  await host.shutDown();
  const snapshot = host.note;
  await host.claim();
  host.note = snapshot;
  host.events.length = 0;
  assert.deepEqual([await host.claim("second"), host.clock.now()], [false, 0]);
  assert.deepEqual(host.events, ["permitRestart", "claimRestart"]);
  assert.ok(host.log.has("the restart permit has already been used"));
});

test("no permit is requested unless the note records this shutdown and has not been used", async () => {
  const cases: Array<[string, (host: Host) => unknown, string?]> = [
    ["the data ends elsewhere", () => undefined, "0/400"],
    ["the note is missing", (host) => Object.assign(host, { note: null })],
    ["the server has been started since", (host) => host.startAgent()],
    ["the start after the claim failed", (host) => host.claim()],
  ];
  for (const [what, change, lsn] of cases) {
    const host = new Host();
    await host.shutDown();
    await change(host);
    host.events.length = 0;
    assert.deepEqual([await host.claim("second", lsn), host.events], [false, []], what);
  }
});

test("a vote-only agent that exits before its claim leaves the note for the next one", async () => {
  const host = new Host();
  await host.shutDown();
  await host.startVoteOnlyAgent();
  assert.equal(await host.claim(), true);
});

test("the only voter does not wait for an election timeout before it claims the permit", async () => {
  const host = new Host(["a"]);
  await host.shutDown();
  assert.equal(await host.claim(), true);
  assert.equal(host.events[0], "campaign");
});

test("the vote-only agent asks the leader to wait, before and after its claim", async () => {
  const host = new Host();
  await host.shutDown();
  const inPlace = await host.startVoteOnlyAgent();
  assert.equal(inPlace.waitMs(), 30_000);
  await host.clock.finish(inPlace.claim(shutdownLsn, "first"));
  assert.equal(inPlace.waitMs(), 30_000);
});

test("the restarted agent asks the leader to wait until the restart has succeeded or failed", async () => {
  const cases: Array<[string, (agent: Agent) => unknown, number]> = [
    ["starting", () => undefined, 30_000],
    [
      "outside recovery",
      ({ serverStatus }) => Object.assign(serverStatus, { observation: { inRecovery: false } }),
      30_000,
    ],
    ["renewing", ({ lease }) => Object.assign(lease, { live: true }), 0],
    ["in recovery", ({ serverStatus }) => Object.assign(serverStatus, { observation: { inRecovery: true } }), 0],
    ["exited", ({ serverStatus }) => Object.assign(serverStatus, { serverGone: true }), 0],
  ];
  for (const [what, change, waitMs] of cases) {
    const host = new Host();
    await host.shutDown();
    await host.claim();
    const agent = await host.startAgent();
    change(agent);
    assert.equal(agent.inPlace.waitMs(), waitMs, what);
  }
});

test("a server that starts without a claim does not delay the failover", async () => {
  const host = new Host();
  await host.shutDown();
  const { inPlace } = await host.startAgent();
  assert.deepEqual([inPlace.isPlanned, inPlace.waitMs()], [false, 0]);
});
