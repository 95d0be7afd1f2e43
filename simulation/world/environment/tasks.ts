/** The tasks that restores and upgrades run on a node. A task that is not listed only takes time. */

import type { RunStepTask, TaskCall } from "../../../src/agent/environment.js";
import { sleep } from "../../../src/agent/runtime/clock.js";
import { finalLsn } from "../../../src/control/generation/rules.js";
import type { Facts } from "../../../src/control/state/operations/record.js";
import type { Restored } from "../../../src/features/restore/tasks/types.js";
import type { Converted } from "../../../src/features/upgrade/tasks/types.js";
import type { RejoinIntent } from "../../../src/lifecycle/order.js";
import type { AgentProcess } from "../agent/agent-process.js";
import type { AgentHost } from "../agent/host.js";
import { Branch, branchAt, toLsn } from "../postgres/wal.js";
import { onFiles } from "./data-directory.js";

type Task = (process: AgentProcess, call: TaskCall) => Facts;

const restore: Record<string, Task> = {
  /** The copy has no marker, because the backup may be from a former cluster. */
  stage({ host, id }, { plan, input }): Restored {
    const target = plan?.kind === "restore" ? host.cluster.backups.get(plan.source.backup.label) : undefined;
    if (target === undefined) throw new Error("there is no such backup");
    const timeline = Number(input.aboveTimeline) + 1;
    const branch = new Branch(branchAt(target.branch, target.at), target.at, timeline, id, { marker: null });
    branch.end += 2;
    host.staged.copy = { branch, end: branch.end };
    return { timeline, forkLsn: toLsn(target.at), endLsn: toLsn(branch.end), lastCommitAt: null, warnings: [] };
  },
  archive: () => ({ problem: null }),
  verify({ host: { staged } }, { input }) {
    if (staged.copy === null || toLsn(staged.copy.end) !== input.endLsn) throw new Error("the restored data is gone");
    return {};
  },
};

const noChores = () => ({ messages: [], warnings: [] });

const majorUpgrade: Record<string, Task> = {
  /** The new WAL shares no record with the old, but the marker is carried over. pg_upgrade also starts the old server. */
  convert(process, { plan, operation, input }): Converted {
    const { host, id } = process;
    process.require(process.isBlocked, "swap-under-server", "runs pg_upgrade although its server may start");
    if (plan?.kind !== "majorUpgrade" || !host.stoppedAsPrimary || host.shutdownAt === null)
      throw new Error("the server has not shut down cleanly");
    host.flushed = host.shutdownAt = host.append();
    const database = { systemIdentifier: String(operation + 1), major: plan.to };
    const timeline = Number(input.timeline);
    const branch = new Branch(host.cluster.root, 0, timeline, id, { marker: host.markerToken, database });
    branch.end = host.flushed + 2;
    host.staged.copy = { branch, end: branch.end, source: { branch: host.branch, at: host.flushed } };
    host.staged.isLinked = true;
    const { systemIdentifier } = database;
    return { systemIdentifier, timeline, forkLsn: toLsn(host.flushed), endLsn: toLsn(branch.end), carriedSlots: [] };
  },
  stage({ host, state }) {
    const primary = host.cluster.processes[state.lastGranted?.holder ?? 0]?.host as AgentHost | undefined;
    if (!primary?.staged.copy || !host.reaches(primary)) throw new Error("the primary is unreachable");
    if (host.shutdownAt === null || toLsn(host.replayed) !== finalLsn(state))
      throw new Error("this node has not stopped at the primary's shutdown checkpoint");
    host.staged.copy = primary.staged.copy;
    return {};
  },
  undo({ host }) {
    host.staged.isLinked = false;
    return {};
  },
  extensions: noChores,
  statistics: noChores,
};

const tasks: Partial<Record<TaskCall["kind"], Record<string, Task>>> = { restore, majorUpgrade };

export function modelTasks(process: AgentProcess): RunStepTask {
  const { cluster } = process.host;
  return async (call, signal) => {
    const reclone = call.input.reclone as RejoinIntent | undefined;
    if (reclone !== undefined) {
      await onFiles(process, 0, "overwrite the data", () => {
        process.require(process.isBlocked, "swap-under-server", "overwrites data on which its server may start");
        process.host.overwrite(reclone);
      });
    }
    // A second run spoils the data of the first, even if it is canceled.
    if (call.name === "stage" || call.name === "convert") process.host.staged.copy = null;
    await sleep(process.clock, 1 + cluster.delay(cluster.knobs.copyMeanMs / 4), signal);
    return onFiles(process, 0, `task ${call.name}`, () => {
      signal.throwIfAborted();
      if (call.name !== "undo" && cluster.chance(cluster.knobs.taskFailureChance))
        throw new Error("the task has failed");
      return tasks[call.kind]?.[call.name]?.(process, call) ?? {};
    });
  };
}
