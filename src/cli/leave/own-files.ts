/** Deletes pg_replica's files from directories in which the operator may keep others, such as a password file. */
import { rmdirSync } from "node:fs";
import { basename, join } from "node:path";
import { removeFileSync } from "../../storage/durable-file.js";
import {
  configDirectory,
  inheritedEnvironmentFile,
  logNote,
  nodeEnvironmentFile,
  recordFile,
  witnessEnvironmentFile,
} from "../setup/layout.js";
import { readEnvironment } from "../setup/local-node.js";

/** Deletes `files` in order, with their unfinished replacements, and then the directory if nothing else is in it. */
export function deleteOwnFiles(directory: string, files: readonly string[]): void {
  for (const name of files.map((file) => basename(file))) {
    for (const entry of [`.${name}.tmp`, name]) removeFileSync(join(directory, entry));
  }
  removeIfEmpty(directory);
}

export function removeIfEmpty(directory: string): void {
  try {
    rmdirSync(directory);
  } catch {
    // It has other files, or is a mount point or a link.
  }
}

/** The names of the variables from Patroni's unit. Their file stays, because it may be the only copy of the archive's keys. */
export function inheritedVariables(directory = configDirectory): string[] {
  return Object.keys(readEnvironment(join(directory, basename(inheritedEnvironmentFile))));
}

/** The environment file goes last, because it keeps `setup` from starting anew on a machine that has half left. */
export function deleteSetupFiles(isWitness: boolean, directory = configDirectory): void {
  deleteOwnFiles(directory, [
    logNote,
    ...(inheritedVariables(directory).length === 0 ? [inheritedEnvironmentFile] : []),
    recordFile,
    isWitness ? witnessEnvironmentFile : nodeEnvironmentFile,
  ]);
}
