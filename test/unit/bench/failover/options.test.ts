import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { readOptions } from "../../../../bench/failover/options.js";

const read = (...args: string[]) => readOptions(args);

describe("bench/failover: options", () => {
  it("takes several causes, and refuses one that it does not know", () => {
    assert.deepEqual(read("--cause", "switchover,host").causes, ["host", "switchover"]);
    assert.throws(() => read("--cause", "host,fire"), /--cause takes .*, not "fire"/);
  });

  it("compares sizes by a killed postmaster, and with nothing else in the same run", () => {
    assert.deepEqual(read("--sizes").causes, ["postmaster"]);
    assert.throws(() => read("--sizes", "--nodes", "5"), /--sizes has its own sizes/);
    assert.throws(() => read("--sizes", "--cause", "disk"), /cannot be combined with --sizes/);
  });

  it("rejects invalid cluster sizes and timeouts", () => {
    assert.throws(() => read("--nodes", "2"), /--nodes takes a number from 3 to 9/);
    assert.throws(() => read("--failover-timeout-ms", "499"), /--failover-timeout-ms takes a number from 500/);
  });
});
