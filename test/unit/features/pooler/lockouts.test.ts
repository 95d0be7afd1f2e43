import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { Lockouts } from "../../../../src/features/pooler/agent/lockouts.js";
import { nodeContext } from "../../agent/fakes.js";

test("the changes that arrive during a slow check lead to only one more", async () => {
  const proxy = { name: "web:6432", source: "10.0.0.2", admit: [], isLocal: true, hasHaproxy: true, filtersPool: true };
  let checks = 0;
  let answer = () => {};
  const answered = new Promise<void>((resolve) => {
    answer = resolve;
  });
  const lockouts = new Lockouts({
    clock: nodeContext.clock,
    proxies: () => [proxy],
    isServerUp: () => true,
    sources: {
      async rulesInForce() {
        checks++;
        await answered;
        return [];
      },
      rulesInFile: async () => [],
      resolve: async () => [],
    },
  });
  for (let revision = 0; revision < 20; revision++) {
    lockouts.poll(String(revision));
    await nextTurn();
  }
  const finished = lockouts.check();
  answer();
  await finished;
  assert.equal(checks, 2);
});
