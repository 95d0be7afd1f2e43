import assert from "node:assert/strict";
import { test } from "node:test";
import { RestartSchedule } from "../../../../src/agent/server/restart-schedule.js";
import { accepted, LogLines, nodeContext, settle } from "../fakes.js";

/** A machine whose state directory and clock outlive its agents. */
function machine(initialFile: string | null = null) {
  let file = initialFile;
  const log = new LogLines();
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
