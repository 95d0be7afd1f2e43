/** Plans a restore on a machine that may have no node. */
import { join } from "node:path";
import { CliError } from "../../../cli/errors.js";
import { serverMajor } from "../../../cli/node/preconditions.js";
import { readSavedNode } from "../../../postgres/prepare/saved-node.js";
import type { Repository } from "../../backups/adapters/config-file.js";
import type { RestorePlan } from "../../backups/state/plan.js";
import type { Wish } from "../../backups/state/target.js";
import { clusterIdOf } from "../../backups/tasks/node.js";
import { type PlanOptions, planRestore } from "../../backups/tasks/plan-restore.js";
import { type RestoreOptions, restoreFiles } from "../../backups/tasks/restore.js";

/** pgBackRest fetches WAL only for a data directory, so without one a restore point is not looked up yet. */
export async function planRoughly(
  repository: Repository,
  { target, timeline, backup, allowOtherArchitecture }: Wish,
  pgdata: string | null,
  bindir: string,
  archiving?: PlanOptions["archiving"],
) {
  const clusterId =
    pgdata === null
      ? undefined
      : (readSavedNode(pgdata)?.clusterId ?? (await clusterIdOf({ stateDir: join(pgdata, "pg_replica") })));
  const options: PlanOptions = {
    timeline,
    backup,
    allowOtherArchitecture,
    clusterId,
    pgdata: pgdata ?? "",
    bindir,
    archiving,
  };
  if (target.kind !== "name" || pgdata !== null) return planRestore(repository, target, options);
  return planRestore(repository, { kind: "latest" }, { ...options, neededThrough: 0 });
}

/** Looks the restore point up with the newest backup, most of whose files the right backup shares. */
export async function completePlan(
  repository: Repository,
  { target, timeline, backup, allowOtherArchitecture }: Wish,
  rough: RestorePlan,
  options: RestoreOptions & { readonly bindir: string },
): Promise<RestorePlan> {
  if (target.kind !== "name" || rough.stop.kind !== "latest") return rough;
  await restoreFiles(repository, rough, options);
  return planRestore(repository, target, {
    timeline,
    backup,
    allowOtherArchitecture,
    pgdata: options.directory,
    bindir: options.bindir,
  });
}

/** @throws CliError */
export async function requireBinaries(bindir: string, { major }: RestorePlan): Promise<void> {
  if ((await serverMajor(bindir)) === major) return;
  const hint = "Specify the executables of that version with --bindir.";
  throw new CliError("wrong-major", `the backup is of PostgreSQL ${major}, unlike "${bindir}"`, hint);
}
