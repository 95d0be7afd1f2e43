import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { configuredRate, parseRate } from "../../../../src/cli/setup/rate.js";

describe("the rate of a copy", () => {
  it("is read as PostgreSQL reads a size, in kilobytes when nothing is said", () => {
    const read = ["0", "32", "32kB", "50MB", " 50 MB ", "0.5MB", "1GB", "65536B"].map(parseRate);
    assert.deepEqual(read, [0, 32, 32, 51_200, 51_200, 512, 1_048_576, 64]);
  });

  it("is none outside of what pg_basebackup takes", () => {
    for (const text of ["", "31", "31kB", "2GB", "-1", "50mb", "fast", "1e3"])
      assert.equal(parseRate(text), null, text);
  });

  it("of the configuration is refused with the setting's name and what to write", () => {
    assert.equal(configuredRate(""), 0, "not set");
    assert.throws(() => configuredRate("31"), { code: "bad-setting", message: /pg_replica\.rebuild_max_rate is "31"/ });
  });
});
