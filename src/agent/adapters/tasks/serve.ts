/** The task's side of `protocol.ts`. Standard input stays open for as long as the agent wants the result. */

import { setTimeout as sleep } from "node:timers/promises";
import { describeError } from "../../../control/errors.js";
import { useLibpqOf } from "../../../postgres/client/libpq.js";
import { endAtOnce, runningPids, seesSameFile, statFields, titleOf } from "../../../postgres/os/processes.js";
import { onLines } from "../../../storage/lines.js";
import type { Task, TaskContext } from "./features.js";
import { type TaskMessage, type TaskRequest, taskWord } from "./protocol.js";

/** How long a canceled or abandoned task may take to clean up. */
const cleanupMs = 10_000;

type FindTask = (name: string) => Promise<Task | undefined>;

export function serveTask(findTask: FindTask): void {
  const wanted = new AbortController();
  const send = (message: TaskMessage, then?: () => void) => process.stdout.write(`${JSON.stringify(message)}\n`, then);
  process.stdout.on("error", () => undefined);
  let isBusy = false;
  // Each request is one line.
  onLines(process.stdin, async (line) => {
    isBusy = true;
    const request = JSON.parse(line) as TaskRequest;
    useLibpqOf(request.bindir);
    const progress = (value: unknown) => void send({ type: "progress", value });
    const outcome = await perform(findTask, request, { signal: wanted.signal, progress });
    isBusy = !request.isInSeries || outcome.type !== "result" || wanted.signal.aborted;
    send(outcome, isBusy ? () => process.exit(0) : undefined);
  });
  process.stdin.once("end", () => {
    if (!isBusy) return void process.stdout.write("", () => process.exit(0));
    wanted.abort();
    setTimeout(() => process.exit(1), cleanupMs).unref();
  });
}

/** Never rejects. */
async function perform(
  findTask: FindTask,
  { name, input, stateDir }: TaskRequest,
  context: TaskContext,
): Promise<TaskMessage> {
  try {
    const task = await findTask(name);
    if (task === undefined) throw new Error(`task "${name}" does not exist`);
    await endAbandonedTasks(stateDir, context.signal);
    return { type: "result", value: await task(input as never, context) };
  } catch (error) {
    const fields = Object.entries(error instanceof Error ? error : {}).filter(([, value]) => typeof value !== "object");
    const named = { name: error instanceof Error ? error.name : "Error", message: describeError(error) };
    return { type: "error", value: { ...Object.fromEntries(fields), ...named } };
  }
}

/** A task that is stopped or blocked in a system call cannot enforce its own time limit, so it is killed after `graceMs`. */
export async function endAbandonedTasks(stateDir: string, signal: AbortSignal, graceMs = cleanupMs): Promise<void> {
  const killAt = performance.now() + graceMs;
  for (const pid of runningPids().filter((pid) => isAbandoned(pid, stateDir))) {
    while (isAbandoned(pid, stateDir)) {
      if (performance.now() > killAt + cleanupMs)
        throw new Error(`process ${pid}, a task of the previous agent, does not end; check for a stalled file system`);
      if (performance.now() > killAt) endAtOnce(pid);
      await sleep(50, null, { signal });
    }
  }
}

/** True for a task of this node's previous agent, which may still be changing the same files. */
function isAbandoned(pid: number, stateDir: string): boolean {
  if (!titleOf(pid).includes(` ${taskWord} ${Buffer.from(stateDir).toString("latin1")} `)) return false;
  return Number(statFields(pid)?.[1]) !== process.ppid && seesSameFile(pid, stateDir);
}
