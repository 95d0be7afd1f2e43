/** What has a volume of its own mounted on it can be neither renamed nor removed: only emptied and filled again. */
import { lstatSync, realpathSync } from "node:fs";
import { join } from "node:path";
import { readTextSync } from "../../storage/limited-read.js";

/** False for a link, wherever it leads. */
export function isMountPoint(path: string): boolean {
  if (lstatSync(path, { throwIfNoEntry: false })?.isDirectory() !== true) return false;
  return mountPointsOf(readTextSync("/proc/self/mountinfo")).has(realpathSync(path));
}

/** For what is on its way into or out of a data directory, and has to be moved in one step: on the same file system. */
export function stagingPlace(pgdata: string): string {
  const usual = join(pgdata, "pg_replica");
  const isElsewhere = isMountPoint(usual) || lstatSync(usual, { throwIfNoEntry: false })?.isSymbolicLink() === true;
  return isElsewhere ? join(pgdata, "pg_replica.staging") : usual;
}

/** proc(5): the fifth field of each line, with blanks and backslashes in octal. */
export function mountPointsOf(mountinfo: string): ReadonlySet<string> {
  const fields = mountinfo.split("\n").flatMap((line) => line.split(" ")[4] ?? []);
  return new Set(
    fields.map((path) => path.replace(/\\([0-7]{3})/g, (_, octal) => String.fromCharCode(Number.parseInt(octal, 8)))),
  );
}
