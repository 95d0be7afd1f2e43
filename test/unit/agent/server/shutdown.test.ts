import assert from "node:assert/strict";
import { test } from "node:test";
import { Shutdown } from "../../../../src/agent/server/shutdown.js";
import { steadyCluster } from "../../control/fixtures.js";
import { FakeSupervisor, LogLines, nodeContext } from "../fakes.js";

test("a slow shutdown is aborted in a switchover, but not in a restart", async (t) => {
  let nowMs = 0;
  t.mock.method(performance, "now", () => nowMs);
  async function stopsAfter(begin: (shutdown: Shutdown) => unknown): Promise<string[]> {
    const stops: string[] = [];
    const shutdown = new Shutdown({
      ...nodeContext,
      selfId: 1,
      log: new LogLines().logger,
      lease: { forget: () => {} },
      state: () => steadyCluster().state,
      store: { writeFile: async () => {} },
      link: new FakeSupervisor().link,
      postmaster: {
        stop: (mode) => stops.push(mode),
        waitForShutdownCheckpoint: async () => "0/0",
        endBackends: () => 0,
      },
    });
    await begin(shutdown);
    nowMs += 61_000;
    shutdown.insist();
    return stops;
  }
  assert.deepEqual(await stopsAfter((shutdown) => shutdown.handOver([])), ["fast", "immediate"]);
  assert.deepEqual(await stopsAfter((shutdown) => shutdown.restart()), ["fast", "fast"]);
});
