import assert from "node:assert/strict";
import { test } from "node:test";
import { Departure } from "../../../src/agent/departure.js";
import { steadyCluster } from "../control/fixtures.js";
import { LogLines } from "./fakes.js";

test("a slow shutdown is aborted in a switchover, but not in a restart", async (t) => {
  let nowMs = 0;
  t.mock.method(performance, "now", () => nowMs);
  async function stopsAfter(begin: (departure: Departure) => unknown): Promise<string[]> {
    const stops: string[] = [];
    const departure = new Departure({
      selfId: 1,
      rejoining: false,
      log: new LogLines().logger,
      lease: { forget: () => {} },
      state: () => steadyCluster().state,
      saveRejoinIntent: async () => {},
      expireWord: async () => {},
      stopServer: (mode) => stops.push(mode),
      tell: () => {},
      waitForShutdownCheckpoint: async () => "0/0",
      endBackends: () => 0,
    });
    await begin(departure);
    nowMs += 61_000;
    departure.insist();
    return stops;
  }
  assert.deepEqual(await stopsAfter((departure) => departure.handOver([])), ["fast", "immediate"]);
  assert.deepEqual(await stopsAfter((departure) => departure.restart()), ["fast", "fast"]);
});
