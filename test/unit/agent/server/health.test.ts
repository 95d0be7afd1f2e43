import assert from "node:assert/strict";
import { test } from "node:test";
import { HealthMonitor } from "../../../../src/agent/server/health.js";
import type { CommandBody, Outcome, Token } from "../../../../src/control/types.js";
import { ServerError } from "../../../../src/postgres/errors.js";
import type { ServerObservation } from "../../../../src/postgres/types.js";
import { gossip, steadyCluster } from "../../control/fixtures.js";
import { configOf, LogLines, live, nodeContext, settle } from "../fakes.js";

const megabyte = 1024 * 1024;
const leaseMs = 1000;
const timeoutMs = 5000;

/** Node 1 is the open primary, node 2 streams from it. The clock is the test's. */
class Holder {
  readonly cluster = steadyCluster(["a", "b"]);
  readonly log = new LogLines();
  readonly clock = { activeMs: 0 };
  readonly lease = {
    token: this.cluster.first as Token | null,
    open: true,
    live: true,
    expired: 0,
    expire: async () => {
      this.lease.expired += 1;
      this.lease.open = false;
    },
  };
  readonly commits: Array<{ resolve: () => void; reject: (error: Error) => void }> = [];
  readonly connections: Array<{ resolve: () => void; reject: (error: Error) => void }> = [];
  readonly submitted: CommandBody[] = [];
  outcome: Outcome = { ok: true };
  freeBytes = 1000 * megabyte;
  redoLsn: string | null = "0/100";
  lastCheckpoint = () => this.redoLsn;
  postmasterSleeps = false;
  checkpointsAsked = 0;
  checkpointerHangs = true;
  seen: Partial<ServerObservation> = { inRecovery: false, writeLsn: "0/100", checkpointTimeoutMs: 300_000 };
  readonly keeper = new HealthMonitor({
    ...nodeContext,
    selfId: 1,
    log: this.log.logger,
    loop: this.clock,
    server: {
      probeCommit: () => new Promise((resolve, reject) => this.commits.push({ resolve, reject })),
      probeConnection: () => new Promise((resolve, reject) => this.connections.push({ resolve, reject })),
      checkpoint: async () => {
        this.checkpointsAsked += 1;
        if (this.checkpointerHangs) return new Promise(() => undefined);
        this.redoLsn = `0/${this.checkpointsAsked}00`;
        return this.redoLsn;
      },
    },
    postmaster: {
      isAsleep: () => this.postmasterSleeps,
      walFreeBytes: async () => this.freeBytes,
      readControlFile: async () => {
        const redoLsn = this.lastCheckpoint();
        return redoLsn === null ? null : { redoLsn, walSegmentBytes: 16 * megabyte };
      },
      probeWalWrite: async () => undefined,
    },
    store: { probeWrite: async () => undefined },
    driver: { status: () => ({ config: { voters: [1, 2] } }) },
    lease: this.lease,
    state: () => this.cluster.state,
    gossip: new Map([
      [1, { receivedAtMs: Number.POSITIVE_INFINITY, gossip: gossip(1, { role: "primary" }) }],
      [
        2,
        {
          receivedAtMs: Number.POSITIVE_INFINITY,
          gossip: gossip(2, { token: this.cluster.first, walRoomBytes: 500 * megabyte }),
        },
      ],
    ]),
    reconciler: live(() => ({ observation: this.seen as ServerObservation })),
    leaseMs: () => leaseMs,
    config: () => configOf({ unresponsiveTimeoutMs: timeoutMs, walSpaceReserve: 64 * megabyte }),
    submit: async (command) => {
      this.submitted.push(command);
      return this.outcome;
    },
  });

  /** Two turns of probes: one of them asks for a connection too. */
  probe(): void {
    this.keeper.probe();
    this.keeper.probe();
  }

  answer(): void {
    for (const { resolve } of [...this.commits.splice(0), ...this.connections.splice(0)]) resolve();
  }

  after(ms: number): void {
    this.clock.activeMs += ms;
    this.keeper.act();
  }
}

const later = (code: string, sqlState: string | null) =>
  new ServerError(code as "SERVER_DEADLINE", "it did not work", { sqlState });

test("a primary whose data directory cannot be read gives up its lease", async () => {
  const node = new Holder();
  const problem = new Error("cannot read global/pg_control: EACCES");
  node.lastCheckpoint = () => {
    throw problem;
  };
  node.keeper.measure();
  await settle();
  node.after(leaseMs);
  assert.equal(node.lease.expired, 1);
  assert.deepEqual(
    node.log.lines.filter((line) => line.startsWith("warning") && line.includes(problem.message)).length,
    1,
  );
  node.lastCheckpoint = () => "0/200";
  node.keeper.measure();
  await settle();
  assert.equal(node.keeper.unfit(), null);
});

test("a primary that has lost the majority is not asked to commit", async () => {
  const node = new Holder();
  node.lease.live = false;
  node.probe();
  assert.equal(node.commits.length, 0);
  node.lease.live = true;
  node.probe();
  assert.equal(node.commits.length, 1);
});

test("a responsive server is healthy, and only one probe of each kind runs at a time", async () => {
  const node = new Holder();
  node.probe();
  node.probe();
  assert.deepEqual([node.commits.length, node.connections.length], [1, 1]);
  node.answer();
  await settle();
  node.after(10_000);
  assert.equal(node.keeper.unfit(), null);
  assert.equal(node.lease.expired, 0);
});

test("the connection probe runs every second lease, and at once if the postmaster is not sleeping", async () => {
  const node = new Holder();
  node.postmasterSleeps = true;
  const connections = async (probes: number) => {
    let count = 0;
    for (let number = 0; number < probes; number += 1) {
      node.keeper.probe();
      count += node.connections.length;
      node.answer();
      await settle();
    }
    return count;
  };
  assert.equal(await connections(16), 2);
  node.postmasterSleeps = false;
  assert.equal(await connections(16), 8);
  node.keeper.probe();
  node.postmasterSleeps = true;
  node.connections.splice(0)[0]?.reject(later("SERVER_DEADLINE", null));
  await settle();
  assert.equal(await connections(2), 1, "a question without an answer is asked again as soon");
});

for (const kind of ["commits", "connections"] as const) {
  test(`${kind} that hang cost the lease after the timeout, until the server recovers`, async () => {
    const node = new Holder();
    node.probe();
    for (const { resolve } of node[kind === "commits" ? "connections" : "commits"].splice(0)) resolve();
    await settle();
    node.after(leaseMs / 4 + 1);
    assert.match(node.keeper.unresponsive() ?? "", /within 250 ms/);
    assert.deepEqual([node.keeper.unfit(), node.lease.expired], [null, 0]);
    node.after(timeoutMs);
    assert.equal(node.lease.expired, 1);
    node.after(leaseMs);
    await settle();
    assert.equal(node.lease.expired, 1);
    assert.notEqual(node.keeper.unfit(), null, "and it is not taken back");
    node.answer();
    await settle();
    assert.equal(node.keeper.unfit(), null);
    node.after(1);
    assert.ok(node.log.has("gives up its lease"));
    assert.ok(node.log.has("is healthy again"));
  });
}

test("consecutive failures are timed from the first, and probing continues after the lease is given up", async () => {
  const node = new Holder();
  node.probe();
  node.connections[0]?.resolve();
  for (let turn = 0; turn < 4; turn += 1) {
    for (const { reject } of node.commits.splice(0)) reject(later("SERVER_DEADLINE", null));
    await settle();
    node.after(timeoutMs / 4 + 1);
    node.keeper.probe();
  }
  await settle();
  assert.equal(node.lease.expired, 1);
  assert.equal(node.commits.length, 1, "it asks on");
  assert.ok(node.log.has("the commit probe failed"));
});

test("a rejection by the fence or for lack of slots counts as a response, but a crash or full disk does not", async () => {
  for (const [state, isAnswer] of [
    ["25006", true],
    ["53300", true],
    ["28000", true],
    ["57P03", false],
    ["53100", false],
    ["58030", false],
    ["XX000", false],
  ] as const) {
    const node = new Holder();
    node.probe();
    node.commits[0]?.reject(later("SERVER_STATEMENT", state));
    node.connections[0]?.resolve();
    await settle();
    node.after(leaseMs / 4 + 1);
    assert.equal(node.keeper.unresponsive() === null, isAnswer, state);
  }
});

test("a node without a lease runs no probes and ignores those from an earlier lease", async () => {
  const node = new Holder();
  node.probe();
  node.lease.token = null;
  node.probe();
  assert.equal(node.commits.length, 1);
  node.after(10_000);
  assert.equal(node.keeper.unfit(), null);
  assert.equal(node.lease.expired, 0);
});

test("a WAL volume below its reserve causes one switchover to a standby with free space", async () => {
  const node = new Holder();
  node.freeBytes = 10 * megabyte;
  node.keeper.measure();
  await settle();
  node.after(1);
  node.after(1);
  const why = "the WAL volume has 10 MB left, b has more";
  assert.deepEqual(node.submitted, [{ type: "handover", from: node.cluster.first, target: 2, why }]);
  assert.equal(node.keeper.unfit(), null, "it works: the lease is kept until it has handed over");
  assert.ok(node.log.has(`hands over: ${why}`));
  node.after(59_000);
  assert.equal(node.submitted.length, 1);
  node.outcome = { ok: false, code: "no", message: "not now" };
  node.after(1001);
  await settle();
  assert.equal(node.submitted.length, 2, "a handover that was given up is asked for again, not at once");
  assert.ok(node.log.has("not accepted: not now"));
});

test("a stalled checkpointer costs the lease, and each checkpoint is timed from when it is first seen", async () => {
  const node = new Holder();
  node.keeper.measure();
  await settle();
  node.after(900_000);
  node.redoLsn = null;
  node.keeper.measure();
  await settle();
  assert.equal(node.keeper.unfit(), null);
  node.redoLsn = "0/200";
  node.keeper.measure();
  await settle();
  node.after(900_000);
  assert.equal(node.keeper.unfit(), null);
  node.after(1);
  assert.equal(node.lease.expired, 1);
  node.seen = { ...node.seen, inRecovery: true };
  node.keeper.measure();
  await settle();
  assert.equal(node.keeper.unfit(), null, "a standby is asked for nothing of this");
});

test("a server whose clock was set back writes a checkpoint when it is asked for one, and keeps its lease", async () => {
  const node = new Holder();
  node.checkpointerHangs = false;
  node.redoLsn = "0/50";
  for (let minutes = 0; minutes < 60; minutes += 1) {
    node.keeper.measure();
    await settle();
    node.after(60_000);
  }
  assert.equal(node.lease.expired, 0);
  assert(node.checkpointsAsked >= 5, String(node.checkpointsAsked));
});

test("a volume with plenty of room is measured less often, until it has less", async () => {
  const node = new Holder();
  const measured = async () => {
    node.freeBytes -= 1;
    const { freeBytes } = node;
    node.keeper.regularMeasure();
    await settle();
    return node.keeper.walSpace?.freeBytes === freeBytes;
  };
  node.freeBytes = 100 * 1024 * megabyte;
  assert.deepEqual(
    [await measured(), await measured(), await measured(), await measured()],
    [true, false, false, true],
  );
  node.freeBytes = 1024 * megabyte;
  await measured();
  await measured();
  assert.deepEqual([await measured(), await measured(), await measured()], [true, true, true]);
});

test("idle time does not count toward the checkpoint age", async () => {
  const node = new Holder();
  for (let hour = 0; hour < 2; hour += 1) {
    node.seen = { ...node.seen, checkpointTimeoutMs: null };
    node.after(3_600_000);
    node.keeper.measure();
    await settle();
  }
  node.seen = { ...node.seen, checkpointTimeoutMs: 300_000 };
  node.after(1000);
  node.keeper.measure();
  await settle();
  assert.deepEqual([node.lease.expired, node.checkpointsAsked], [0, 0]);
});

test("a probe failure is logged again after a recovery", async () => {
  const node = new Holder();
  for (const fails of [true, true, false, true]) {
    node.probe();
    if (fails) node.commits.pop()?.reject(later("SERVER_DEADLINE", null));
    node.answer();
    await settle();
  }
  assert.equal(node.log.lines.filter((line) => line.includes("the commit probe failed")).length, 2);
});
