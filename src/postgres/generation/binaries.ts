/**
 * Chooses the PostgreSQL installation that matches a data directory. The directory that a service is configured with
 * belongs to root and outlasts an upgrade, so `prepare` notes any other choice in a file that the launchers read.
 */

import { spawnSync } from "node:child_process";
import { existsSync, lstatSync, mkdirSync, statSync } from "node:fs";
import { delimiter, dirname, isAbsolute, join } from "node:path";
import { readFileIfThere, removeFileDurably, replaceFileDurably } from "../../storage/durable-file.js";
import { dataMajor } from "../formats/versions.js";

export class NoBinariesError extends Error {
  override readonly name = "NoBinariesError";
  readonly code = "no-binaries";

  constructor(
    message: string,
    readonly hint: string,
  ) {
    super(message);
  }
}

/** A launcher that reads the file sets this in the server's environment. */
export const launcherVariable = "PG_REPLICA_FOLLOWS_BINDIR";

/** Also in packaging/systemd/pg_replica.service. */
const choiceFile = (pgdata: string) => join(pgdata, "pg_replica", "bindir");
/** Where an upgrade has found the binaries that the data is about to need. */
const nextFile = (pgdata: string) => join(pgdata, "pg_replica", "bindir.next");

function readPath(file: string): string[] {
  // An unusable state directory is reported later, with its cause.
  const path = existsSync(file) ? readFileIfThere(file)?.split("\n")[0] : undefined;
  return path && isAbsolute(path) ? [path] : [];
}

/** The programs in the named directory get run, so root must not take it from a file of the server's user. */
function readOwnPath(file: string): string[] {
  return existsSync(file) && lstatSync(file).uid === process.geteuid?.() ? readPath(file) : [];
}

function writePath(file: string, path: string | null): void {
  if ((readPath(file)[0] ?? null) === path) return;
  mkdirSync(dirname(file), { recursive: true, mode: 0o700 });
  if (path === null) removeFileDurably(file);
  else replaceFileDurably(file, `${path}\n`);
}

/** One `prepare` asks several times, while clients may be waiting. The key changes when the program is replaced. */
const knownVersions = new Map<string, string>();

/** Returns a version such as "17.5", or null if the directory has no server that runs. */
export function serverVersion(bindir: string): string | null {
  const program = join(bindir, "postgres");
  if (!existsSync(program)) return null;
  const { ino, ctimeMs } = statSync(program);
  const key = `${program}:${ino}:${ctimeMs}`;
  const ask = () => spawnSync(program, ["--version"], { encoding: "utf8", timeout: 60_000 }).stdout ?? "";
  const version = knownVersions.get(key) ?? /\(PostgreSQL\) (\d\S*)/.exec(ask())?.[1] ?? null;
  if (version !== null) knownVersions.set(key, version);
  return version;
}

/** Tries the `known` directories, their namesakes for that version, Debian's and PGDG's places, and PATH. */
export function findBinaries(major: number, known: readonly string[]): string | null {
  const candidates = [
    ...known,
    ...known.map((path) => path.replace(/(?<!\d)1\d(?:\.\d+)?(?=\D*$)/, String(major))),
    `/usr/lib/postgresql/${major}/bin`,
    `/usr/pgsql-${major}/bin`,
    ...(process.env.PATH ?? "").split(delimiter).filter(isAbsolute),
  ];
  return [...new Set(candidates)].find((path) => Number.parseInt(serverVersion(path) ?? "", 10) === major) ?? null;
}

/**
 * Returns the binaries for the data, or null if there are none. `configured` wins whenever it has the right version. Without
 * that version, the recorded choice stands, with which a node that has missed an upgrade is cloned.
 * @param major the version to assume if the directory has been emptied
 */
export function binariesFor(pgdata: string, configured: string | null, major: number | null = null): string | null {
  const chosen = readOwnPath(choiceFile(pgdata));
  const wanted = dataMajor(pgdata) ?? (chosen.length === 0 ? major : null);
  const known = [...(configured === null ? [] : [configured]), ...readOwnPath(nextFile(pgdata)), ...chosen];
  const matching = wanted === null ? null : findBinaries(wanted, known);
  return matching ?? chosen.find((path) => existsSync(join(path, "postgres"))) ?? null;
}

/** Tells the launchers which server to start. */
export function recordBinaries(pgdata: string, bindir: string, configured: string | null): void {
  writePath(choiceFile(pgdata), bindir === configured ? null : bindir);
}

/** Remembers an installation that may be in a place where no search would find it. */
export function expectBinaries(pgdata: string, bindir: string): void {
  writePath(nextFile(pgdata), bindir);
}

/**
 * Returns the binaries with which to create data of another version, and makes the launchers use them.
 * @throws NoBinariesError if they, or pg_replica for them, are not installed
 */
export function switchBinaries(pgdata: string, major: number, known: readonly string[]): string {
  const bindir = findBinaries(major, [...readOwnPath(nextFile(pgdata)), ...readOwnPath(choiceFile(pgdata)), ...known]);
  if (bindir === null || !existsSync(join(bindir, "pg_replica_libpq"))) throw notInstalled(major, bindir);
  writePath(choiceFile(pgdata), bindir);
  return bindir;
}

/** @param bindir the server's directory, if only pg_replica is missing */
export function notInstalled(major: number, bindir: string | null): NoBinariesError {
  const message =
    bindir === null
      ? `could not find PostgreSQL ${major}`
      : `pg_replica is not installed for PostgreSQL ${major} in "${bindir}"`;
  const hint = `Install PostgreSQL ${major} and pg_replica for it. If they are in an unusual place, name it with --new-bindir.`;
  return new NoBinariesError(message, hint);
}
