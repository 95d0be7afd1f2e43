/**
 * The agent's rare work. Each task runs in a process of its own, so its code and garbage never stay in the agent.
 * See docs/contributing/tasks.md.
 */

import { whyNoRepository } from "../../../postgres/backups/clone.js";
import { askCandidate, inspectCandidate } from "../../../postgres/client/remote-server.js";
import type { Configured } from "../../../postgres/config/settings.js";
import { archiveLeftovers } from "../../../postgres/prepare/archive.js";
import { whyNotCopyable } from "../../../postgres/prepare/copy-check.js";
import { type NodeDirectories, whyNoRoom } from "../../../postgres/prepare/reclone-room.js";
import { checkUpgrade } from "../../../postgres/upgrade/check.js";
import type { CheckRequest } from "../../../postgres/upgrade/types.js";
import type { LeftoverRequest } from "../../../postgres/wal/leftover-wal.js";
import { backupTasks } from "./backups.js";
import { checkCopying } from "./copying.js";
import { generationTasks } from "./generation.js";
import { planClusterRestore } from "./operations/restore.js";
import { operationTask } from "./operations/table.js";
import { createNextAuthority, findRotationObstacles } from "./rotation.js";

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
