import assert from "node:assert/strict";
import { test } from "node:test";
import { tickIntervalMs } from "../../../../src/agent/consensus/raft-settings.js";
import { leaseTimings } from "../../../../src/control/failover/lease.js";

test("a tick closely follows each heartbeat deadline, for any lease duration", () => {
  for (let leaseMs = 500; leaseMs <= 60_000; leaseMs += 10) {
    const { heartbeatIntervalMs } = leaseTimings(leaseMs);
    const tickMs = tickIntervalMs({ heartbeatIntervalMs });
    assert.ok(tickMs >= 10 && tickMs <= 51, `lease ${leaseMs}: a tick every ${tickMs} ms`);
    // One ms for a timer that fires before its time by the clock's whole milliseconds.
    const sentAfterMs = Math.ceil((heartbeatIntervalMs + 1) / tickMs) * tickMs;
    assert.ok(
      sentAfterMs <= heartbeatIntervalMs * 1.1,
      `lease ${leaseMs}: ${heartbeatIntervalMs} becomes ${sentAfterMs}`,
    );
  }
});
