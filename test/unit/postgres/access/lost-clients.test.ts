import assert from "node:assert/strict";
import { test } from "node:test";
import { type SilentSocket, stillSilent } from "../../../../src/postgres/access/lost-clients.js";

/** For samples 4 s apart, returns how long the socket has been silent at the last. Null is a sample without it. */
function silentMs(samples: ReadonlyArray<number | null>) {
  let silent: SilentSocket[] = [];
  for (const [index, retransmits] of samples.entries()) {
    const sockets = retransmits === null ? [] : [{ file: "socket:[7]", remotePort: 40_000, retransmits }];
    silent = stillSilent(silent, sockets, index * 4000);
  }
  return (samples.length - 1) * 4000 - silent[0]!.sinceMs;
}

test("a client is silent for as long as the same data is retransmitted", () => {
  assert.equal(silentMs([1, 4, 5, 6, 6, 6]), 20_000);
});

test("an acknowledgement between two samples ends the silence", () => {
  assert.equal(silentMs([4, 5, 6, null, 4]), 0);
  assert.equal(silentMs([4, 5, 6, 3, 5]), 4000);
});

test("a client on a link that keeps losing some packets is never silent", () => {
  assert.equal(silentMs([1, 1, 2, 2, 2, 2]), 0);
});
