import assert from "node:assert/strict";
import { test } from "node:test";
import type { ServerObservation } from "../../../../src/postgres/observation.js";
import { replayedAll, unreachable } from "../../../../src/postgres/observe/observe.js";

/** A standby whose receiver is gone. */
function standby(seen: Partial<ServerObservation>): ServerObservation {
  return { ...unreachable(""), reachable: true, inRecovery: true, replayLsn: "0/100", ...seen };
}

test("without a receiver, replay has to reach the end of what was received", () => {
  assert.equal(replayedAll(standby({ receiveLsn: "0/100" }), null), "yes");
  assert.equal(replayedAll(standby({ receiveLsn: "0/101" }), null), "later");
  assert.equal(replayedAll(standby({ receiveLsn: "0/101", replayDone: true }), null), "never");
});

test("a receiver that streams may still bring something; one that only tries to connect does not", () => {
  const receiveLsn = "0/100";
  const receiver = (status: string) => ({ status, latestEndLsn: null });
  assert.equal(replayedAll(standby({ receiveLsn, receiver: receiver("streaming") }), null), "later");
  assert.equal(replayedAll(standby({ receiveLsn, receiver: receiver("starting") }), null), "yes");
});

test("a server that has received nothing since its start has to have come to the end of its WAL", () => {
  assert.equal(replayedAll(standby({}), null), "later");
  assert.equal(replayedAll(standby({ replayDone: true }), null), "yes");
});

test("with a position to wait for, that one alone counts", () => {
  const receiver = { status: "streaming", latestEndLsn: null };
  assert.equal(replayedAll(standby({ receiveLsn: "0/200", receiver }), "0/100"), "yes");
  assert.equal(replayedAll(standby({ receiveLsn: "0/100" }), "0/101"), "later");
});

test("a server out of recovery has no such position", () => {
  assert.equal(replayedAll(standby({ inRecovery: false, replayDone: true }), null), "never");
});
