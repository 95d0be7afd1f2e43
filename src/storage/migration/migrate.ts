/**
 * Converts the files of an earlier release, so that all other code reads only today's formats. Each change is durable
 * before the next begins, so the migration can be interrupted anywhere and repeated.
 */
import { statSync } from "node:fs";
import { dirname, join } from "node:path";
import { type Disk, realDisk, writeFileAtomically } from "../disk.js";
import { attempt } from "../errors.js";
import { secretsDirectory } from "../secrets.js";
import { lockStateDir } from "../state-dir-lock.js";
import { planChanges } from "./changes.js";
import type { Change, NodeFiles } from "./types.js";

/** The agent of a server that has just stopped may still be voting, and releases the lock on request. */
const lockWaitMs = 10_000;

/** For a command that does not hold the state directory's lock. It takes the lock only if there is work. @throws StorageError */
export async function migrateNode(files: NodeFiles): Promise<void> {
  // The agent of the earlier release may still be running, and holds the lock.
  if ((await planChanges(files, realDisk)).every(({ canWait }) => canWait)) return;
  // Another user, such as root, would leave files that the node cannot use.
  if (statSync(files.stateDir, { throwIfNoEntry: false })?.uid !== process.geteuid?.()) return;
  const lock = await lockStateDir(files.stateDir, lockWaitMs);
  await migrateLocked(files).finally(() => lock.release());
}

/** For the holder of the lock, which must call this before it opens the Raft log. @throws StorageError */
export async function migrateLocked(files: NodeFiles, disk: Disk = realDisk): Promise<void> {
  // A killed migration may have left its last change in memory only. An old name must not reappear after the file has changed.
  for (const dir of [join(files.stateDir, secretsDirectory), files.stateDir])
    await attempt(dir, "syncing the directory", async () => (await disk.exists(dir)) && disk.syncDirectory(dir));
  for (const change of await planChanges(files, disk))
    await attempt(change.path, "converting a file of an earlier release", () => apply(change, disk));
}

async function apply(change: Change, disk: Disk): Promise<void> {
  if (change.kind === "write") return writeFileAtomically(change.path, change.text, 0o600, disk);
  const directory = dirname(change.path);
  if (change.kind === "move") {
    const target = dirname(change.to);
    if (!(await disk.exists(target))) await disk.makeDirectory(target);
    // A killed process may have created the directory without syncing its name.
    await disk.syncDirectory(directory);
    await disk.rename(change.path, change.to);
    await disk.syncDirectory(target);
  }
  // If a power failure has left a file with both names, the rename did nothing.
  await disk.remove(change.path);
  await disk.syncDirectory(directory);
}
