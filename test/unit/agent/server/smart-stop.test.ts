import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as settle } from "node:timers/promises";
import { Logger } from "../../../../src/agent/runtime/logger.js";
import { SmartStop } from "../../../../src/agent/server/smart-stop.js";
import { LogLines } from "../fakes.js";

test("a smart shutdown becomes a fast one only after the last client has left", async () => {
  const log = new LogLines();
  let isStopping = false;
  let clients: number | Error = 2;
  let stops = 0;
  const smartStop = new SmartStop({
    log: log.logger,
    isStopping: () => isStopping,
    countClients: async () => {
      if (clients instanceof Error) throw clients;
      return clients;
    },
    stopFast: () => {
      stops++;
    },
  });
  const poll = async () => {
    smartStop.poll();
    await settle();
  };
  clients = 0;
  await poll();
  assert.equal(stops, 0, "nobody has asked for its end");
  isStopping = true;
  for (const next of [2, new Error("the session is closed")]) {
    clients = next;
    await poll();
    assert.equal(stops, 0);
    assert.equal(smartStop.findings.length, next === 2 ? 1 : 0, "doctor reports the wait for clients");
  }
  clients = 0;
  await poll();
  assert.equal(stops, 1);
});

test("a shutdown is called smart only if it waits for clients, and only once", async () => {
  const announcements = async (countClients: () => Promise<number>) => {
    const lines: string[] = [];
    const log = new Logger((_level, message) => lines.push(message), "info");
    const smartStop = new SmartStop({ log, isStopping: () => true, countClients, stopFast: () => {} });
    for (let round = 0; round < 2; round++) {
      smartStop.poll();
      await settle();
    }
    return lines;
  };
  assert.deepEqual(await announcements(() => Promise.reject(new Error("the database system is shutting down"))), []);
  assert.deepEqual(await announcements(async () => 0), []);
  assert.deepEqual(await announcements(async () => 1), [
    "smart shutdown requested; waiting for all clients to disconnect",
  ]);
});
