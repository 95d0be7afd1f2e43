/** Reads simulation/seeds.txt, the schedules of the Raft-only stack that once failed. */
import { readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import type { Schedule } from "./worker.js";

/** Each line is "seed nodes # cause". */
export function recordedSeeds(): Schedule[] {
  const path = fileURLToPath(new URL("../../../simulation/seeds.txt", import.meta.url));
  const seeds: Schedule[] = [];
  for (const [at, line] of readFileSync(path, "utf8").split("\n").entries()) {
    const text = line.replace(/#.*/, "").trim();
    if (text === "") continue;
    const match = /^(\d+)\s+(\d+)$/.exec(text);
    if (match === null) throw new Error(`${path}:${at + 1}: expected "seed nodes", found "${text}"`);
    seeds.push({ seed: Number(match[1]), nodes: Number(match[2]), stack: "raft" });
  }
  return seeds;
}
