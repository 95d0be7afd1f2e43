import assert from "node:assert/strict";
import { it } from "node:test";
import { setImmediate as nextPass } from "node:timers/promises";
import { Turns, type Work } from "../../../src/transport/turns.js";

/** The clock advances only by the cost of the work. */
function setup() {
  const clock = { nowMs: 0 };
  const turns = new Turns(() => clock.nowMs);
  const done: string[] = [];
  const work = async (client: string, costMs: number, kind: Work = "HTTP input") => {
    await turns.of(kind, client)();
    // What a turn sets off belongs to it.
    await new Promise((resolve) => process.nextTick(resolve));
    clock.nowMs += costMs;
    done.push(client);
  };
  return { clock, turns, done, work };
}

const times = <T>(count: number, make: (number: number) => T) => Array.from({ length: count }, (_, at) => make(at));

it("gives one turn in each pass of the event loop", async () => {
  const { done, work } = setup();
  for (const client of ["a", "a", "b", "c"]) void work(client, 1);
  for (let passes = 1; passes <= 4; passes++) {
    await nextPass();
    assert.equal(done.length, passes);
  }
});

it("serves a new client ahead of another's backlog", async () => {
  const { done, work } = setup();
  const flood = times(50, () => work("flood", 1));
  await flood[9];
  await Promise.all([work("check", 1), ...flood]);
  assert(done.indexOf("check") <= 11, done.join());
});

it("shares time and not turns between clients", async () => {
  const { done, work } = setup();
  await Promise.all([...times(10, () => work("costly", 10)), ...times(100, () => work("cheap", 1))]);
  assert.equal(done.slice(0, 55).filter((client) => client === "costly").length, 5);
});

it("gives a kind of work its half, however many clients another kind has", async () => {
  const { done, work } = setup();
  await Promise.all([...times(100, (at) => work(`${at}`, 1)), ...times(10, () => work("member", 1, "peer input"))]);
  assert(done.lastIndexOf("member") < 20, done.join());
});

it("serves a known client although new ones keep coming", async () => {
  const { done, work } = setup();
  const strangers = times(4, async (line) => {
    for (let number = 0; number < 50; number++) await work(`${line}.${number}`, 1);
  });
  await Promise.all([...times(5, () => work("known", 1)), ...strangers]);
  assert(done.lastIndexOf("known") < 60, done.join());
});

it("rests as long as it works once the burst is used up, but not for a pause of the process", async (t) => {
  const { clock, work } = setup();
  const rests: number[] = [];
  t.mock.method(globalThis, "setTimeout", (run: () => void, ms: number) => {
    rests.push(ms);
    clock.nowMs += ms;
    run();
  });
  await Promise.all(times(9, () => work("flood", 100)));
  assert.deepEqual(rests, [100, 100, 100]);
  await Promise.all([work("paused", 60_000), work("next", 1)]);
  assert.deepEqual(rests, [100, 100, 100, 100]);
});

it("names the client whose turn it is", async () => {
  const { turns } = setup();
  const takeTurn = turns.of("HTTP input", "a");
  await takeTurn();
  assert.equal(turns.current, takeTurn);
  await nextPass();
  assert.equal(turns.current, null);
});
