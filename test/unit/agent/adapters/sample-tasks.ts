import { setTimeout as sleep } from "node:timers/promises";
import type { Task } from "../../../../src/agent/adapters/tasks/features.js";
import { CommandError } from "../../../../src/agent/errors.js";

export const sampleTasks: Readonly<Record<string, Task>> = {
  echo: async (input) => input,
  pid: async () => process.pid,
  refuse: () => Promise.reject(new CommandError("busy", "no", "Wait.")),
  wait: (_, { signal, progress }) => {
    progress("waiting");
    return sleep(60_000, null, { signal }).finally(() => progress("cleaned up"));
  },
};
