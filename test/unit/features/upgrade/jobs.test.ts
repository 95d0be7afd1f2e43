import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { inJobs } from "../../../../src/features/upgrade/tasks/jobs.js";

test("items begin in order, and a job has one at a time", async () => {
  const begun: string[] = [];
  const busy = new Set<number>();
  let most = 0;
  await inJobs("abcdefg", 3, async (item, job) => {
    assert(!busy.has(job));
    begun.push(item);
    most = Math.max(most, busy.add(job).size);
    await setImmediate();
    busy.delete(job);
  });
  assert.deepEqual([begun.join(""), most], ["abcdefg", 3]);
});

test("a failure is thrown when the items that have begun are finished", async () => {
  const finished: string[] = [];
  const work = async (item: string) => {
    if (item === "b") throw new Error("b failed");
    await setImmediate();
    finished.push(item);
  };
  await assert.rejects(inJobs(["a", "b", "c"], 2, work), /b failed/);
  assert.deepEqual(finished, ["a"]);
});
