import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { readOptions } from "../../../../bench/busy/options.js";

const read = (...args: string[]) => readOptions(args);

describe("bench/busy: options", () => {
  it("a later entry of --rounds overrides an earlier one, and the rest stays at 5", () => {
    const { rounds } = read("--rounds", "wal=3,patroni=4,patroni:wal=0");
    assert.deepEqual(
      [rounds("bare", "crash"), rounds("bare", "wal"), rounds("patroni", "host"), rounds("patroni", "wal")],
      [5, 3, 4, 0],
    );
  });

  it("--systems and --rows leave out all other rounds", () => {
    const { rounds } = read("--systems", "pg_replica", "--rows", "crash", "--rounds", "2,bare=4");
    assert.deepEqual([rounds("pg_replica", "crash"), rounds("pg_replica", "host"), rounds("bare", "crash")], [2, 0, 0]);
  });

  it("rejects unknown names and malformed counts", () => {
    assert.throws(() => read("--rounds", "fire=2"), /--rounds takes .*, not "fire"/);
    assert.throws(() => read("--rounds", "wal="), /--rounds takes entries such as .*, not "wal="/);
    assert.throws(() => read("--route", "dns"), /--route takes one of .*, not "dns"/);
  });
});
