/** The changes that an upgrade makes outside its workspace before the commit, and their undoing. */

import { existsSync, mkdirSync, renameSync } from "node:fs";
import { dirname, join } from "node:path";
import pg from "pg";
import { createStandbySignal } from "../../../postgres/config/standby-signal.js";
import { dataMajor } from "../../../postgres/formats/versions.js";
import { removeTree } from "../../../storage/deletion.js";
import {
  copyFileDurably,
  fsyncDirectory,
  markDurably,
  removeFileDurably,
  removeFileSync,
} from "../../../storage/durable-file.js";
import { UpgradeError } from "./errors.js";
import { requireFitForOld } from "./linked-files.js";
import { isolatedSettings } from "./pg-upgrade.js";
import { runStatements } from "./single-user.js";
import { restoreSlots } from "./slots.js";
import { endWorkers, type ToolContext } from "./workers.js";
import { type UpgradeSpec, versionDirectories, Workspace } from "./workspace.js";

export const savedSlots = (space: Workspace) => join(space.root, "slots");
const startOptions = "postmaster.opts";
const revokedNote = (space: Workspace) => join(space.root, "revoked");

/**
 * Starts the journal. From here on, the new version's directories in the tablespaces belong to this upgrade.
 * @throws UpgradeError
 */
export function beginChanges(pgdata: string, space: Workspace, { to }: UpgradeSpec): void {
  const [taken] = versionDirectories(pgdata, to);
  if (taken !== undefined) throw new UpgradeError("in-the-way", `directory "${taken.path}" already exists`);
  // Save postmaster.opts, which tells the next start where postgresql.conf is. pg_upgrade's start of the old server
  // replaces it.
  if (existsSync(join(pgdata, startOptions)))
    copyFileDurably(join(pgdata, startOptions), join(space.root, startOptions));
  markDurably(space.journal);
  fsyncDirectory(dirname(space.root));
}

/**
 * Returns the roles whose grant on pg_start_backup must be revoked, or null. They need that function for a rewind, but
 * PostgreSQL 15 has replaced it, so pg_upgrade would fail on the grant.
 */
export function lostBackupRoles({ from, to, backupRoles }: UpgradeSpec): string | null {
  return from < 15 && to >= 15 && backupRoles.length > 0 ? backupRoles.map(pg.escapeIdentifier).join(", ") : null;
}

const backupPrivilege = "EXECUTE ON FUNCTION pg_catalog.pg_start_backup(text, boolean, boolean)";

export async function revokeBackupGrant(
  context: ToolContext,
  pgdata: string,
  space: Workspace,
  spec: UpgradeSpec,
): Promise<void> {
  const roles = lostBackupRoles(spec);
  if (roles === null) return;
  markDurably(revokedNote(space));
  const old = { ...spec.old, pgdata };
  await runStatements(context, old, spec.database, [`REVOKE ${backupPrivilege} FROM ${roles}`], isolatedSettings(old));
}

/** Brings back the options of the last real start. */
export function restoreStartOptions(pgdata: string, space: Workspace): void {
  const saved = join(space.root, startOptions);
  if (existsSync(saved)) copyFileDurably(saved, join(pgdata, startOptions));
  else removeFileSync(join(pgdata, startOptions));
}

/** Puts the finished directory where the swap expects it. */
export function moveToStaging(space: Workspace, staging: string): void {
  mkdirSync(dirname(staging), { recursive: true, mode: 0o700 });
  renameSync(space.data, staging);
  fsyncDirectory(dirname(staging));
}

/**
 * Returns the data directory to the old version after an upgrade that was not committed, however far that got, and removes
 * the workspace. A former primary has written WAL meanwhile, but only on its own timeline and after the standbys' last record.
 * @throws UpgradeError if the data is no longer fit for the old version, which then cannot start
 */
export async function undoUpgrade(pgdata: string): Promise<void> {
  const space = new Workspace(pgdata);
  if (existsSync(space.journal)) {
    await endWorkers(space.root);
    const spec = space.readSpec();
    // Undo only while the data has the old version. Otherwise the new directories are the live ones.
    if (dataMajor(pgdata) === spec.from) await undoChanges(pgdata, space, spec);
  }
  await discard(space);
}

/**
 * Removes the workspace. The journal goes first, so that an interruption cannot leave it without the files that it
 * refers to.
 */
async function discard(space: Workspace): Promise<void> {
  if (existsSync(space.journal)) removeFileDurably(space.journal);
  await space.remove();
}

async function undoChanges(pgdata: string, space: Workspace, spec: UpgradeSpec): Promise<void> {
  const control = join(pgdata, "global", "pg_control");
  if (existsSync(`${control}.old`) && !existsSync(control)) {
    await requireFitForOld(pgdata, space, `${control}.old`);
    renameSync(`${control}.old`, control);
  }
  fsyncDirectory(dirname(control));
  restoreSlots(pgdata, savedSlots(space));
  if (existsSync(revokedNote(space))) {
    const old = { ...spec.old, pgdata };
    removeFileSync(join(pgdata, "standby.signal"));
    const grant = `GRANT ${backupPrivilege} TO ${lostBackupRoles(spec)}`;
    await runStatements(space, old, spec.database, [grant], isolatedSettings(old));
  }
  createStandbySignal(pgdata);
  restoreStartOptions(pgdata, space);
  await removeNewSpaces(pgdata, spec);
}

export async function removeNewSpaces(pgdata: string, { to }: UpgradeSpec): Promise<void> {
  for (const { path } of versionDirectories(pgdata, to)) {
    await removeTree(path, "own");
    fsyncDirectory(dirname(path));
  }
}

/**
 * Removes the workspace of a committed upgrade, so that it is not mistaken for one to undo. Call this before a start.
 */
export async function forgetCommittedUpgrade(pgdata: string): Promise<void> {
  const space = new Workspace(pgdata);
  if (!existsSync(space.journal) || dataMajor(pgdata) !== space.readSpec().to) return;
  await discard(space);
}

/** Stops pg_upgrade and its servers, which a killed `prepare` may have left running. */
export async function endInterruptedUpgrade(pgdata: string): Promise<void> {
  const space = new Workspace(pgdata);
  if (existsSync(space.journal)) await endWorkers(space.root);
}
