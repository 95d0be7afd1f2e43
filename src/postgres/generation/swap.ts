/**
 * Replaces PostgreSQL's own entries in a data directory with the staged ones. The node's configuration and state stay in
 * place. It can be killed at any point and resumes from the recorded phase; meanwhile there is no PG_VERSION.
 */
import {
  closeSync,
  copyFileSync,
  existsSync,
  fsyncSync,
  lstatSync,
  mkdirSync,
  openSync,
  readdirSync,
  renameSync,
  rmSync,
  symlinkSync,
} from "node:fs";
import { lstat, readdir, rm, rmdir, unlink } from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import * as v from "valibot";
import type { Lsn } from "../../control/values/lsn.js";
import {
  fsyncDirectory,
  isMissing,
  readFileIfThere,
  removeFileDurably,
  replaceFileDurably,
} from "../../storage/durable-file.js";
import { clearPrimaryConninfo } from "../config/settings.js";
import { fixedEntry, isThere, moveIn, moveInto, moveOut, ownEntries, type Step } from "../directory/entries.js";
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
import { serversIn } from "../os/processes.js";
import { PrepareError } from "../prepare/errors.js";
import { dataDirectoriesOf } from "../prepare/spaces.js";
import { dropRejoin, type Layout, layoutSchema, readLayout, surveyLayout } from "../prepare/state.js";
import { cleanShutdownLsn } from "../server/primary-start.js";
import { stagingPlace } from "../volumes/mounts.js";
import { forgetTablespaceRecords } from "../volumes/records.js";
import { forgetChosenTimeline } from "../wal/chosen-timeline.js";
import { dataMajor } from "./binaries.js";

const swapSchema = v.pipe(
  v.string(),
  v.parseJson(),
  v.object({ phase: v.picklist(["retire", "move-in", "done"]), layout: layoutSchema }),
);
type Swap = v.InferOutput<typeof swapSchema>;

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
  const enter = (next: Swap) => {
    replaceFileDurably(swapFile(pgdata), `${JSON.stringify(next)}\n`);
    step(`phase:${next.phase}`);
    return next;
  };
  let swap = readSwap(pgdata);
  if (swap === null) {
    if ((await cleanShutdownLsn(stagingDirectory(pgdata))) !== endLsn) return false;
    requireSwappable(pgdata);
    if (serversIn(pgdata).length > 0) {
      throw new PrepareError("PREPARE_SERVER_RUNNING", `PostgreSQL processes are still running in ${pgdata}`);
    }
    swap = enter({ phase: "retire", layout: currentLayout(pgdata, stateDir) });
  }
  const { layout } = swap;
  // The options name this node's configuration file, and a WAL volume stays where it is.
  const names = ownEntries.filter((name) => name !== "postmaster.opts" && !(name === "pg_wal" && layout.walDirectory));
  if (swap.phase === "retire") {
    dropRejoin(stateDir);
    for (const name of ["staging", "staging.new"])
      await rm(join(stagingPlace(pgdata), name), { recursive: true, force: true });
    retire(pgdata, layout, names, step);
    swap = enter({ phase: "move-in", layout });
  }
  if (swap.phase === "move-in") {
    forgetTablespaceRecords(stateDir);
    install(pgdata, layout, names, step);
    enter({ phase: "done", layout });
  }
  return true;
}

/** Call before the point of no return. @throws PrepareError */
export function requireSwappable(pgdata: string): void {
  const name = fixedEntry(pgdata);
  if (name === null) return;
  const message = `a volume is mounted on ${join(pgdata, name)}, which must be replaced: mount it elsewhere and use it for a tablespace`;
  throw new PrepareError("PREPARE_MOUNT_POINT", message);
}

/** An interrupted rejoin may have moved the links away. */
export function currentLayout(pgdata: string, stateDir: string): Layout {
  const major = dataMajor(pgdata);
  return (major === null ? readLayout(stateDir) : null) ?? surveyLayout(pgdata, major ?? 0);
}

function readSwap(pgdata: string): Swap | null {
  const text = readFileIfThere(swapFile(pgdata));
  return text === null ? null : v.parse(swapSchema, text);
}

function retire(pgdata: string, layout: Layout, names: readonly string[], step: Step): void {
  makeDirectory(retiredDirectory(pgdata));
  moveOut(pgdata, retiredDirectory(pgdata), (name) => step(`retire:${name}`), names);
  const { walDirectory: wal } = layout;
  const walFiles =
    wal === null ? [] : readdirSync(wal).flatMap((name) => (isPostgresName(name) ? join(wal, name) : []));
  const paths = [...walFiles, ...dataDirectoriesOf(layout)];
  for (const volume of new Set(paths.map(dirname))) {
    makeDirectory(retiredOn(volume));
    for (const path of paths.filter((one) => dirname(one) === volume)) {
      moveInto(path, join(retiredOn(volume), basename(path)));
    }
    fsyncDirectory(volume);
    step("retire:volume");
  }
}

function install(pgdata: string, { walDirectory }: Layout, names: readonly string[], step: Step): void {
  const staging = stagingDirectory(pgdata);
  rmSync(join(staging, "postmaster.pid"), { force: true });
  if (existsSync(join(staging, "pg_wal"))) forgetChosenTimeline(staging);
  for (const [oid, target] of Object.entries(surveyLayout(staging, 0).tablespaces)) {
    const volume = dirname(target);
    if (target !== stagedSpace(volume)) continue;
    if (existsSync(target)) moveInto(target, volume);
    step("space");
    relink(join(staging, "pg_tblspc", oid), volume, join(staging, "link"));
  }
  if (walDirectory !== null) {
    copyTree(join(staging, "pg_wal"), walDirectory);
    if (!isThere(join(pgdata, "pg_wal"))) symlinkSync(walDirectory, join(pgdata, "pg_wal"));
    step("wal");
  }
  replaceFileDurably(join(pgdata, "standby.signal"), "");
  rmSync(join(pgdata, "recovery.signal"), { force: true });
  clearPrimaryConninfo(pgdata);
  moveIn(staging, pgdata, names, (name) => step(`move-in:${name}`));
}

/** Replaces a link atomically. */
export function relink(link: string, target: string, temporary: string): void {
  rmSync(temporary, { force: true });
  symlinkSync(target, temporary);
  renameSync(temporary, link);
  fsyncDirectory(dirname(link));
}

/** The source is kept, so a repetition overwrites any partial file. */
function copyTree(from: string, to: string): void {
  makeDirectory(to);
  for (const name of readdirSync(from)) {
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

function makeDirectory(path: string): void {
  mkdirSync(path, { recursive: true, mode: 0o700 });
  fsyncDirectory(dirname(path));
}

/** Deletes staged data. Links are not followed, except to the places that `stagedSpace` names. */
export async function removeStaged(pgdata: string): Promise<void> {
  const staging = stagingDirectory(pgdata);
  const staged = Object.values(surveyLayout(staging, 0).tablespaces).filter((to) => to === stagedSpace(dirname(to)));
  const own = Object.values(surveyLayout(pgdata, 0).tablespaces).map(stagedSpace);
  for (const path of [...staged, ...own, looseSpaces(pgdata), stagingNotes(pgdata), staging])
    await rm(path, { recursive: true, force: true });
}

/** Deletes staged data and the data that a swap has replaced, except for stray files among the latter. */
export async function removeRemains(pgdata: string): Promise<void> {
  const swap = readSwap(pgdata);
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

/** Unlike `removeData`, this does not block, because a held agent runs it beside its Raft node. */
async function removeRetired(path: string): Promise<void> {
  const stat = await lstat(path).catch((error: unknown) => (isMissing(error) ? null : Promise.reject(error)));
  if (stat === null) return;
  if (!stat.isDirectory()) return unlink(path);
  for (const name of await readdir(path)) {
    const child = join(path, name);
    if (isPostgresName(name) || !isStray(name, await lstat(child))) await removeRetired(child);
  }
  if ((await readdir(path)).length === 0) await rmdir(path);
}
