/** Runs tasks in this process, for a program that contains their code anyway. */

import type { Task } from "./features.js";
import { perform, type TaskRunner } from "./protocol.js";

export function inThisProcess(table: () => Promise<Readonly<Record<string, Task>>>): TaskRunner {
  return async (request, { signal = new AbortController().signal, onProgress }) => {
    const progress = (value: unknown) => onProgress?.(throughJson({ value }).value);
    return throughJson(await perform(await table(), throughJson(request), { signal, progress }));
  };
}

/** Values change here as they would on their way to another process. */
function throughJson<T>(value: T): T {
  return JSON.parse(JSON.stringify(value));
}
