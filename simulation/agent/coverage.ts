/**
 * Prints the share of the agent's code that the first schedules of `npm run sim -- --stack agent` execute. It counts lines of
 * the compiled JavaScript, without comments, imports and lines that hold only punctuation.
 */
import { readFileSync } from "node:fs";
import type { Profiler } from "node:inspector";
import { Session } from "node:inspector/promises";

const targetPercent = 85;
const areas = {
  consensus: [
    "src/agent/consensus/raft-driver.js",
    "src/agent/consensus/raft-settings.js",
    "src/agent/consensus/state-machine.js",
    "src/agent/consensus/proposer.js",
    "src/agent/consensus/command-gate.js",
    "src/agent/consensus/read-barrier.js",
    "src/agent/consensus/startup-wait.js",
  ],
  failover: [
    "src/agent/components.js",
    "src/agent/peers/router.js",
    "src/agent/failover/leader-loop.js",
    "src/agent/failover/reconciler.js",
    "src/agent/failover/pledge.js",
    "src/agent/failover/promote.js",
    "src/agent/failover/follow.js",
    "src/agent/failover/switchover.js",
    "src/agent/server/shutdown.js",
    "src/agent/failover/server-exit.js",
    "src/agent/failover/exit-proof.js",
    "src/agent/failover/leadership-transfer.js",
    "src/agent/failover/exit-notice.js",
    "src/agent/failover/node-record.js",
    "src/agent/failover/rejoin-note.js",
    "src/agent/server/monitor.js",
    "src/agent/server/sync-standbys.js",
  ],
  lease: ["src/agent/failover/lease.js"],
  membership: [
    "src/agent/membership/bootstrap.js",
    "src/agent/membership/invitation.js",
    "src/agent/membership/member-record.js",
    "src/agent/commands/remove.js",
    "src/agent/membership/split-brain.js",
  ],
};

/** For each line of code, whether its first character was executed. */
function executedLines({ url, functions }: Profiler.ScriptCoverage): boolean[] {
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
  console.log(`${name.padEnd(12)} ${percent.toFixed(1)} % (${count} of ${lines.length} lines)`);
  return percent;
}

const schedules = Number(process.argv[2] ?? 100);
if (!Number.isInteger(schedules) || schedules < 1) {
  console.error("usage: npm run sim:coverage -- [number of schedules]");
  process.exit(2);
}
const session = new Session();
session.connect();
await session.post("Profiler.enable");
await session.post("Profiler.startPreciseCoverage", { detailed: true });
// Only code that is compiled after the profiler has started gets block counters.
const { simulate } = await import("../engine/world.js");
for (let seed = 1; seed <= schedules; seed++) {
  const { violation } = await simulate({ seed, nodes: 3, stack: "agent" });
  if (violation !== null) throw new Error(`seed ${seed} failed`, { cause: violation });
}
const { result } = await session.post("Profiler.takePreciseCoverage");
const all = Object.entries(areas).flatMap(([area, files]) => {
  const lines = files.flatMap((file) => {
    const script = result.find(({ url }) => url.endsWith(file));
    if (script === undefined) throw new Error(`the simulator did not load ${file}`);
    return executedLines(script);
  });
  print(area, lines);
  return lines;
});
process.exitCode = print("total", all) >= targetPercent ? 0 : 1;
