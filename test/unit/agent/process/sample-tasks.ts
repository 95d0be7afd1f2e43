import { setTimeout as sleep } from "node:timers/promises";
import { CommandError } from "../../../../src/agent/errors.js";
import type { Task } from "../../../../src/agent/process/tasks/features.js";

export const sampleTasks: Readonly<Record<string, Task>> = {
  echo: async (input) => input,
  refuse: () => Promise.reject(new CommandError("busy", "no", "Wait.")),
  wait: (_, { signal, progress }) => {
    progress("waiting");
    return sleep(60_000, null, { signal }).finally(() => progress("cleaned up"));
  },
};
