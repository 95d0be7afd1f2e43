import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { readOptions } from "../../../../bench/failover/options.js";

const read = (...args: string[]) => readOptions(args);

describe("bench/failover: options", () => {
  it("takes several causes, and refuses one that it does not know", () => {
    assert.deepEqual(read("--cause", "switchover,host").causes, ["host", "switchover"]);
    assert.throws(() => read("--cause", "host,fire"), /--cause takes .*, not "fire"/);
  });

  it("uses quorum mode, as the product does, unless --async is given", () => {
    assert.deepEqual([read().quorum, read("--async").quorum], [true, false]);
  });

  it("rejects invalid cluster sizes and timeouts", () => {
    assert.throws(() => read("--nodes", "2"), /--nodes takes a number from 3 to 9/);
    assert.throws(() => read("--failover-timeout-ms", "499"), /--failover-timeout-ms takes a number from 500/);
  });
});
