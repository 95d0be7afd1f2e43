/**
 * Replaces PostgreSQL's own entries in a data directory with the staged ones. The node's configuration and state stay in
 * place. It can be killed at any point and resumes from the recorded phase; meanwhile there is no PG_VERSION.
 */

import { closeSync, copyFileSync, existsSync, fsyncSync, lstatSync, openSync, readdirSync, symlinkSync } from "node:fs";
import { lstat, readdir, rmdir, unlink } from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import * as v from "valibot";
import type { Lsn } from "../../control/values/lsn.js";
import { type Layout, layoutSchema, without, withoutRejoin } from "../../lifecycle/record.js";
import { removeTree } from "../../storage/deletion.js";
import { differencesFile } from "../../storage/differences.js";
import { fsyncDirectory, isMissing, removeFileDurably, replaceFileDurably } from "../../storage/durable-file.js";
import { readLifecycle, updateLifecycle } from "../../storage/lifecycle-file.js";
import { entries, entriesSync } from "../../storage/walk.js";
import { fixedEntry, isThere, makeDirectory, moveInto, moveOut, ownEntries, type Step } from "../directory/entries.js";
import { surveyLayout } from "../directory/layout.js";
import {
  looseSpaces,
  retiredDirectory,
  retiredOn,
  stagedSpace,
  stagingDirectory,
  stagingNotes,
  swapFile,
} from "../directory/places.js";
import { isPostgresName, isStray } from "../directory/strays.js";
import { dataMajor } from "../formats/versions.js";
import { serversIn } from "../os/processes.js";
import { PrepareError } from "../prepare/errors.js";
import { installData } from "../prepare/install.js";
import { dataDirectoriesOf, settleVolume } from "../prepare/spaces.js";
import { removeRejoinFiles } from "../prepare/state.js";
import { readStateFile } from "../prepare/state-file.js";
import { cleanShutdownLsn } from "../server/primary-start.js";
import { stagingPlace } from "../volumes/mounts.js";
import { forgetTablespaceRecords } from "../volumes/records.js";
import { forgetChosenTimeline } from "../wal/chosen-timeline.js";

const noteSchema = v.object({ layout: layoutSchema });

export interface SwapOptions {
  readonly pgdata: string;
  readonly stateDir: string;
  /** The end of the shutdown checkpoint that the staged data must have. */
  readonly endLsn: Lsn;
}

/**
 * Returns false, and changes nothing, if there is no such staged data.
 * @param step called after each durable step; tests end the swap there
 */
export async function swapData({ pgdata, stateDir, endLsn }: SwapOptions, step: Step = () => {}): Promise<boolean> {
  const { journal } = readLifecycle(stateDir);
  const removeJournal = () => updateLifecycle(stateDir, (record) => without(record, "journal"));
  let swap = journal?.kind === "swap" ? { phase: journal.phase, layout: journal.layout } : null;
  if (swap === null) {
    if (existsSync(swapFile(pgdata))) return true;
    if ((await cleanShutdownLsn(stagingDirectory(pgdata))) !== endLsn) return false;
    requireSwappable(pgdata);
    if (serversIn(pgdata).length > 0) {
      throw new PrepareError("PREPARE_SERVER_RUNNING", `PostgreSQL processes are still running in ${pgdata}`);
    }
    swap = { phase: "move-out", layout: currentLayout(pgdata, stateDir) };
  } else if (!existsSync(stagingDirectory(pgdata))) {
    // Drop the stale journal. A separate state directory has outlasted the data directory.
    await removeJournal();
    return false;
  }
  const { layout } = swap;
  // The swap takes over from an unfinished rejoin, so that only one of them can resume.
  const enter = async (phase: typeof swap.phase) => {
    const next = { format: 1, kind: "swap", phase, layout } as const;
    await updateLifecycle(stateDir, (record) => ({ ...withoutRejoin(record), journal: next }));
    step(`phase:${phase}`);
  };
  // Keep postmaster.opts, which names this node's configuration file, and a pg_wal that is on its own volume.
  const names = ownEntries.filter((name) => name !== "postmaster.opts" && !(name === "pg_wal" && layout.walDirectory));
  if (swap.phase === "move-out") {
    await enter("move-out");
    removeRejoinFiles(stateDir);
    // Forget the recorded differences after a restore, which replaces the node's rows. An upgrade keeps the rows.
    const isUpgrade = (dataMajor(stagingDirectory(pgdata)) ?? 0) > layout.major;
    if (!isUpgrade) removeFileDurably(differencesFile(stateDir));
    for (const name of ["staging", "staging.new"]) await removeTree(join(stagingPlace(pgdata), name), "asked");
    retire(pgdata, layout, names, step);
  }
  await enter("move-in");
  forgetTablespaceRecords(stateDir);
  install(pgdata, layout, names, step);
  replaceFileDurably(swapFile(pgdata), `${JSON.stringify({ layout })}\n`);
  step("noted");
  await removeJournal();
  step("done");
  return true;
}

/**
 * Refuses if an entry that the swap must move is a mount point. Call before the point of no return. @throws
 * PrepareError
 */
export function requireSwappable(pgdata: string): void {
  const name = fixedEntry(pgdata);
  if (name === null) return;
  const message = `a volume is mounted on ${join(pgdata, name)}, which must be replaced: mount it elsewhere and use it for a tablespace`;
  throw new PrepareError("PREPARE_MOUNT_POINT", message);
}

/**
 * Returns the node's layout. Without PG_VERSION it prefers the recorded one, because a rejoin may have moved the links
 * away.
 */
export function currentLayout(pgdata: string, stateDir: string): Layout {
  const major = dataMajor(pgdata);
  return (major === null ? readLifecycle(stateDir).layout : null) ?? surveyLayout(pgdata, major ?? 0);
}

function retire(pgdata: string, layout: Layout, names: readonly string[], step: Step): void {
  makeDirectory(retiredDirectory(pgdata));
  moveOut(pgdata, retiredDirectory(pgdata), (name) => step(`move-out:${name}`), names);
  const { walDirectory: wal } = layout;
  const walFiles =
    wal === null ? [] : readdirSync(wal).flatMap((name) => (isPostgresName(name) ? join(wal, name) : []));
  const paths = [...walFiles, ...dataDirectoriesOf(layout)];
  for (const volume of new Set(paths.map(dirname))) {
    makeDirectory(retiredOn(volume));
    for (const path of paths.filter((path) => dirname(path) === volume)) {
      moveInto(path, join(retiredOn(volume), basename(path)));
    }
    fsyncDirectory(volume);
    step("move-out:volume");
  }
}

function install(pgdata: string, { walDirectory }: Layout, names: readonly string[], step: Step): void {
  const staging = stagingDirectory(pgdata);
  if (existsSync(join(staging, "pg_wal"))) forgetChosenTimeline(staging);
  for (const [oid, target] of Object.entries(surveyLayout(staging, 0).tablespaces)) {
    const volume = dirname(target);
    if (target === stagedSpace(volume)) settleVolume(staging, join("pg_tblspc", oid), target, volume, step);
  }
  if (walDirectory !== null) {
    copyTree(join(staging, "pg_wal"), walDirectory);
    if (!isThere(join(pgdata, "pg_wal"))) symlinkSync(walDirectory, join(pgdata, "pg_wal"));
    step("wal");
  }
  installData(pgdata, staging, names, step);
}

/** Copies a directory durably. The source is kept, so repeating the copy overwrites any partial file. */
function copyTree(from: string, to: string): void {
  makeDirectory(to);
  for (const { name } of entriesSync(from)) {
    const [source, target] = [join(from, name), join(to, name)];
    if (lstatSync(source).isDirectory()) {
      copyTree(source, target);
      continue;
    }
    copyFileSync(source, target);
    const file = openSync(target, "r");
    try {
      fsyncSync(file);
    } finally {
      closeSync(file);
    }
  }
  fsyncDirectory(to);
}

/** Deletes staged data. Links are not followed, except to the places that `stagedSpace` names. */
export async function removeStaged(pgdata: string): Promise<void> {
  const staging = stagingDirectory(pgdata);
  const staged = Object.values(surveyLayout(staging, 0).tablespaces).filter((to) => to === stagedSpace(dirname(to)));
  const own = Object.values(surveyLayout(pgdata, 0).tablespaces).map(stagedSpace);
  for (const path of [...staged, ...own, looseSpaces(pgdata), stagingNotes(pgdata), staging])
    await removeTree(path, "own");
}

/** Deletes staged data and the data that a swap has replaced, except for stray files among the latter. */
export async function removeRemains(pgdata: string): Promise<void> {
  const swap = readStateFile(swapFile(pgdata), noteSchema);
  await removeStaged(pgdata);
  if (swap === null) return;
  const { walDirectory, tablespaces } = swap.layout;
  for (const volume of [...Object.values(tablespaces), ...(walDirectory === null ? [] : [walDirectory])]) {
    await removeRetired(retiredOn(volume));
  }
  for (const name of ownEntries) await removeRetired(join(retiredDirectory(pgdata), name));
  await removeRetired(retiredDirectory(pgdata));
  removeFileDurably(swapFile(pgdata));
}

/**
 * Removes `path`, except for stray files. Unlike `removeData` it is asynchronous, because the agent's Raft node runs
 * meanwhile.
 */
async function removeRetired(path: string): Promise<void> {
  const stat = await lstat(path).catch((error: unknown) => (isMissing(error) ? null : Promise.reject(error)));
  if (stat === null) return;
  if (!stat.isDirectory()) return unlink(path);
  for await (const { name } of await entries(path)) {
    const child = join(path, name);
    if (isPostgresName(name) || !isStray(name, await lstat(child))) await removeRetired(child);
  }
  if ((await readdir(path)).length === 0) await rmdir(path);
}
