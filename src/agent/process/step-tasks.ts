/** Runs the tasks of operations in the agent's task processes. */
import type { AgentHandle, RunStepTask } from "../environment.js";
import type { StepTaskNews } from "./tasks/operation.js";
import type { RunTask } from "./tasks/protocol.js";

export function stepTasks({ config, log }: Pick<AgentHandle, "config" | "log">, runTask: RunTask): RunStepTask {
  return (call, signal, onProgress) =>
    runTask(
      "operationTask",
      { ...call, config: { ...config(), markerKey: "" } },
      {
        signal,
        onProgress(value) {
          const news = value as StepTaskNews;
          if ("log" in news) log[news.level](news.log);
          else onProgress(news.progress);
        },
      },
    );
}
