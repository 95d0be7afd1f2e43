// Runs one prepare in a process of its own, so that a test can kill it. Argument: a JSON `DriverInput`.
import { readFileSync } from "node:fs";
import { prepare } from "../../../src/postgres/prepare/prepare.js";
import { migrateNode } from "../../../src/storage/index.js";

export interface DriverInput {
  readonly pgdata: string;
  readonly stateDir: string;
  readonly bindir: string;
  readonly user: { readonly uid: number; readonly gid: number } | null;
  readonly sourceDeadlineMs: number;
  readonly serverDeadlineMs: number;
  /** Ends the whole process group right after this step. */
  readonly killAt: string | null;
  /** The same after so many steps, counted from 1. */
  readonly killAtStep: number | null;
  /** Ends this process, or "tool": the tool that runs, when the rewind shows its first progress. */
  readonly killInRewind: number | "tool" | null;
  /** Ends this process when a full copy shows its first progress; the copy is slow then. */
  readonly killInCopy: number | null;
  readonly maxRateKb?: number;
}

const input = JSON.parse(process.argv[2] ?? "") as DriverInput;
if (input.user !== null) {
  process.setgroups?.([input.user.gid]);
  process.setgid?.(input.user.gid);
  process.setuid?.(input.user.uid);
}
process.chdir("/");

let steps = 0;
let inRewind = input.killInRewind;

function rewinding(): void {
  if (inRewind === null) return;
  const tools = () => readFileSync(`/proc/self/task/${process.pid}/children`, "utf8").trim().split(" ").map(Number);
  for (const pid of inRewind === "tool" ? tools() : [inRewind]) process.kill(pid, "SIGKILL");
  inRewind = null;
}

let inCopy = input.killInCopy;

function copying(): void {
  if (inCopy !== null) process.kill(inCopy, "SIGKILL");
  inCopy = null;
}

try {
  await migrateNode(input);
  const outcome = await prepare({
    pgdata: input.pgdata,
    stateDir: input.stateDir,
    bindir: input.bindir,
    sourceDeadlineMs: input.sourceDeadlineMs,
    giveUpAfterMs: input.sourceDeadlineMs,
    serverDeadlineMs: input.serverDeadlineMs,
    maxRateKb: input.maxRateKb ?? (input.killInCopy === null ? 0 : 16_384),
    log: (level, message) => console.error(`${level}: ${message}`),
    onProgress: (step) => {
      if (step === "rewind") rewinding();
      else if (step === "re-clone") copying();
    },
    onStep: (name) => {
      console.error(`step: ${name}`);
      steps += 1;
      if (name === input.killAt || steps === input.killAtStep) process.kill(-process.pid, "SIGKILL");
    },
  });
  console.log(JSON.stringify(outcome));
} catch (error) {
  const code = error instanceof Error && "code" in error ? error.code : "";
  console.error(`failed: ${String(code)} ${error instanceof Error ? error.message : String(error)}`);
  process.exitCode = 1;
}
