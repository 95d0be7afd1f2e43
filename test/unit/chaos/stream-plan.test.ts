import assert from "node:assert/strict";
import { test } from "node:test";
import { Random } from "../../../simulation/engine/random.js";
import { readOptions } from "../../chaos/options.js";
import { familyOf } from "../../chaos/plan.js";
import { type Pace, planPace, planStreamFault, streamFaultNames } from "../../chaos/streams/plan.js";

test("--streams adds the stream faults and leaves out those that suspend what it checks", () => {
  const [plain, streams] = [readOptions([]), readOptions(["--streams"])];
  assert(plain !== null && streams !== null);
  assert.deepEqual([plain.streamFaults, streams.streamFaults], [[], streamFaultNames]);
  const kept: string[] = [...streams.only, ...streams.accidents];
  const left = [...plain.only, ...plain.accidents].filter((name) => !kept.includes(name));
  assert.deepEqual(left, ["modeChanges", "walLost", "fullDisk", "powerFails", "crawlingDisk", "hungDisk"]);
});

test("a fault that does not go with the load is refused", () => {
  assert.throws(() => readOptions(["--only", "recloned"]), /--only recloned needs --streams/);
  assert.throws(() => readOptions(["--streams", "--only", "fullDisk"]), /fullDisk cannot be used with --streams/);
});

test("stream faults take every second round, and the other families alternate", () => {
  const rounds = (failures: boolean, accidents: boolean, streams: boolean) =>
    [0, 1, 2, 3].map((round) => familyOf(round, { failures, accidents, streams }));
  assert.deepEqual(rounds(true, true, true), ["streams", "accidents", "streams", "failures"]);
  assert.deepEqual(rounds(true, true, false), ["accidents", "failures", "accidents", "failures"]);
  assert.deepEqual(rounds(false, false, true), ["streams", "streams", "streams", "streams"]);
  assert.deepEqual(rounds(false, false, false), [null, null, null, null]);
});

test("no stream fault is repeated while another is unused", () => {
  const used = { recloned: 1, sendersFreeze: 1, streamsCut: 1, promotedByHand: 1, sendersKilled: 1 };
  assert.equal(planStreamFault(new Random(1, 0), streamFaultNames, used), "archiveFull");
});

test("a backlog lasts into the next round, but never into a third", () => {
  const random = new Random(1, 0);
  let pace: Pace | null = null;
  const rounds = Array.from({ length: 200 }, () => {
    pace = planPace(random, null, pace);
    return pace.catchesUp ? "." : "b";
  }).join("");
  assert.match(rounds, /b/);
  assert.doesNotMatch(rounds, /bb/);
});
