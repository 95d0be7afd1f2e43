/** Runs a hook through the shell. A hook that times out or is canceled is killed with its process group. */

import { type ChildProcess, spawn } from "node:child_process";
import { existsSync } from "node:fs";
import { describeError } from "../../control/errors.js";
import { formatToken } from "../../control/values/token.js";
import type { HookCall } from "../environment.js";
import { unprotectShell } from "./oom-score.js";

/** How long to wait for a killed hook to exit. */
const killWaitMs = 500;
const timeoutProgram = "/usr/bin/timeout";
/** Lets a running agent end the hook first, and report why. */
const orphanGraceMs = 2000;
const maxOutputLength = 1000;
/** The shell's exit codes for a command that is not executable or not found. */
const notRunCodes: ReadonlySet<number> = new Set([126, 127]);

export async function runHook({ command, role, nodeName, token, timeoutMs, signal }: HookCall): Promise<string | null> {
  const tokenText = formatToken(token);
  try {
    const [program, args] = limitedShell(
      ["-c", `${unprotectShell()}${command} "$@"`, "pg_replica", role, nodeName, tokenText],
      timeoutMs,
    );
    const child = spawn(program, args, {
      stdio: ["ignore", "pipe", "pipe"],
      // A separate process group, so that the hook's children can be killed with it.
      detached: true,
      env: { ...process.env, PG_REPLICA_ROLE: role, PG_REPLICA_NODE: nodeName, PG_REPLICA_TOKEN: tokenText },
    });
    return await awaitExit(child, timeoutMs, signal);
  } catch (error) {
    return `could not be run: ${describeError(error)}`;
  }
}

/** The agent exits with its server, often just after it has started a hook. The time limit must outlast it. */
function limitedShell(args: string[], timeoutMs: number): [program: string, args: string[]] {
  if (!existsSync(timeoutProgram)) return ["/bin/sh", args];
  return [timeoutProgram, ["-s", "KILL", String(Math.ceil((timeoutMs + orphanGraceMs) / 1000)), "/bin/sh", ...args]];
}

function awaitExit(child: ChildProcess, timeoutMs: number, signal?: AbortSignal): Promise<string | null> {
  return new Promise((resolve) => {
    let output = "";
    let killedBecause: string | null = null;
    const collect = (chunk: Buffer) => {
      if (output.length < maxOutputLength) output += chunk.toString("utf8").slice(0, maxOutputLength - output.length);
    };
    const finish = (failure: string | null) => {
      clearTimeout(timer);
      resolve(failure === null || output.trim() === "" ? failure : `${failure}: ${output.trim()}`);
    };
    const kill = (why: string) => {
      killedBecause = why;
      const problem = killGroup(child) ?? "did not exit when killed";
      clearTimeout(timer);
      // A process in uninterruptible sleep, for example on a dead file server, survives SIGKILL.
      timer = setTimeout(() => finish(`${why} and ${problem}`), killWaitMs);
    };
    let timer = setTimeout(() => kill(`timed out after ${timeoutMs} ms`), timeoutMs);
    signal?.addEventListener("abort", () => kill("was canceled"));
    // The streams are missing if the agent is out of file descriptors; an "error" event follows.
    child.stdout?.on("data", collect);
    child.stderr?.on("data", collect);
    child.on("error", (error) => finish(`could not be run: ${error.message}`));
    child.on("exit", (code, signalName) => finish(killedBecause ?? describeExit(code, signalName)));
  });
}

function describeExit(code: number | null, signalName: string | null): string | null {
  if (code === 0) return null;
  if (code === null) return `was terminated by ${signalName}`;
  return notRunCodes.has(code) ? `could not be run (exit code ${code})` : `exited with ${code}`;
}

/** Returns why the group could not be killed, for example because it runs as another user through sudo. */
function killGroup(child: ChildProcess): string | null {
  if (child.pid === undefined) return null;
  try {
    process.kill(-child.pid, "SIGKILL");
    return null;
  } catch (error) {
    return `could not be killed (${describeError(error)})`;
  }
}
