/** Runs each task in a new process, except that those of a series share one. */

import { type ChildProcess, spawn } from "node:child_process";
import { existsSync } from "node:fs";
import { runtimeOptions } from "../../../postgres/server/runtime.js";
import { onLines } from "../../../storage/lines.js";
import { AgentError } from "../../errors.js";
import { unprotect } from "../oom-score.js";
import { type TaskMessage, type TaskOptions, type TaskRequest, type TaskRunner, taskWord } from "./protocol.js";

const maxErrorLength = 1000;
/** How long a process waits for the next task of a series. */
const seriesGapMs = 2000;

/** @param programFd the open file of a program that serves tasks, which an upgrade may have replaced since; null in the standalone executable */
export function inChildProcess(programFd: number | null): TaskRunner {
  let waiting: { readonly child: TaskProcess; readonly timer: NodeJS.Timeout } | null = null;
  const takeWaiting = (): TaskProcess | undefined => {
    const { child, timer } = waiting ?? {};
    clearTimeout(timer);
    waiting = null;
    return child;
  };
  const dismiss = () => takeWaiting()?.end();
  return async (request, options) => {
    const kept = request.isInSeries ? takeWaiting() : undefined;
    const child = kept?.isUsable ? kept : new TaskProcess(programFd, request);
    const outcome = await child.run(request, options);
    if (child.isUsable) {
      dismiss();
      waiting = { child, timer: setTimeout(dismiss, seriesGapMs) };
    }
    return outcome;
  };
}

class TaskProcess {
  /** False once the process has ended, or has been told to. */
  isUsable = true;
  readonly #child: ChildProcess;
  /** Resolves with how the process ended. */
  readonly #ended: Promise<string>;
  #onMessage: (message: TaskMessage) => void = () => undefined;

  constructor(programFd: number | null, { stateDir, name }: TaskRequest) {
    const node = programFd !== null && existsSync(process.execPath) ? process.execPath : "/proc/self/exe";
    const script = programFd === null ? [] : [...runtimeOptions, "--preserve-symlinks-main", "/proc/self/fd/3"];
    // The arguments only identify the process. The input is sent through the pipe, because it may contain secrets.
    const child = spawn(node, [...script, taskWord, stateDir, name], {
      stdio: ["pipe", "pipe", "pipe", programFd ?? "ignore"],
    });
    this.#child = child;
    unprotect(child.pid);
    let errors = "";
    // The streams are missing if the agent is out of file descriptors; an "error" event follows.
    child.stdin?.on("error", () => undefined);
    if (child.stdout)
      onLines(child.stdout, (line) => {
        const message = parseMessage(line);
        if (message !== null) this.#onMessage(message);
      });
    child.stderr?.setEncoding("utf8").on("data", (chunk: string) => {
      errors = (errors + chunk).slice(-maxErrorLength);
    });
    this.#ended = new Promise<string>((resolve) => {
      child.on("error", (error) => resolve(`could not be started: ${error.message}`));
      child.on("close", (status, signalName) => {
        const how = status === null ? `was terminated by ${signalName}` : `exited with status ${status}`;
        resolve(errors.trim() === "" ? how : `${how}: ${errors.trim()}`);
      });
    }).finally(() => {
      this.isUsable = false;
    });
  }

  /** Cancels the task, if one is running. */
  readonly end = (): void => {
    this.isUsable = false;
    this.#child.stdin?.end();
  };

  /** Settles when the process has ended, or earlier if it waits for the next task of a series. */
  run(request: TaskRequest, { signal, onProgress }: TaskOptions): Promise<TaskMessage> {
    signal?.addEventListener("abort", this.end);
    return new Promise<TaskMessage>((resolve, reject) => {
      let outcome: TaskMessage | undefined;
      this.#onMessage = (message) => {
        if (message.type === "progress") return onProgress?.(message.value);
        outcome = message;
        if (message.type === "result" && request.isInSeries && this.isUsable) resolve(message);
      };
      void this.#ended.then((how) => {
        if (outcome !== undefined) resolve(outcome);
        else reject(new AgentError("task-failed", `the process for "${request.name}" ${how}`));
      });
      this.#child.stdin?.write(`${JSON.stringify(request)}\n`);
    }).finally(() => signal?.removeEventListener("abort", this.end));
  }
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
