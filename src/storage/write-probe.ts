/** Checks that a volume completes writes, without creating a file that backups and pg_rewind would see. */
import { open } from "node:fs/promises";
import { errorCode } from "./errors.js";

/** The directory has another owner, or its file system cannot flush directories. Neither indicates a storage fault. */
const unsupported = new Set(["EPERM", "EINVAL", "EBADF"]);

/** Updates the directory's timestamps and flushes them. Stays pending while the volume is stalled. */
export async function probeWrite(directory: string): Promise<void> {
  const handle = await open(directory, "r");
  try {
    const now = new Date();
    await handle.utimes(now, now);
    await handle.sync();
  } catch (error) {
    if (!unsupported.has(errorCode(error) ?? "")) throw error;
  } finally {
    await handle.close();
  }
}
