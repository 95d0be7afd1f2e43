/**
 * Reads directories a few entries at a time. Use this instead of `readdir` wherever there can be a file for each table, because
 * a database can have millions. The entries come in no order, and the caller may remove those that it has been given.
 */

import { type Dirent, opendirSync } from "node:fs";
import { opendir } from "node:fs/promises";
import { isMissing } from "./durable-file.js";

const options = { bufferSize: 256 };

export interface Found {
  readonly entry: Dirent;
  readonly path: string;
}

/** Opens the directory when the first entry is requested, and closes it when the loop ends. */
export function* entriesSync(directory: string): Generator<Dirent> {
  const opened = opendirSync(directory, options);
  try {
    for (let entry = opened.readSync(); entry !== null; entry = opened.readSync()) yield entry;
  } finally {
    opened.closeSync();
  }
}

/** Like `entriesSync`, for a loop that begins at once. */
export function entries(directory: string): Promise<AsyncIterable<Dirent>> {
  return opendir(directory, options);
}

/** Yields everything below a directory, parents first. Follows no link below it, and skips a directory that is gone. */
export function* walkSync(directory: string): Generator<Found> {
  try {
    for (const entry of entriesSync(directory)) {
      const path = `${directory}/${entry.name}`;
      yield { entry, path };
      if (entry.isDirectory()) yield* walkSync(path);
    }
  } catch (error) {
    if (!isMissing(error)) throw error;
  }
}

/** Like `walkSync`. */
export async function* walk(directory: string): AsyncGenerator<Found> {
  try {
    for await (const entry of await entries(directory)) {
      const path = `${directory}/${entry.name}`;
      yield { entry, path };
      if (entry.isDirectory()) yield* walk(path);
    }
  } catch (error) {
    if (!isMissing(error)) throw error;
  }
}
