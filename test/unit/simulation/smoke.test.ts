import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { describe, test } from "node:test";
import { fileURLToPath } from "node:url";
import { runSchedule } from "../../../simulation/engine/world.js";
import { failing, failureReport } from "../../../simulation/runner/report.js";

async function runSeeds(nodes: number, from: number, count: number): Promise<void> {
  for (let seed = from; seed < from + count; seed++) {
    const { violation } = runSchedule({ seed, nodes });
    if (violation !== null) assert.fail(await failureReport(failing(seed, nodes)));
  }
}

describe("simulated schedules break no invariant and recover after the faults", () => {
  for (const [nodes, count] of [
    [1, 20],
    [3, 100],
    [5, 40],
  ] as const) {
    test(`${count} schedules of ${nodes} nodes`, () => runSeeds(nodes, 10_000, count));
  }
});

describe("a schedule is decided by its seed alone", () => {
  test("another seed gives another run", () => {
    assert.notEqual(runSchedule({ seed: 1, nodes: 3 }).hash, runSchedule({ seed: 2, nodes: 3 }).hash);
  });
});

describe("the command line", () => {
  test("refuses what it does not understand with exit status 2 and its usage", () => {
    const main = fileURLToPath(new URL("../../../simulation/main.js", import.meta.url));
    assert.throws(
      () => execFileSync(process.execPath, [main, "--nodes", "three"], { encoding: "utf8", stdio: "pipe" }),
      (error: { status?: number; stderr?: string }) => error.status === 2 && /--nodes must be/.test(error.stderr ?? ""),
    );
  });
});
