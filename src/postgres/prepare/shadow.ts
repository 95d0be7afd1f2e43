/**
 * The directory that pg_rewind works on: hard links to the staged data files, without stray files and with private
 * copies of pg_control and the timeline history.
 *
 * pg_rewind writes through the links, but what it creates and deletes reaches the staged directory only in `apply`.
 * The original WAL and pg_control therefore survive an interrupted rewind, which can be repeated.
 *
 * Linking every table's files would cost as much as the rewind. The shadow therefore borrows the whole directory of a database
 * that has nothing to hide from pg_rewind.
 */

import {
  closeSync,
  copyFileSync,
  existsSync,
  fsyncSync,
  linkSync,
  lstatSync,
  mkdirSync,
  openSync,
  readdirSync,
  readlinkSync,
  realpathSync,
  renameSync,
  type Stats,
  statSync,
  symlinkSync,
  truncateSync,
  writeFileSync,
} from "node:fs";
import { dirname, join } from "node:path";
import { formatLsn } from "../../control/values/lsn.js";
import { removeTreeSync } from "../../storage/deletion.js";
import { fsyncDirectory } from "../../storage/durable-file.js";
import { errorCode } from "../../storage/errors.js";
import { readBytesSync } from "../../storage/limited-read.js";
import { entriesSync } from "../../storage/walk.js";
import { isThere, ownEntries } from "../directory/entries.js";
import { isOrdinary, isPostgresName, isStray, removeData, scratchPrefix } from "../directory/strays.js";
import { changeControlFile } from "../formats/control-file.js";
import { historyForks, isSegmentName, timelineName, timelineOf } from "../formats/wal-chain.js";
import { aliasOf, type Lineage } from "./divergence.js";

/** Bytes, by path relative to the data directory. */
export type FileSizes = Readonly<Record<string, number>>;

const controlFile = "global/pg_control";
const relationPath = /^(base|pg_tblspc)\/.+\/\d[^/]*$/;
const databasePath = /^(?:base|pg_tblspc\/\d+\/[^/]+)\/(\d+)$/;
const isTablespace = (path: string) => /^pg_tblspc\/\d+$/.test(path);
const isLink = (path: string) => lstatSync(path, { throwIfNoEntry: false })?.isSymbolicLink() === true;

export class Shadow {
  readonly path: string;
  /**
   * The directory that holds the pg_wal of replay-wal.ts. It is on the WAL volume, hidden from pg_rewind, and outlasts
   * `create`.
   */
  readonly replayWalPath: string;
  readonly #staging: string;
  readonly #major: () => number;
  readonly #mode: number;
  /** Hard links cannot cross file systems, so pg_wal and each tablespace hold their own part under this name. */
  readonly #partName: string;
  #borrowable: string[] = [];

  constructor(pgdata: string, staging: string, major: () => number) {
    const { ino, mode } = statSync(pgdata);
    this.path = `${staging}.rewind`;
    this.#staging = staging;
    this.#major = major;
    this.#mode = mode & 0o750;
    this.#partName = `${scratchPrefix}rewind-${ino}`;
    this.replayWalPath = join(staging, "pg_wal", `${this.#partName}-replay`);
  }

  /**
   * Creates the shadow, except for the databases that `borrow` adds.
   * @param earlierSizes the result of this call before an interrupted rewind. Data appended or created since is left out,
   *   because it may be incomplete and pg_rewind would not fetch it again. Every other block that was written is fetched again.
   * @param discarded the node's WAL past the divergence, with the databases that pg_rewind is to fetch whole. If there is
   *   none, nothing is borrowed, because pg_rewind may then keep the data as it is and would not restore a lost database.
   * @returns the size of each data file
   */
  create(
    target: Lineage,
    sharedTimeline: number,
    earlierSizes: FileSizes | null,
    discarded: { readonly copiedDatabases: ReadonlySet<number> } | null,
  ): FileSizes {
    this.#removeLinks();
    this.#borrowable = [];
    const sizes: Record<string, number> = {};
    /** Records a file's size. Returns false if the file is left out, so that pg_rewind fetches it whole. */
    const admit = (path: string, stat: Stats) => {
      const earlier = earlierSizes === null ? stat.size : earlierSizes[path];
      if (earlier === undefined || !stat.isFile() || !isOrdinary(stat)) return false;
      if (earlier < stat.size) truncateSync(`${this.#staging}/${path}`, earlier);
      sizes[path] = Math.min(earlier, stat.size);
      return true;
    };
    const admitsAll = (directory: string) => {
      for (const { name } of entriesSync(`${this.#staging}/${directory}`)) {
        const path = `${directory}/${name}`;
        const stat = lstatSync(`${this.#staging}/${path}`);
        if (isStray(name, stat) || !admit(path, stat)) return false;
      }
      return true;
    };
    const mirror = (directory: string) => {
      this.#makeDirectory(directory);
      for (const path of this.#entries(this.#staging, directory)) {
        if (path === "pg_wal" || path === controlFile) continue;
        const database = databasePath.exec(path)?.[1];
        if (discarded?.copiedDatabases.has(Number(database))) continue;
        const original = `${this.#staging}/${path}`;
        const stat = lstatSync(original);
        const mayBorrow = discarded !== null && database !== undefined && stat.isDirectory();
        if (mayBorrow && admitsAll(path)) this.#borrowable.push(path);
        else if (stat.isSymbolicLink() ? isDirectory(original) : stat.isDirectory()) mirror(path);
        else if (admit(path, stat)) linkOrCopy(original, `${this.path}/${path}`);
      }
    };
    mirror(".");
    this.#mirrorWal(target, sharedTimeline);
    return sizes;
  }

  /**
   * Moves the databases into the shadow. Call this only in the phase `rewind`, and `giveBack` before leaving it. In that
   * phase, a database that is missing from the staged directory is at worst fetched whole.
   */
  borrow(): void {
    for (const path of this.#borrowable) {
      const [staged, shadowed] = [join(this.#staging, path), join(this.path, path)];
      if (renameIfPossible(staged, shadowed)) continue;
      this.#makeDirectory(path);
      for (const { name } of entriesSync(staged)) linkOrCopy(`${staged}/${name}`, `${shadowed}/${name}`);
    }
    this.#syncParents(this.#borrowable);
  }

  /** Moves each database that only the shadow has into the staged directory, and returns their paths. Can be repeated after a crash. */
  giveBack(): string[] {
    const within = (directory: string) =>
      [this.path, this.#staging].every((root) => isDirectory(join(root, directory)))
        ? this.#entries(this.path, directory)
        : [];
    const versions = within("pg_tblspc").filter(isTablespace).flatMap(within);
    const moved: string[] = [];
    for (const path of ["base", ...versions].flatMap(within)) {
      const [staged, shadowed] = [join(this.#staging, path), join(this.path, path)];
      if (!databasePath.test(path) || isThere(staged) || isLink(shadowed)) continue;
      // A database that pg_rewind has created may stay, because `apply` copies it.
      if (this.#borrowable.includes(path)) renameSync(shadowed, staged);
      else if (!renameIfPossible(shadowed, staged)) continue;
      moved.push(path);
    }
    this.#syncParents(moved);
    return moved;
  }

  /** Gives the databases back after a complete rewind. Links take their places, so that `apply` keeps them. */
  complete(): void {
    const moved = this.giveBack();
    for (const path of moved) symlinkSync(join(this.#staging, path), join(this.path, path));
    this.#syncParents(moved);
  }

  #syncParents(paths: readonly string[]): void {
    for (const parent of new Set(paths.map((path) => dirname(path))))
      for (const root of [this.path, this.#staging]) fsyncDirectory(join(root, parent));
  }

  #mirrorWal(target: Lineage, sharedTimeline: number): void {
    this.#makeDirectory("pg_wal");
    const alias = (timeline: number) => aliasOf(timeline, sharedTimeline);
    for (const name of readdirSync(join(this.#staging, "pg_wal")).filter(isSegmentName)) {
      this.addSegment(name, timelineName(alias(timelineOf(name))) + name.slice(8));
    }
    const timeline = alias(target.timeline);
    const lines = historyForks(target.history).map((fork) => `${alias(fork.timeline)}\t${formatLsn(fork.lsn)}\n`);
    const options = { mode: this.#mode & 0o640 };
    writeFileSync(join(this.path, "pg_wal", `${timelineName(timeline)}.history`), lines.join(""), options);
    // Set the timeline in the copy of pg_control. Up to version 15, pg_rewind reads it from the last checkpoint, which
    // may precede the last promotion.
    const control = readBytesSync(join(this.#staging, controlFile));
    writeFileSync(join(this.path, controlFile), changeControlFile(control, { timeline }), options);
  }

  /** Adds one of the node's own WAL segments. */
  addSegment(name: string, as = name): void {
    linkOrCopy(join(this.#staging, "pg_wal", name), join(this.path, "pg_wal", as));
  }

  /** Makes the staged directory equal to the shadow, apart from stray files. Can be repeated after a crash. */
  apply(directory = "."): void {
    const wanted = new Set(this.#entries(this.path, directory));
    const present = new Set(this.#entries(this.#staging, directory));
    for (const path of present) if (!wanted.has(path)) this.#drop(path);
    for (const path of wanted) {
      const [from, to] = [`${this.path}/${path}`, `${this.#staging}/${path}`];
      if (present.has(path) && isLinkedRelation(path, from)) continue;
      // Keep a stray file that has the same name.
      if (!present.has(path) && isThere(to)) continue;
      const stat = statSync(from, { bigint: true });
      const old = statSync(to, { bigint: true, throwIfNoEntry: false });
      if (old?.ino === stat.ino && old.dev === stat.dev) continue;
      if (stat.isDirectory() && old?.isDirectory()) {
        this.apply(path);
        continue;
      }
      removeData(to, "replicated");
      // A link means that pg_rewind has created a tablespace in its final location, so only the link is copied.
      if (isLink(from)) symlinkSync(readlinkSync(from), to);
      else if (stat.isFile()) linkOrCopy(from, to);
      else {
        mkdirSync(to, { mode: this.#mode });
        this.apply(path);
      }
    }
    fsyncDirectory(join(this.#staging, directory));
  }

  #drop(path: string): void {
    const staged = join(this.#staging, path);
    if (isTablespace(path) && existsSync(staged)) {
      for (const entry of this.#entries(this.#staging, path)) this.#drop(entry);
      removeTreeSync(join(staged, this.#partName), "own");
    }
    removeData(staged, "replicated");
  }

  remove(): void {
    removeTreeSync(this.replayWalPath, "own");
    this.#removeLinks();
  }

  #removeLinks(): void {
    const links = join(this.#staging, "pg_tblspc");
    const tablespaces = (existsSync(links) ? readdirSync(links) : []).map((oid) => `pg_tblspc/${oid}`);
    for (const volume of ["pg_wal", ...tablespaces.filter(isTablespace)]) {
      removeTreeSync(join(this.#staging, volume, this.#partName), "own");
    }
    removeTreeSync(this.path, "own");
  }

  #makeDirectory(path: string): void {
    const [staged, shadowed] = [join(this.#staging, path), join(this.path, path)];
    const isVolume = (path === "pg_wal" || isTablespace(path)) && isLink(staged);
    const directory = isVolume ? join(realpathSync(staged), this.#partName) : shadowed;
    mkdirSync(directory, { mode: this.#mode });
    if (isVolume) symlinkSync(directory, shadowed);
    // Sync only the top directories. Everything below them is synced after the rewind.
    if (isVolume || path === ".") fsyncDirectory(dirname(directory));
  }

  /** The entries of `directory` that belong to the database, relative to `root`. */
  #entries(root: string, directory: string): string[] {
    const holdsVersions = isTablespace(directory);
    const belongs = (name: string) => {
      if (directory === ".") return ownEntries.includes(name);
      if (holdsVersions) return name.startsWith(`PG_${this.#major()}_`) && isPostgresName(name);
      if (directory === "pg_wal") return isPostgresName(name) && !/^\d{1,16}$/.test(name);
      return isPostgresName(name) || !isStray(name, lstatSync(join(root, directory, name)));
    };
    return readdirSync(join(root, directory))
      .filter(belongs)
      .map((name) => (directory === "." ? name : `${directory}/${name}`));
  }
}

function isDirectory(path: string): boolean {
  return statSync(path, { throwIfNoEntry: false })?.isDirectory() === true;
}

/**
 * True if a relation's file in the shadow is still the link to the staged file, which saves looking at that. A copy, and
 * a file that pg_rewind has created, have only one link.
 */
function isLinkedRelation(path: string, shadowed: string): boolean {
  if (!relationPath.test(path)) return false;
  const stat = lstatSync(shadowed);
  return stat.isFile() && stat.nlink === 2;
}

/** Returns false if the directory is a volume of its own, or its new place is on another. */
function renameIfPossible(from: string, to: string): boolean {
  try {
    renameSync(from, to);
    return true;
  } catch (error) {
    if (!["EXDEV", "EBUSY", "EACCES"].includes(errorCode(error) ?? "")) throw error;
    return false;
  }
}

/** Copies only if the file is on another volume, belongs to another user, or the file system has no hard links. */
export function linkOrCopy(from: string, to: string): void {
  try {
    linkSync(from, to);
  } catch (error) {
    if (!["EXDEV", "EPERM", "ENOTSUP", "ENOSYS"].includes(errorCode(error) ?? "")) throw error;
    copyFileSync(from, to);
    const file = openSync(to, "r");
    try {
      fsyncSync(file);
    } finally {
      closeSync(file);
    }
  }
}
