import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { configuredRate, parseRate } from "../../../../src/cli/options/rate.js";

describe("a transfer rate", () => {
  it("accepts units and defaults to kilobytes", () => {
    const read = ["0", "32", "32kB", "50MB", " 50 MB ", "0.5MB", "1GB", "65536B", "50M", "50mb", "50MB/s"].map(
      parseRate,
    );
    assert.deepEqual(read, [0, 32, 32, 51_200, 51_200, 512, 1_048_576, 64, 51_200, 51_200, 51_200]);
  });

  it("is rejected if it is ambiguous or outside pg_basebackup's range", () => {
    for (const text of ["", "31", "31kB", "2GB", "-1", "50Mb/s", "100B", "fast", "1e3"])
      assert.equal(parseRate(text), null, text);
  });

  it("in the configuration is rejected with the parameter's name", () => {
    assert.equal(configuredRate(""), 0, "not set");
    assert.throws(() => configuredRate("31"), { code: "bad-setting", message: /pg_replica\.rebuild_max_rate": "31"/ });
  });
});
