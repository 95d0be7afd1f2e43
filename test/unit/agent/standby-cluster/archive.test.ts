import assert from "node:assert/strict";
import { test } from "node:test";
import { sleep } from "../../../../src/agent/runtime/clock.js";
import { type AskArchive, requireArchiveFetched } from "../../../../src/agent/standby-cluster/archive.js";
import { SteppedClock } from "../stepped-clock.js";

const request = { command: "cp /wal/%f %p", end: { timeline: 1, lsn: "0/200" }, isLeader: true };

test("a slow archive's answer serves the repeated promotion, but not a much later one", async () => {
  const clock = new SteppedClock();
  const ask: AskArchive = () => sleep(clock, 3000).then(() => ({ kind: "exhausted" }));
  const promote = () => clock.finish(requireArchiveFetched(clock, ask, request), 30_000);
  await assert.rejects(promote(), { code: "replaying" });
  await clock.advance(60_000);
  await assert.rejects(promote(), { code: "replaying" });
  assert.deepEqual(await promote(), []);
});

test("an unreadable archive gives a warning and does not prevent the promotion", async () => {
  const ask: AskArchive = async () => ({ kind: "unreadable", why: "it hung" });
  assert.match((await requireArchiveFetched(new SteppedClock(), ask, request)).join(), /more commits, but it hung/);
});
