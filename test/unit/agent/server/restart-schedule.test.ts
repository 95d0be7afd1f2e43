import assert from "node:assert/strict";
import { test } from "node:test";
import { RestartSchedule } from "../../../../src/agent/server/restart-schedule.js";
import { accepted, LogLines, nodeContext, settle } from "../fakes.js";

/** A machine whose state directory and clock outlive its agents. */
function machine(initialFile: string | null = null) {
  let file = initialFile;
  const log = new LogLines();
  const disk = { isFull: false };
  let wallMs = 0;
  let timer: (() => void) | null = null;
  const events: unknown[] = [];
  const after = (_ms: number, run: () => void) => {
    timer = run;
    return () => {
      timer = null;
    };
  };
  return {
    events,
    disk,
    log,
    async startAgent() {
      const schedule = new RestartSchedule(
        {
          ...nodeContext,
          log: log.logger,
          clock: { ...nodeContext.clock, wallMs: () => wallMs, after },
          store: {
            readFile: async () => file,
            writeFile: async (_name, text) => {
              if (disk.isFull) throw new Error("no space left on device");
              file = text;
            },
          },
          submit: async (command) => {
            events.push(command.type === "notice" && command.text);
            return accepted;
          },
        },
        async (request) => events.push(request),
      );
      await schedule.load();
      return schedule;
    },
    async advanceTo(ms: number) {
      wallMs = ms;
      timer?.();
      await settle();
    },
  };
}

test("a scheduled restart survives a restart of the agent and runs once", async () => {
  const { startAgent, advanceTo, events } = machine();
  await (await startAgent()).add({ dueMs: 50_000, pendingOnly: true });
  await assert.rejects((await startAgent()).add({ dueMs: 1 }), { code: "already-scheduled" });
  await advanceTo(49_999);
  assert.equal(events.length, 0);
  await advanceTo(50_000);
  await startAgent();
  await advanceTo(51_000);
  assert.deepEqual(events, [{ pendingOnly: true }]);
});

test("a canceled restart does not run, and an overdue one is recorded as skipped", async () => {
  const { startAgent, advanceTo, events } = machine();
  const schedule = await startAgent();
  await schedule.add({ dueMs: 1000 });
  await schedule.cancel();
  await advanceTo(1000);
  await assert.rejects(schedule.cancel(), { code: "not-scheduled" });
  await schedule.add({ dueMs: 2000 });
  await advanceTo(63_000);
  assert.match(events.join(), /^The restart .* was skipped: the node was not running at that time\.$/);
});

test("a schedule that cannot be cleared delays its restart, which then runs once", async () => {
  const { startAgent, advanceTo, events, disk, log } = machine();
  await (await startAgent()).add({ dueMs: 1000 });
  disk.isFull = true;
  await advanceTo(1000);
  assert.deepEqual(events, []);
  assert.ok(log.has(/restart is delayed: could not clear .* no space left/));
  disk.isFull = false;
  await advanceTo(2000);
  assert.deepEqual(events, [{}]);
  assert.equal((await startAgent()).current, null);
});

test("a schedule that cannot be cleared for a minute is skipped once, and cleared when the disk works again", async () => {
  const { startAgent, advanceTo, events, disk } = machine();
  const schedule = await startAgent();
  await schedule.add({ dueMs: 1000 });
  disk.isFull = true;
  for (const ms of [1000, 62_000, 63_000]) await advanceTo(ms);
  disk.isFull = false;
  await advanceTo(64_000);
  assert.equal(events.length, 1);
  assert.match(String(events[0]), /was skipped: could not clear .* no space left on device/);
  assert.deepEqual([schedule.current, (await startAgent()).current], [null, null]);
});

test("of two concurrent requests, the second is refused and does not replace the first", async () => {
  const { startAgent } = machine();
  const schedule = await startAgent();
  const first = schedule.add({ dueMs: 1000 });
  await assert.rejects(schedule.add({ dueMs: 2000 }), { code: "in-progress" });
  await first;
  assert.deepEqual((await startAgent()).current, { dueMs: 1000 });
});

test("a missing, empty or damaged file schedules nothing, and only a damaged one causes a warning", async () => {
  for (const [file, warns] of [
    [null, false],
    ["", false],
    ['{"dueMs":', true],
    ['{"dueMs":"soon"}', true],
  ] as const) {
    const { startAgent, log } = machine(file);
    assert.equal((await startAgent()).current, null);
    assert.equal(log.has("ignoring unreadable file"), warns, String(file));
  }
});
