/**
 * The agent's rare work. Each task runs in a process of its own, so its code and garbage never stay in the agent.
 * See docs/contributing/tasks.md.
 */

import { findArchivedTimelines, findUnfetchedWal } from "../../../postgres/checks/archive.js";
import { askCandidate, inspectCandidate } from "../../../postgres/client/remote-server.js";
import type { Configured } from "../../../postgres/config/settings.js";
import { switchBinaries } from "../../../postgres/generation/binaries.js";
import { removeRemains, type SwapOptions, swapData } from "../../../postgres/generation/swap.js";
import { archiveLeftovers } from "../../../postgres/prepare/archive.js";
import { whyNotClonable } from "../../../postgres/prepare/clone-check.js";
import { type NodeDirectories, whyNoRoom } from "../../../postgres/prepare/reclone-room.js";
import type { LeftoverRequest } from "../../../postgres/wal/leftover-wal.js";
import { checkCloning } from "./cloning.js";
import type { Task, TaskContext } from "./features.js";
import { loadFeatureTasks } from "./features.js";
import { operationTask } from "./operation.js";
import { checkUpstream } from "./upstream.js";

const tasks = {
  archiveLeftovers: ({ server, request }: { server: Configured; request: LeftoverRequest }, context: TaskContext) =>
    archiveLeftovers(server, request, context.signal, () => context.progress(null)),
  askCandidate: ({ dsn, command, args }: { dsn: string; command: string; args: object }) =>
    askCandidate(dsn, command, args),
  checkCloning,
  checkUpstream,
  findArchivedTimelines,
  findUnfetchedWal,
  inspectCandidate,
  operationTask,
  useBinaries: async ({ pgdata, major, known }: { pgdata: string; major: number; known: string[] }) =>
    switchBinaries(pgdata, major, known),
  swapData: (options: SwapOptions) => swapData(options),
  removeRemains,
  whyNotClonable: async ({ dsn, ...node }: NodeDirectories & { dsn: string }) =>
    (await whyNotClonable(dsn, { isStopped: false, files: true })) ?? whyNoRoom(dsn, node),
} satisfies Record<string, Task>;

type CoreTasks = typeof tasks;

/** Each feature adds its own. */
export interface Tasks extends CoreTasks {}

/** Loads the features' tasks only if it must, because that takes longer than most tasks. */
export async function findTask(name: string): Promise<Task | undefined> {
  const own: Readonly<Record<string, Task>> = tasks;
  return own[name] ?? (await loadFeatureTasks()).find((feature) => name in feature.tasks)?.tasks[name];
}
