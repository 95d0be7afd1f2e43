/** Reads simulation/seeds.txt, the schedules that once failed. */
import { readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { stacks } from "../stacks/options.js";
import type { Schedule } from "./worker.js";

/** Each line is "seed nodes [stack] # cause". The default stack is "raft". */
export function recordedSeeds(): Schedule[] {
  const path = fileURLToPath(new URL("../../../simulation/seeds.txt", import.meta.url));
  const seeds: Schedule[] = [];
  for (const [at, line] of readFileSync(path, "utf8").split("\n").entries()) {
    const text = line.replace(/#.*/, "").trim();
    if (text === "") continue;
    const match = /^(\d+)\s+(\d+)(?:\s+(\w+))?$/.exec(text);
    const stack = stacks.find((known) => known === (match?.[3] ?? "raft"));
    if (match === null || stack === undefined)
      throw new Error(`${path}:${at + 1}: expected "seed nodes [${stacks.join("|")}]", found "${text}"`);
    seeds.push({ seed: Number(match[1]), nodes: Number(match[2]), stack });
  }
  return seeds;
}
