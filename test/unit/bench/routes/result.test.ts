import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { errorTable, longestPauseMs, misses, type Round, routeTable } from "../../../../bench/routes/result.js";

const lostPrimary: Round = { route: "local", event: "primary", errors: 1, pauseMs: 9000 };
const lostStandby: Round = { route: "local", event: "standby", errors: 0, pauseMs: 40 };

describe("bench/routes", () => {
  it("a pause counts from the last commit before the event, and up to the end of the round", () => {
    assert.equal(longestPauseMs([0, 900, 990, 1500, 1510], 1000, 1520), 510);
    assert.equal(longestPauseMs([0, 990, 1010], 1000, 5000), 3990);
  });

  it("the local proxy must write within 9 s of a lost primary, and must not notice a lost standby", () => {
    assert.deepEqual([lostPrimary, lostStandby].flatMap(misses), []);
    assert.deepEqual(misses({ ...lostPrimary, pauseMs: 9100 }), ["a pause of 9.10 s exceeds 9.00 s"]);
    assert.deepEqual(misses({ ...lostPrimary, pauseMs: null }), ["the application did not write again"]);
    assert.deepEqual(misses({ ...lostStandby, errors: 1, pauseMs: 600 }), [
      "1 error",
      "a pause of 0.60 s exceeds 0.50 s",
    ]);
    assert.deepEqual(misses({ ...lostStandby, route: "remote", pauseMs: null }), []);
  });

  it("the table shows the errors and pauses of each event, and never takes a hanging round for a pause", () => {
    const hanging = { errors: 0, pauseMs: null };
    const rounds: Round[] = [
      lostPrimary,
      { ...lostPrimary, errors: 3, pauseMs: 8000 },
      lostStandby,
      { ...lostPrimary, route: "remote" },
      { ...lostPrimary, route: "remote", ...hanging },
      { ...lostStandby, route: "remote", ...hanging },
    ];
    const throughput = [
      { route: "local", ratios: [0.5, 0.9, 0.6] },
      { route: "remote", ratios: [0.7] },
    ] as const;
    assert.deepEqual(routeTable({ limitMs: 45_000, rounds, throughput }), [
      ["Route", "Primary's machine lost", "Standby's machine lost", "Throughput"],
      ["Local proxy", "1 to 3 errors; 8.50 s, 9.00 s", "0 errors; 0.04 s, 0.04 s", "0.60"],
      [
        "Remote proxy",
        "0 to 1 errors; **still hangs after 45 s** in 1 of 2 rounds, otherwise 9.00 s, 9.00 s",
        "0 errors; **still hangs after 45 s**",
        "0.70",
      ],
    ]);
    assert.deepEqual(errorTable({ limitMs: 45_000, rounds, throughput }).slice(1), [
      ["Local proxy", "1 to 3 errors", "0 errors", "", ""],
      [
        "Remote proxy",
        "0 to 1 errors; **still hangs after 45 s** in 1 of 2 rounds",
        "0 errors; **still hangs after 45 s**",
        "",
        "",
      ],
    ]);
  });
});
