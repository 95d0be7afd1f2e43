/** The backup repository. A backup is a position in the WAL, and takes a while. */

import { sleep } from "../../../src/agent/runtime/clock.js";
import type { BackupAccess } from "../../../src/features/backups/agent/access.js";
import type { JobResult } from "../../../src/features/backups/state/record.js";
import { archiveCommand } from "../../../src/features/backups/state/shell-commands.js";
import { Random } from "../../engine/random.js";
import type { AgentProcess } from "../agent/agent-process.js";
import type { Cluster } from "../cluster/cluster.js";
import type { Server } from "../postgres/server.js";
import { type Branch, holds } from "../postgres/wal.js";

export interface StoredBackup {
  readonly result: JobResult;
  readonly job: string;
  readonly branch: Branch;
  readonly position: number;
}

const durationStream = 101;
const repositories = new WeakMap<Cluster, { readonly backups: StoredBackup[]; readonly random: Random }>();

function repositoryOf(cluster: Cluster) {
  const found = repositories.get(cluster) ?? { backups: [], random: new Random(cluster.world.seed, durationStream) };
  repositories.set(cluster, found);
  return found;
}

export function storedBackups(cluster: Cluster): readonly StoredBackup[] {
  return repositoryOf(cluster).backups;
}

export function contains({ branch, written }: Server, backup: StoredBackup): boolean {
  return holds(branch, written, backup.branch, backup.position);
}

/** A job fails only if its server goes away. */
export function modelBackups(cluster: Cluster, process: AgentProcess): BackupAccess | undefined {
  if (!cluster.knobs.takesBackups) return undefined;
  const { host, clock, world } = process;
  const { backups, random } = repositoryOf(cluster);
  const work = async (signal: AbortSignal) => {
    await sleep(clock, 1 + random.exponential(world.knobs.leaseMs / 2), signal);
    if (signal.aborted) throw new Error("the task was canceled");
  };
  const requirePrimary = () => {
    if (!process.hasPostmaster || host.phase !== "primary") throw new Error("the server is not a running primary");
  };
  return {
    install: () => process.call(1, "write pgbackrest.conf", () => undefined),
    archiver: async () => ({ command: archiveCommand("main"), archivedAtMs: null }),
    check: async () => [],
    async sync(_request, _signal, onRecorded) {
      await process.call(5, "record the timeline", requirePrimary);
      const range = backups.some((backup) => contains(host, backup)) ? { fromMs: 0, untilMs: clock.wallMs() } : null;
      onRecorded();
      return { range, findings: [] };
    },
    async backup({ kind, name }, { signal }) {
      const earlier = backups.findLast((backup) => backup.job === name && contains(host, backup));
      if (earlier !== undefined) return earlier.result;
      await work(signal);
      return process.step(1, "finish the backup", () => {
        requirePrimary();
        const result = { label: `backup ${backups.length + 1}`, kind, bytes: 1, text: "" };
        backups.push({ result, job: name, branch: host.branch, position: host.written });
        return result;
      });
    },
    async verify(_request, { signal }) {
      await work(signal);
      return backups.at(-1)?.result ?? Promise.reject(new Error("there is no backup"));
    },
  };
}
