/** The tasks of a restore of the whole cluster (src/features/restore/agent). */

import { mkdirSync } from "node:fs";
import { dirname } from "node:path";
import type { StepTaskContext, StepTasks } from "../../../agent/adapters/tasks/step-context.js";
import type { AgentConfig } from "../../../control/config/agent-config.js";
import type { RejoinIntent } from "../../../lifecycle/order.js";
import { readOwnSetting } from "../../../postgres/config/settings.js";
import { stagingDirectory, stagingNotes } from "../../../postgres/directory/places.js";
import { removeStaged, requireSwappable } from "../../../postgres/generation/swap.js";
import { archiveQueue } from "../../../postgres/prepare/archive.js";
import { cleanShutdownLsn } from "../../../postgres/server/primary-start.js";
import { describeFiles, filesToArchive } from "../../../postgres/wal/archive-status.js";
import { readFileIfThere, replaceFileDurably } from "../../../storage/durable-file.js";
import { readLifecycle } from "../../../storage/lifecycle-file.js";
import { nodeRepository, type Repository } from "../../backups/adapters/config-file.js";
import { BackupError } from "../../backups/state/errors.js";
import type { RestorePlan } from "../../backups/state/plan.js";
import { requireSupported } from "../../backups/tasks/pgbackrest.js";
import { planRestore } from "../../backups/tasks/plan-restore.js";
import { endServersIn } from "../../backups/tasks/restore.js";
import { requireRoomToStage, stageBackup } from "./stage.js";
import type { PlanRestore } from "./types.js";

export const restore: StepTasks = {
  /** Also keeps the roles, because no server may be left to ask when they are needed. */
  async check(context) {
    const { config, input, signal, plan } = context;
    const { pgdata } = config.server;
    requireSwappable(pgdata);
    await requireRoomToStage(
      repositoryOf(pgdata),
      sourceOf(context),
      { pgdata, stateDir: config.stateDir, signal },
      plan?.kind === "restore" && plan.overwrites,
    );
    // The state directory may be elsewhere.
    mkdirSync(dirname(stagingNotes(pgdata)), { recursive: true, mode: 0o700 });
    replaceFileDurably(stagingNotes(pgdata), JSON.stringify(input.roles));
    return {};
  },

  async stage(context) {
    const { config, input, signal, progress, plan } = context;
    const { pgdata, bindir } = config.server;
    const libraries = await readOwnSetting({ ...config.server, name: "shared_preload_libraries" }).catch(() => "");
    return stageBackup(repositoryOf(pgdata), sourceOf(context), {
      pgdata,
      bindir,
      stateDir: config.stateDir,
      signal,
      progress,
      libraries,
      roles: JSON.parse(readFileIfThere(stagingNotes(pgdata)) ?? "null"),
      rotatedRoles: Array.isArray(input.rotatedRoles) ? input.rotatedRoles.map(String) : [],
      reclone: input.reclone as RejoinIntent | undefined,
      dsn: String(input.dsn),
      aboveTimeline: Number(input.aboveTimeline),
      keepsAllCommits: plan?.kind === "restore" && plan.keepsAllCommits === true,
    });
  },

  async archive({ config: { server }, log, signal }) {
    await archiveQueue({ ...server, log }, signal);
    const left = filesToArchive(server.pgdata);
    return { problem: left.length === 0 ? null : `it could not archive ${describeFiles(left)}` };
  },

  async verify({ config, input }) {
    if ((await cleanShutdownLsn(stagingDirectory(config.server.pgdata))) === input.endLsn) return {};
    throw new BackupError("backup-failed", "the restored data has been changed or removed", "Run the restore again.");
  },

  /** A killed task may have left its server running, and an overwritten node needs the space for its re-clone. */
  async undo({ config }) {
    await endServersIn(stagingDirectory(config.server.pgdata));
    if (readLifecycle(config.stateDir).journal?.kind === "rejoin") await removeStaged(config.server.pgdata);
    return {};
  },
};

/** Reads only. It refuses what the restore would refuse, as far as that can be known without replaying. */
export async function planClusterRestore(
  {
    config,
    target,
    ...request
  }: Parameters<PlanRestore>[0] & { readonly config: Pick<AgentConfig, "server" | "stateDir"> },
  { signal }: { readonly signal: AbortSignal },
): Promise<RestorePlan> {
  const { pgdata, bindir } = config.server;
  const repository = repositoryOf(pgdata);
  const plan = await planRestore(repository, target, { ...request, pgdata, bindir, signal });
  await requireSupported(plan.major);
  requireSwappable(pgdata);
  await requireRoomToStage(repository, plan, { pgdata, stateDir: config.stateDir, signal }, request.overwrites);
  return plan;
}

function repositoryOf(pgdata: string): Repository {
  const repository = nodeRepository(pgdata);
  if (repository !== null) return repository;
  throw new BackupError("bad-repository", "backups are not set up", 'See "pg_replica backup setup".');
}

function sourceOf({ plan }: StepTaskContext): RestorePlan {
  if (plan?.kind !== "restore") throw new Error("the operation is not a restore");
  return plan.source;
}
