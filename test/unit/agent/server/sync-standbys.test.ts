import assert from "node:assert/strict";
import { test } from "node:test";
import { systemClock } from "../../../../src/agent/process/system-clock.js";
import { SyncStandbys } from "../../../../src/agent/server/sync-standbys.js";

test("a delayed proof causes one WAL switch, which is repeated only if it failed", async () => {
  const answers = [new Error("the connection was closed"), null];
  let switches = 0;
  const keeper = new SyncStandbys(
    {
      setSyncList: async () => undefined,
      writeRecord: async () => "0/100",
      isFlushedBy: async () => false,
      switchWal: async () => {
        switches += 1;
        const error = answers.shift();
        if (error instanceof Error) throw error;
      },
    },
    systemClock,
  );
  const list = { members: [2, 3], acks: 1 };
  const prove = () => keeper.prove(list, new AbortController().signal);
  await assert.rejects(prove(), /was closed/);
  assert.equal(await prove(), false);
  assert.equal(await prove(), false);
  assert.equal(switches, 2);
});
