/**
 * Prints the share of the agent's code that the first schedules of `npm run sim` execute. It counts lines of
 * the compiled JavaScript, without comments, imports and lines that hold only punctuation.
 */
import { readdirSync, readFileSync } from "node:fs";
import type { Profiler } from "node:inspector";
import { Session } from "node:inspector/promises";

const targetPercent = 85;
/** Folders or files of src/agent. */
const areas = {
  consensus: ["consensus/"],
  failover: ["failover/", "server/node-record.js", "server-exit.js"],
  lease: ["server/lease.js"],
  membership: ["membership/", "commands/add.js", "commands/remove.js"],
};

/** For each line of code, whether its first character was executed. */
function executedLines({ url, functions }: Omit<Profiler.ScriptCoverage, "scriptId">): boolean[] {
  const text = readFileSync(new URL(url), "utf8");
  const executed = new Uint8Array(text.length);
  const ranges = functions.flatMap((one) => one.ranges);
  // Inner ranges override the ranges that contain them.
  ranges.sort((a, b) => a.startOffset - b.startOffset || b.endOffset - a.endOffset);
  for (const { count, startOffset, endOffset } of ranges) executed.fill(Number(count > 0), startOffset, endOffset);
  return [...text.matchAll(/^( *)(?![ /*]|import ).*\w/gm)].map(
    ({ index, 1: indent = "" }) => executed[index + indent.length] === 1,
  );
}

function print(name: string, lines: readonly boolean[]): number {
  const count = lines.filter(Boolean).length;
  const percent = (100 * count) / lines.length;
  console.log(`${name.padEnd(36)} ${percent.toFixed(1)} % (${count} of ${lines.length} lines)`);
  return percent;
}

const schedules = Number(process.argv[2] ?? 200);
if (!Number.isInteger(schedules) || schedules < 1) {
  console.error("usage: npm run sim:coverage -- [number of schedules]");
  process.exit(2);
}
const session = new Session();
session.connect();
await session.post("Profiler.enable");
await session.post("Profiler.startPreciseCoverage", { detailed: true });
// Only code that is compiled after the profiler has started gets block counters.
const { simulate } = await import("../schedule/simulate.js");
for (let seed = 1; seed <= schedules; seed++) {
  const { violation } = await simulate({ seed, nodes: 3, stack: "agent" });
  if (violation !== null) throw new Error(`seed ${seed} failed`, { cause: violation });
}
const { result } = await session.post("Profiler.takePreciseCoverage");
const files = readdirSync(new URL("../../../src/agent", import.meta.url), { recursive: true, encoding: "utf8" })
  .filter((file) => file.endsWith(".ts"))
  .map((file) => file.replace(/ts$/, "js"));
for (const [area, prefixes] of Object.entries(areas)) {
  const lines = files
    .filter((file) => prefixes.some((prefix) => file.startsWith(prefix)))
    .flatMap((file) => {
      const url = new URL(`../../src/agent/${file}`, import.meta.url).href;
      const executed = executedLines(result.find((script) => script.url === url) ?? { url, functions: [] });
      print(`  ${file}`, executed);
      return executed;
    });
  if (print(area, lines) < targetPercent) process.exitCode = 1;
}
