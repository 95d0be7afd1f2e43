/** Lists and syncs many small files. */
import { readdirSync } from "node:fs";
import { open } from "node:fs/promises";
import { join } from "node:path";
import { setImmediate } from "node:timers/promises";
import { inJobs } from "./jobs.js";

export interface Tree {
  /** Relative paths, each after its parent. */
  readonly directories: string[];
  readonly files: string[];
}

/** Lists what is in the subdirectory `below`, by paths relative to `root`. Symbolic links in it are left out. */
export function listTree(root: string, below = "", tree: Tree = { directories: [], files: [] }): Tree {
  for (const entry of readdirSync(join(root, below), { withFileTypes: true })) {
    const path = below === "" ? entry.name : `${below}/${entry.name}`;
    if (entry.isFile()) tree.files.push(path);
    if (!entry.isDirectory()) continue;
    tree.directories.push(path);
    listTree(root, path, tree);
  }
  return tree;
}

const longestTurnMs = 20;

/** For loops of quick blocking calls. A blocked agent runs them beside its Raft node, which must get its turns. */
export async function* unhurried<T>(items: Iterable<T>): AsyncGenerator<T> {
  let sinceMs = performance.now();
  for (const item of items) {
    yield item;
    if (performance.now() - sinceMs < longestTurnMs) continue;
    await setImmediate();
    sinceMs = performance.now();
  }
}

/** Concurrent flushes share the file system's commits. */
const concurrency = 16;

export async function syncAll(paths: readonly string[]): Promise<void> {
  await inJobs(paths, concurrency, async (path) => {
    const file = await open(path, "r");
    await file.sync().finally(() => file.close());
  });
}
