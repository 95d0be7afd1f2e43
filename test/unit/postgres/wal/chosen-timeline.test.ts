import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { chosenTimeline, ReceivedTimelines } from "../../../../src/postgres/wal/chosen-timeline.js";

/** A standby on timeline 3 that may archive up to timeline 2. `see` returns the limit after an observation. */
function standby(context: TestContext) {
  const pgdata = mkdtempSync(join(tmpdir(), "pgr-chosen-"));
  context.after(() => rmSync(pgdata, { recursive: true }));
  mkdirSync(join(pgdata, "pg_wal", "archive_status"), { recursive: true });
  writeFileSync(join(pgdata, "pg_wal", "archive_status", "chosen_timeline"), "00000002\n");
  for (const name of ["standby.signal", "pg_wal/00000003.history"]) writeFileSync(join(pgdata, name), "");
  const received = new ReceivedTimelines(pgdata);
  const idle = {
    inRecovery: true,
    receiver: null,
    readsArchive: false,
    replayLsn: "0/100",
    primarySlotName: "",
    timeline: 3,
  };
  const see = async (seen: Partial<Parameters<typeof received.observe>[0]>) => {
    await received.observe({ ...idle, ...seen });
    return chosenTimeline(pgdata);
  };
  return { see };
}

test("a standby may archive a timeline once it streams, but not while it replays its own WAL", async (context) => {
  const { see } = standby(context);
  assert.deepEqual([await see({}), await see({ replayLsn: "0/200" })], [2, 2]);
  assert.equal(await see({ receiver: { status: "streaming", latestEndLsn: null } }), 3);
});

test("a standby that reads an archive may archive its timeline only if that archive continues it", async (context) => {
  const { see } = standby(context);
  assert.deepEqual([await see({ readsArchive: true }), await see({ readsArchive: true })], [2, 2]);
  assert.equal(await see({ readsArchive: true, replayLsn: "0/200" }), 3);
});
