// Runs HAProxy.
import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { writeFile } from "node:fs/promises";
import { findProgram } from "../../src/features/proxy/cli/processes/programs.js";

/** Runs until `stop`; the file is checked by HAProxy first. */
export async function startHaproxy(
  file: string,
  text: string,
  ...options: string[]
): Promise<{ readonly pid: number; readonly stop: () => Promise<void> }> {
  await writeFile(file, `${text}\n`);
  execFileSync(findProgram("haproxy"), ["-c", "-q", "-f", file], { stdio: ["ignore", "inherit", "inherit"] });
  const child: ChildProcess = spawn(findProgram("haproxy"), ["-db", "-q", "-f", file, ...options], { stdio: "ignore" });
  const ended = new Promise<void>((resolve, reject) => {
    child.on("error", reject);
    child.on("exit", () => resolve());
  });
  return {
    pid: child.pid ?? 0,
    stop: () => {
      child.kill("SIGTERM");
      return ended;
    },
  };
}
