// Runs HAProxy.
import assert from "node:assert/strict";
import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { existsSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";

const directories = [...(process.env.PATH ?? "").split(":"), "/usr/sbin"];

function program(): string {
  const found = directories.map((directory) => join(directory, "haproxy")).find((path) => existsSync(path));
  assert(found !== undefined, "no haproxy in PATH: run scripts/test.sh, or apt-get install haproxy");
  return found;
}

/** Runs until `stop`; the file is checked by HAProxy first. */
export async function startHaproxy(
  file: string,
  text: string,
  ...options: string[]
): Promise<{ readonly pid: number; readonly stop: () => Promise<void> }> {
  await writeFile(file, `${text}\n`);
  execFileSync(program(), ["-c", "-q", "-f", file], { stdio: ["ignore", "inherit", "inherit"] });
  const child: ChildProcess = spawn(program(), ["-db", "-q", "-f", file, ...options], { stdio: "ignore" });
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
