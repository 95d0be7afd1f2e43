/** Runs each task in a new process. */

import { spawn } from "node:child_process";
import { existsSync } from "node:fs";
import { runtimeOptions } from "../../../postgres/server/runtime.js";
import { onLines } from "../../../storage/lines.js";
import { AgentError } from "../../errors.js";
import { unprotect } from "../oom-score.js";
import { type TaskMessage, type TaskRunner, taskWord } from "./protocol.js";

const maxErrorLength = 1000;

/** @param programFd the open file of a program that serves tasks, which an upgrade may have replaced since; null in the standalone executable */
export function inChildProcess(programFd: number | null): TaskRunner {
  return (request, { signal, onProgress }) =>
    new Promise((resolve, reject) => {
      const node = programFd !== null && existsSync(process.execPath) ? process.execPath : "/proc/self/exe";
      const script = programFd === null ? [] : [...runtimeOptions, "--preserve-symlinks-main", "/proc/self/fd/3"];
      // The arguments only identify the process. The input is sent through the pipe, because it may contain secrets.
      const child = spawn(node, [...script, taskWord, request.stateDir, request.name], {
        stdio: ["pipe", "pipe", "pipe", programFd ?? "ignore"],
      });
      unprotect(child.pid);
      let outcome: TaskMessage | undefined;
      let errors = "";
      const cancel = () => child.stdin?.end();
      const fail = (how: string) => reject(new AgentError("task-failed", `the process for "${request.name}" ${how}`));
      signal?.addEventListener("abort", cancel);
      // The streams are missing if the agent is out of file descriptors; an "error" event follows.
      child.stdin?.on("error", () => undefined).write(`${JSON.stringify(request)}\n`);
      if (child.stdout)
        onLines(child.stdout, (line) => {
          const message = parseMessage(line);
          if (message?.type === "progress") onProgress?.(message.value);
          else outcome = message ?? outcome;
        });
      child.stderr?.setEncoding("utf8").on("data", (chunk: string) => {
        errors = (errors + chunk).slice(-maxErrorLength);
      });
      child.on("error", (error) => fail(`could not be started: ${error.message}`));
      child.on("close", (status, signalName) => {
        signal?.removeEventListener("abort", cancel);
        const how = status === null ? `was terminated by ${signalName}` : `exited with status ${status}`;
        if (outcome !== undefined) resolve(outcome);
        else fail(errors.trim() === "" ? how : `${how}: ${errors.trim()}`);
      });
    });
}

/** A module that NODE_OPTIONS preloads may print lines of its own. */
function parseMessage(line: string): TaskMessage | null {
  try {
    const message = JSON.parse(line) as TaskMessage;
    return ["progress", "result", "error"].includes(message.type) ? message : null;
  } catch {
    return null;
  }
}
