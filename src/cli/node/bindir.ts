/** Locates the PostgreSQL executables. */
import { accessSync, constants, readdirSync, realpathSync } from "node:fs";
import { delimiter, dirname, join, resolve } from "node:path";
import { useLibpqOf } from "../../postgres/client/libpq.js";
import { binariesFor } from "../../postgres/generation/binaries.js";
import { CliError } from "../errors.js";

const debianRoot = "/usr/lib/postgresql";

/**
 * Returns the given directory, that of `postgres` in PATH, or Debian's newest, in that order. Later connections use its libpq.
 * @throws CliError
 */
export function findBindir(given: string | undefined): string {
  const bindir = searchBindir(given);
  useLibpqOf(bindir);
  return bindir;
}

/**
 * Like `findBindir`, for an existing node. After a major upgrade, `given` may name the former version or no longer exist.
 * @param major the version to assume if the directory has been emptied
 */
export function findNodeBindir(pgdata: string, given: string | undefined, major: number | null = null): string {
  return findBindir(binariesFor(pgdata, configuredBindir(given), major) ?? given);
}

/** The directory that a launcher falls back on. It need not exist. */
export function configuredBindir(given: string | undefined): string | null {
  try {
    return searchBindir(given);
  } catch {
    return given === undefined ? null : resolve(given);
  }
}

function searchBindir(given: string | undefined): string {
  if (given !== undefined) {
    const found = [resolve(given), resolve(given, "bin")].find(isBindir);
    if (found !== undefined) return found;
    throw new CliError("no-bindir", `could not find "postgres" in directory "${given}"`, "Check --bindir.");
  }
  for (const directory of [...(process.env.PATH ?? "").split(delimiter), ...debianDirectories()]) {
    if (directory !== "" && isBindir(directory)) return dirname(realpathSync(join(directory, "postgres")));
  }
  throw new CliError(
    "no-bindir",
    "could not find the PostgreSQL executables",
    "Specify their directory with --bindir.",
  );
}

function isBindir(directory: string): boolean {
  try {
    accessSync(join(directory, "postgres"), constants.X_OK);
    return true;
  } catch {
    return false;
  }
}

export function debianDirectories(): string[] {
  try {
    const majors = readdirSync(debianRoot).filter((name) => /^\d+$/.test(name));
    return majors.sort((a, b) => Number(b) - Number(a)).map((major) => join(debianRoot, major, "bin"));
  } catch {
    // Not a Debian machine.
    return [];
  }
}
