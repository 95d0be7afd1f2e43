/** Brings the state directory of an older release up to date. */

import { join } from "node:path";
import { type Disk, realDisk, temporaryPath } from "./disk.js";
import { attempt } from "./errors.js";
import { formerStateName, secretsDirectory } from "./secrets.js";

const stateFiles = ["snapshot", "raft-log", "upstream.json", "restored.json", "restored-configuration.json"];

/**
 * Moves in the files that releases up to 0.4.0 kept in the state directory itself. Call it with the directory locked.
 * Can be interrupted and repeated. @throws StorageError
 */
export function migrateSecrets(dir: string, disk: Disk = realDisk, names = stateFiles): Promise<void> {
  const secrets = join(dir, secretsDirectory);
  return attempt(secrets, "moving the state files", async () => {
    for (const name of names) {
      const old = join(dir, name);
      if (await disk.exists(temporaryPath(old))) await disk.remove(temporaryPath(old));
      if (!(await disk.exists(old))) continue;
      await disk.makeDirectory(secrets);
      // A killed process may have created the directory without syncing its name.
      await disk.syncDirectory(dir);
      await disk.rename(old, join(secrets, name));
      await disk.syncDirectory(secrets);
      // If a power failure has left the file with both names, the rename did nothing.
      await disk.remove(old);
    }
    // An old name must not reappear after the file has changed.
    await disk.syncDirectory(dir);
    const former = join(dir, formerStateName);
    if (!(await disk.exists(former))) return;
    // If the target exists, pgbackrest.conf is a link to it.
    const isLinked = await disk.exists(join(former, secretsDirectory, "pgbackrest.conf"));
    await migrateSecrets(former, disk, isLinked ? stateFiles : [...stateFiles, "pgbackrest.conf"]);
  });
}
