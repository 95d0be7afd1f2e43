/** Plans a restore on a machine that may have no node. */
import type { RestorePlan } from "../../control/backups/plan.js";
import type { RestoreTarget } from "../../control/backups/target.js";
import type { Repository } from "../../postgres/backups/config-file.js";
import { type PlanOptions, planRestore } from "../../postgres/backups/plan-restore.js";
import { type RestoreOptions, restoreFiles } from "../../postgres/backups/restore.js";
import { CliError } from "../errors.js";
import { serverMajor } from "../node/preconditions.js";

export interface Wish {
  readonly target: RestoreTarget;
  readonly timeline?: number | undefined;
}

/** pgBackRest fetches WAL only for a data directory, so without one a restore point is not looked up yet. */
export function planRoughly(repository: Repository, { target, timeline }: Wish, pgdata: string | null, bindir: string) {
  const options: PlanOptions = { timeline, pgdata: pgdata ?? "", bindir };
  return planRestore(repository, target.kind === "name" && pgdata === null ? { kind: "latest" } : target, options);
}

/** Looks the restore point up with the newest backup, most of whose files the right backup shares. */
export async function completePlan(
  repository: Repository,
  { target, timeline }: Wish,
  rough: RestorePlan,
  options: RestoreOptions & { readonly bindir: string },
): Promise<RestorePlan> {
  if (target.kind !== "name" || rough.stop.kind !== "latest") return rough;
  await restoreFiles(repository, rough, options);
  return planRestore(repository, target, { timeline, pgdata: options.directory, bindir: options.bindir });
}

/** @throws CliError */
export async function requireBinaries(bindir: string, { major }: RestorePlan): Promise<void> {
  if ((await serverMajor(bindir)) === major) return;
  const hint = "Specify the executables of that version with --bindir.";
  throw new CliError("wrong-major", `the backup is of PostgreSQL ${major}, unlike "${bindir}"`, hint);
}
