import assert from "node:assert/strict";
import { test } from "node:test";
import { sleep } from "../../../../src/agent/runtime/clock.js";
import { BackupKeeper, type KeeperContext } from "../../../../src/features/backups/agent/keeper.js";
import { SteppedClock } from "../../agent/stepped-clock.js";

/** Counts a standby's visits to the repository while `doctor` runs once a minute for half an hour. */
async function visitsUnderCron(visitMs: number): Promise<number> {
  const clock = new SteppedClock();
  let visits = 0;
  const keeper = new BackupKeeper({
    clock,
    state: () => ({ phase: { kind: "steady" }, history: [], backups: { repository: {}, version: 1, failures: [] } }),
    readBarrier: { caughtUp: true },
    lease: { token: null, open: false },
    isServerUp: () => true,
    backupAccess: {
      install: async () => undefined,
      archiver: async () => ({ command: "", archivedAtMs: null }),
      async check() {
        visits += 1;
        await sleep(clock, visitMs);
        return [];
      },
    },
  } as unknown as KeeperContext);
  for (let minute = 1; minute <= 30; minute++) {
    await clock.finish(keeper.check());
    await clock.advance(minute * 60_000 - clock.now());
  }
  return visits;
}

test("each run of doctor reads a small repository, but a large one is left alone most of the time", async () => {
  assert.deepEqual([await visitsUnderCron(1000), await visitsUnderCron(45_000)], [30, 2]);
});

test("visits that take more than an hour leave a pause between them, in which the schedule runs", async () => {
  const clock = new SteppedClock();
  const starts: number[] = [];
  const keeper = new BackupKeeper({
    clock,
    state: () => ({ phase: { kind: "steady" }, history: [], backups: { repository: {}, version: 1, failures: [] } }),
    readBarrier: { caughtUp: true },
    lease: { token: null, open: false },
    isServerUp: () => true,
    backupAccess: {
      install: async () => undefined,
      archiver: async () => ({ command: "", archivedAtMs: null }),
      async check() {
        starts.push(clock.now());
        await sleep(clock, 70 * 60_000);
        return [];
      },
    },
  } as unknown as KeeperContext);
  for (let minute = 0; minute < 80; minute++) {
    keeper.poll();
    await clock.advance(60_000);
  }
  assert.deepEqual(starts, [0, 71 * 60_000]);
});

test("a requested backup waits until the timeline is on record, but not for the search for gaps", async () => {
  const clock = new SteppedClock();
  const token = { term: 1, index: 1 };
  const backups = { repository: {}, version: 1, failures: [], job: { id: 1, index: 2, kind: "full", node: null } };
  let startedAtMs: number | null = null;
  const keeper = new BackupKeeper({
    clock,
    log: { info() {} },
    state: () => ({ clusterId: "c", phase: { kind: "steady" }, current: token, history: [], backups }),
    readBarrier: { caughtUp: true },
    lease: { token, open: true },
    isServerUp: () => true,
    backupAccess: {
      install: async () => undefined,
      archiver: async () => ({ command: "", archivedAtMs: null }),
      async sync(_request: unknown, _signal: AbortSignal, onRecorded: () => void) {
        await sleep(clock, 10_500);
        onRecorded();
        await new Promise(() => undefined);
      },
      backup() {
        startedAtMs = clock.now();
        return new Promise(() => undefined);
      },
    },
  } as unknown as KeeperContext);
  for (let second = 0; second < 20; second++) {
    keeper.poll();
    await clock.advance(1000);
  }
  assert.equal(startedAtMs, 11_000);
});
