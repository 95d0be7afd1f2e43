/**
 * The agent's rare work. Each task runs in a process of its own, so its code and garbage never stay in the agent.
 * See docs/contributing/tasks.md.
 */

import { whyNoRepository } from "../../../features/backups/tasks/clone.js";
import { backupTasks } from "../../../features/backups/tasks/table.js";
import { planClusterRestore } from "../../../features/restore/tasks/steps.js";
import { createNextAuthority, findRotationObstacles } from "../../../features/rotation/tasks/table.js";
import { checkUpgrade } from "../../../features/upgrade/tasks/check.js";
import type { CheckRequest } from "../../../features/upgrade/tasks/types.js";
import { askCandidate, inspectCandidate } from "../../../postgres/client/remote-server.js";
import type { Configured } from "../../../postgres/config/settings.js";
import { archiveLeftovers } from "../../../postgres/prepare/archive.js";
import { whyNotCopyable } from "../../../postgres/prepare/copy-check.js";
import { type NodeDirectories, whyNoRoom } from "../../../postgres/prepare/reclone-room.js";
import type { LeftoverRequest } from "../../../postgres/wal/leftover-wal.js";
import { checkCopying } from "./copying.js";
import { generationTasks } from "./generation.js";
import { operationTask } from "./operations/table.js";

export interface TaskContext {
  /** Aborted when the caller cancels the task, or the agent exits. */
  readonly signal: AbortSignal;
  /** Passes a JSON value to the caller's `onProgress`. */
  readonly progress: (value: unknown) => void;
}

/** The input and the result travel as JSON. A task limits its own waits. */
export type Task = (input: never, context: TaskContext) => Promise<unknown>;

export const tasks = {
  ...backupTasks,
  archiveLeftovers: ({ server, request }: { server: Configured; request: LeftoverRequest }, context: TaskContext) =>
    archiveLeftovers(server, request, context.signal, () => context.progress(null)),
  askCandidate: ({ dsn, command, args }: { dsn: string; command: string; args: object }) =>
    askCandidate(dsn, command, args),
  checkCopying,
  checkUpgrade: (request: CheckRequest, { signal }: TaskContext) => checkUpgrade(request, signal),
  createNextAuthority,
  findRotationObstacles,
  inspectCandidate,
  operationTask,
  planClusterRestore,
  ...generationTasks,
  whyNoRepository,
  whyNotCopyable: async ({ dsn, ...node }: NodeDirectories & { dsn: string }) =>
    (await whyNotCopyable(dsn, { isStopped: false, files: true })) ?? whyNoRoom(dsn, node),
} satisfies Record<string, Task>;
