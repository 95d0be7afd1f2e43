import assert from "node:assert/strict";
import { test } from "node:test";
import { InterruptionWatch, type SocketSample } from "../../../../../src/control/server/stalls/interrupted-stream.js";
import { receiver, standby } from "./samples.js";

const socket = (change: Partial<SocketSample> = {}) => ({ probes: 0, retransmits: 0, unreadBytes: 0, ...change });

/** By default, three keepalives were lost, the next was answered, and the upstream has WAL that does not arrive. */
function verdict({
  during = socket({ probes: 3 }),
  after = socket(),
  sample = standby(),
  offered = "0/300" as string | null,
}) {
  const watch = new InterruptionWatch();
  assert.equal(watch.observe(standby(), during, null), "undecided");
  assert.notEqual(watch.observe(sample, after, offered), "replace");
  return watch.observe(sample, after, offered);
}

test("a stream is replaced if WAL or its confirmation is still held up after an outage", () => {
  assert.equal(verdict({}), "replace");
  const unconfirmed = socket({ retransmits: 4 });
  assert.equal(verdict({ during: unconfirmed, after: unconfirmed, offered: "0/200" }), "replace");
});

for (const [condition, input] of Object.entries({
  "the outage goes on": { after: socket({ probes: 5 }), offered: null },
  "the outage was short": { during: socket({ probes: 2 }) },
  "the upstream was only paused": { during: socket() },
  "there is nothing to send": { after: socket({ probes: 3 }), offered: "0/200" },
  "WAL arrives again": { sample: standby({ receiveLsn: "0/280" }) },
  "the receiver has data to read": { after: socket({ unreadBytes: 1 }) },
  "the receiver is new": { sample: standby({ receiver: { ...receiver, pid: 71 } }) },
  "replay is behind": { sample: standby({ replayLsn: "0/100", waitEvent: null }) },
})) {
  test(`a stream is kept if ${condition}`, () => assert.notEqual(verdict(input), "replace"));
}
