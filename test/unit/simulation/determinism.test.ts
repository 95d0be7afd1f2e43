/** A schedule is its seed: nothing of the machine, the process or an earlier schedule may leak into it. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { clusterSize } from "../../../simulation/runner/worker.js";
import type { Scenario } from "../../../simulation/scenarios/script.js";
import { simulate } from "../../../simulation/schedule/simulate.js";
import type { Stack } from "../../../simulation/stacks/options.js";
import { test } from "../../support/eager-test.js";

interface Case {
  readonly seed: number;
  readonly nodes: number;
  readonly stack: Stack;
}

const cases: Case[] = [];
for (const nodes of [1, 3, 5, 7]) {
  for (const stack of ["raft", "agent"] as const) {
    if (nodes !== 3 && stack !== "raft") continue;
    for (let seed = 40; seed < 42; seed++) cases.push({ seed, nodes, stack });
  }
}

async function outcome(one: Case): Promise<number[]> {
  const { hash, events, simulatedMs } = await simulate(one);
  return [hash, events, simulatedMs];
}

test("the same seeds give the same runs in another process, in another order", async () => {
  const here = [];
  for (const one of cases) here.push(await outcome(one));
  const module = new URL("../../../simulation/schedule/simulate.js", import.meta.url).href;
  const program =
    `import { simulate } from ${JSON.stringify(module)};` +
    `const cases = ${JSON.stringify(cases)};` +
    "const run = async (one) => { const { hash, events, simulatedMs } = await simulate(one); return [hash, events, simulatedMs]; };" +
    "const all = []; for (const one of cases.reverse()) all.unshift(await run(one)); console.log(JSON.stringify(all));";
  const output = execFileSync(process.execPath, ["--input-type=module", "--eval", program], { encoding: "utf8" });
  assert.deepEqual(JSON.parse(output), here);
});

test("the seed chooses the size of the cluster, the first of a list most often", () => {
  const counts = new Map<number, number>();
  for (let seed = 1; seed <= 2000; seed++) {
    const size = clusterSize(seed, [3, 5, 7]);
    assert.equal(clusterSize(seed, [3, 5, 7]), size);
    counts.set(size, (counts.get(size) ?? 0) + 1);
  }
  const share = (size: number): number => (counts.get(size) ?? 0) / 2000;
  assert.ok(Math.abs(share(3) - 0.6) < 0.05 && Math.abs(share(5) - 0.3) < 0.05 && Math.abs(share(7) - 0.1) < 0.05);
  assert.equal(clusterSize(5, [9]), 9);
});

test("more draws in one kind of event change neither the times nor the choices of a fault", async () => {
  async function faultsWith(pollEveryMs: number): Promise<number[][]> {
    const faults: number[][] = [];
    const run: Scenario["run"] = async ({ world, cluster }) => {
      world.repeat("a poll", pollEveryMs, () => cluster.delay(1));
      world.repeat("a fault", 200, () => faults.push([world.nowMs, cluster.random.next(), world.crashRandom.next()]));
      await new Promise<void>((resolve) => world.after(5000, "end", resolve));
    };
    await simulate({ seed: 1, nodes: 3, scenario: { name: "", text: "", run } });
    return faults.slice(0, 10);
  }
  const faults = await faultsWith(300);
  assert.equal(faults.length, 10);
  assert.deepEqual(await faultsWith(250), faults);
});
