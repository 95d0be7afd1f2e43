import assert from "node:assert/strict";
import { test } from "node:test";
import { Switchover } from "../../../../src/agent/failover/switchover.js";
import { Cancellation } from "../../../../src/agent/runtime/cancellation.js";
import { sleep } from "../../../../src/agent/runtime/clock.js";
import type { Heard } from "../../../../src/control/peers/heard.js";
import type { CommandBody } from "../../../../src/control/state/entries.js";
import type { DrainOptions } from "../../../../src/control/state/planned.js";
import type { Lsn } from "../../../../src/control/values/lsn.js";
import type { OpenTransaction } from "../../../../src/postgres/access/open-transactions.js";
import type { ServerObservation } from "../../../../src/postgres/observation.js";
import { gossip, steadyCluster } from "../../control/fixtures.js";
import { configOf, LogLines, nodeContext } from "../fakes.js";
import { SteppedClock } from "../stepped-clock.js";

const busy = [{ pid: 42, user: "app", database: "db", application: "psql", state: "active", seconds: 9 }];
const shortDrain = { timeoutMs: 50, force: false };

/** An idle primary without poolers or hooks, and a candidate that has replayed everything. */
const defaults = {
  /** How long each successive checkpoint takes. */
  checkpointsMs: [] as readonly number[],
  preSwitchover: "",
  hookFailure: null as string | null,
  open: [] as OpenTransaction[] | Error,
  poolers: [] as string[],
  arePoolersKnown: true,
  wantsToLeave: false,
  isCandidateAlive: true,
  lacksRetainedWal: false,
  /** Null if there is no unlogged table. */
  unloggedBytes: null as number | null,
  scanMs: 0,
  onHold: () => {},
  shutdownLsn: "0/300" as Lsn | null,
  losesProposals: false,
};
type Facts = typeof defaults;

function primary(change: Partial<Facts> = {}) {
  const facts = { ...defaults, ...change };
  const cluster = steadyCluster();
  const clock = new SteppedClock();
  const log = new LogLines();
  const checkpointsMs = [...facts.checkpointsMs];
  const pollsAtMs: number[] = [];
  const events: string[] = [];
  const record = (event: string) => void events.push(event);
  const candidate: Heard = {
    gossip: gossip(2, {
      token: cluster.first,
      applied: Number.MAX_SAFE_INTEGER,
      ...(facts.lacksRetainedWal && { lacksRetainedWal: true }),
    }),
    get receivedAtMs() {
      return facts.isCandidateAlive ? clock.now() : -60_000;
    },
  };
  const switchover = new Switchover({
    ...nodeContext,
    clock,
    log: log.logger,
    gossip: new Map([[2, candidate]]),
    state: () => cluster.state,
    config: () => configOf({ preSwitchover: facts.preSwitchover }),
    server: {
      checkpoint: async () => {
        record("checkpoint");
        await sleep(clock, checkpointsMs.shift() ?? 0);
        return "0/200";
      },
      holdTransactions: async (ms) => {
        facts.onHold();
        if (ms === 0) record("resume");
        else if (events.at(-1) !== "hold") record("hold");
      },
      describeUnlogged: async () => [],
      openTransactions: async () => (facts.open instanceof Error ? Promise.reject(facts.open) : facts.open),
    },
    postmaster: {
      unloggedFiles: async () => {
        await sleep(clock, facts.scanMs);
        if (facts.unloggedBytes === null) return [];
        record("measure");
        return [{ path: "base/5/1", databaseOid: 5, bytes: facts.unloggedBytes, looksUnused: false }];
      },
    },
    hooks: {
      preSwitchover: async () => {
        record("pre_switchover");
        return facts.hookFailure;
      },
      repeatRole: () => record("on_role_change"),
    },
    poolers: {
      get areKnown() {
        return facts.arePoolersKnown;
      },
      connected: () => facts.poolers,
      undrained: () => [],
    },
    retention: { beforeSwitchover: async () => {} },
    health: facts,
    exitNotice: { ended: () => record("exit notice") },
    serverMonitor: {
      last: null,
      poll: async () => {
        pollsAtMs.push(clock.now());
        return {} as ServerObservation;
      },
    },
    shutdown: {
      stopForSwitchover: async () => {
        record("stop");
        return facts.shutdownLsn;
      },
    },
    cancellation: new Cancellation(),
    propose: async (command: CommandBody) => {
      record(command.type);
      if (!facts.losesProposals) cluster.apply(command);
    },
  });
  const request = (drain?: DrainOptions) =>
    cluster.apply({ type: "handover", from: cluster.first, target: 2, ...(drain && { drain }) });
  /** Runs one pass of the reconciler, and returns what happened since the last one. */
  const run = async () => {
    await clock.finish(switchover.run());
    return events.splice(0);
  };
  return {
    facts,
    cluster,
    clock,
    log,
    pollsAtMs,
    events,
    request,
    run,
    switchOver: (drain?: DrainOptions) => {
      request(drain);
      return run();
    },
    switchOverAutomatically: () => {
      cluster.state = { ...cluster.state, protocol: 6 };
      cluster.apply({ type: "handover", from: cluster.first, target: 2, why: "b is in the preferred site" });
      return run();
    },
    restart: (drain?: DrainOptions, check?: () => void) =>
      switchover.drainForRestart(drain, async () => record("restart"), check),
  };
}

const handedOver = ["stop", "exit notice", "release"];

test("a switchover writes a checkpoint, runs the hook and drains before it stops the server", async () => {
  const { switchOver, log } = primary({ preSwitchover: "pause-outbox" });
  assert.deepEqual(await switchOver(shortDrain), ["checkpoint", "pre_switchover", "hold", ...handedOver]);
  assert.deepEqual(log.lines, []);
});

test("an automatic switchover is canceled at once for unlogged rows, and an operator's then goes on", async () => {
  const { switchOverAutomatically, switchOver, cluster } = primary({ unloggedBytes: 8192, wantsToLeave: true });
  assert.deepEqual(await switchOverAutomatically(), ["measure", "cancelHandover"]);
  assert.match(cluster.state.history.at(-1)?.text ?? "", /unlogged tables.*"pg_replica switchover --candidate b"/);
  assert.deepEqual(await switchOver(), ["checkpoint", ...handedOver]);
});

test("an automatic switchover is canceled for unlogged rows that arrive during its drain", async () => {
  const { switchOverAutomatically, facts } = primary({ unloggedBytes: 0, poolers: ["p"] });
  facts.onHold = () => Object.assign(facts, { unloggedBytes: 8192 });
  const events = ["measure", "checkpoint", "hold", "measure", "resume", "cancelHandover"];
  assert.deepEqual(await switchOverAutomatically(), events);
});

test("a scheduled switchover that nobody has agreed to is canceled for unlogged rows", async () => {
  const { switchOver, cluster } = primary({ unloggedBytes: 8192 });
  const from = cluster.first;
  cluster.apply({ type: "schedule", from, target: 2, dueMs: 0, due: "then", keepsUnloggedRows: true });
  cluster.apply({ type: "startScheduled", from, missed: false });
  assert.deepEqual(await switchOver(), ["measure", "cancelHandover"]);
});

test("an automatic switchover goes on without unlogged rows, however long the scan takes", async () => {
  const events = ["measure", "checkpoint", "measure", ...handedOver];
  assert.deepEqual(await primary({ unloggedBytes: 0 }).switchOverAutomatically(), events);
  assert.deepEqual(await primary({ scanMs: 20_000 }).switchOverAutomatically(), ["checkpoint", ...handedOver]);
});

test("only an operator switches over to a standby that lacks a slot or unarchived WAL", async () => {
  const { switchOverAutomatically, switchOver, cluster } = primary({ lacksRetainedWal: true });
  assert.deepEqual(await switchOverAutomatically(), ["checkpoint", "cancelHandover"]);
  assert.match(cluster.state.history.at(-1)?.text ?? "", /b lacks a replication slot or unarchived WAL/);
  assert.deepEqual(await switchOver(), ["checkpoint", ...handedOver]);
});

test("by default, a switchover drains only if a pooler is connected", async () => {
  assert.deepEqual(await primary().switchOver(), ["checkpoint", ...handedOver]);
  assert.deepEqual(await primary({ poolers: ["p"] }).switchOver(), ["checkpoint", "hold", ...handedOver]);
});

test("an agent that has just started lets the poolers reconnect before it decides whether to drain", async () => {
  const { facts, clock, switchOver } = primary({ arePoolersKnown: false });
  clock.after(200, () => Object.assign(facts, { arePoolersKnown: true, poolers: ["p"] }));
  assert.deepEqual(await switchOver(), ["checkpoint", "hold", ...handedOver]);
});

test("a failed hook cancels the switchover, and on_role_change resumes the router", async () => {
  const { switchOver, log } = primary({ preSwitchover: "pause-outbox", hookFailure: "the hook failed" });
  assert.deepEqual(await switchOver(shortDrain), ["checkpoint", "pre_switchover", "on_role_change", "cancelHandover"]);
  assert.ok(log.has("canceled: the hook failed"));
});

test("a drain that does not finish in time cancels the switchover and releases the clients", async () => {
  const cases: Array<[Facts["open"], string]> = [
    [busy, "timed out after 0.05 s waiting for process 42"],
    [new Error("too many clients"), "running transactions could not be listed: too many clients"],
  ];
  for (const [open, why] of cases) {
    const { switchOver, log, cluster } = primary({ open });
    assert.deepEqual(await switchOver(shortDrain), ["checkpoint", "hold", "resume", "cancelHandover"]);
    const { protocol, history } = cluster.state;
    assert.deepEqual([protocol, history.at(-1)?.fact], open === busy ? [5, { kind: "drainTimeout" }] : [2, undefined]);
    assert.ok(log.has(why), why);
  }
});

test("neither the hook nor the drain can cancel a forced switchover, or that of an unhealthy primary", async () => {
  const obstacles = { preSwitchover: "pause-outbox", hookFailure: "the hook failed", open: busy };
  const completed = ["checkpoint", "pre_switchover", "hold", ...handedOver];
  assert.deepEqual(await primary(obstacles).switchOver({ ...shortDrain, force: true }), completed);
  assert.deepEqual(await primary({ ...obstacles, wantsToLeave: true }).switchOver(shortDrain), completed);
});

test("a lost cancellation is proposed again without pausing the clients, and does not affect the next switchover", async () => {
  const { facts, switchOver, run } = primary({ open: busy, losesProposals: true });
  await switchOver(shortDrain);
  Object.assign(facts, { open: [], losesProposals: false });
  assert.deepEqual(await run(), ["cancelHandover"]);
  assert.deepEqual(await run(), []);
  assert.deepEqual(await switchOver(), ["checkpoint", ...handedOver]);
});

test("slow checkpoints are repeated while they get faster, unless the primary is unhealthy", async () => {
  const checkpoints = async (change: Partial<Facts>) =>
    (await primary(change).switchOver()).filter((event) => event === "checkpoint").length;
  assert.equal(await checkpoints({ checkpointsMs: [1000, 400, 100] }), 3);
  assert.equal(await checkpoints({ checkpointsMs: [1000, 400, 100], wantsToLeave: true }), 1);
});

test("the server is observed twice a second during a slow checkpoint", async () => {
  const { switchOver, pollsAtMs } = primary({ checkpointsMs: [1200] });
  await switchOver();
  assert.deepEqual(pollsAtMs, [500, 1000]);
});

test("a switchover is canceled during a slow checkpoint once the candidate has been missing for 5 s", async () => {
  const { facts, clock, switchOver, log } = primary({ checkpointsMs: [60_000] });
  clock.after(2050, () => Object.assign(facts, { isCandidateAlive: false }));
  assert.deepEqual([await switchOver(), clock.now()], [["checkpoint", "cancelHandover"], 7000]);
  assert.ok(log.has("b is unreachable"));
});

test("the primary does not stop if the candidate is lost at the last moment, even in a forced switchover", async () => {
  const { facts, switchOver } = primary();
  facts.onHold = () => Object.assign(facts, { isCandidateAlive: false });
  assert.deepEqual(await switchOver({ ...shortDrain, force: true }), [
    "checkpoint",
    "hold",
    "resume",
    "cancelHandover",
  ]);
});

test("the lease is not released if the shutdown checkpoint was not written in time", async () => {
  assert.deepEqual(await primary({ shutdownLsn: null }).switchOver(), ["checkpoint", "stop"]);
});

test("by default, a restart drains only if a pooler is connected", async () => {
  assert.equal(primary().restart(), null);
  const { restart, events, log } = primary({ poolers: ["p"] });
  await restart();
  assert.deepEqual([events, log.lines], [["hold", "restart"], []]);
});

test("a forced restart logs the transactions that it ends", async () => {
  const { restart, clock, log } = primary({ open: busy });
  await clock.finish(Promise.resolve(restart({ ...shortDrain, force: true })));
  assert.ok(log.has(/forcing the restart although .* process 42/));
});

test("a restart that is draining rejects a second one, and is canceled by a failover", async () => {
  const { restart, cluster, clock, events } = primary({ open: busy });
  const drained = Promise.resolve(restart({ ...shortDrain, force: true }));
  assert.throws(() => restart(shortDrain), { code: "in-progress" });
  cluster.begin();
  await assert.rejects(clock.finish(drained), /a change of primary has begun/);
  assert.deepEqual(events, ["hold", "resume"]);
});

test("the drain of a restart that is no longer wanted ends at once and releases its clients", async () => {
  const { restart, clock, events } = primary({ open: busy });
  const drained = restart({ ...shortDrain, force: true }, () => assert.fail("the operation was canceled"));
  await assert.rejects(clock.finish(Promise.resolve(drained)), /the operation was canceled/);
  assert.deepEqual(events, ["hold", "resume"]);
});

test("a switchover starts only after the drain of a restart has ended", async () => {
  const { restart, request, run, clock, events } = primary({ open: busy });
  const canceled = assert.rejects(Promise.resolve(restart(shortDrain)), /a change of primary has begun/);
  request();
  assert.deepEqual(await run(), ["hold"]);
  await clock.finish(canceled);
  assert.deepEqual(events.splice(0), ["resume"]);
  assert.deepEqual(await run(), ["checkpoint", ...handedOver]);
});
