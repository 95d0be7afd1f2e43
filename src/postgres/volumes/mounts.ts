/** What has a volume of its own mounted on it can be neither renamed nor removed: only emptied and filled again. */
import { lstatSync, realpathSync } from "node:fs";
import { realpath } from "node:fs/promises";
import { dirname, join } from "node:path";
import { readText, readTextSync } from "../../storage/limited-read.js";

/** False for a link, wherever it leads. */
export function isMountPoint(path: string): boolean {
  if (lstatSync(path, { throwIfNoEntry: false })?.isDirectory() !== true) return false;
  return mountPointsOf(readTextSync("/proc/self/mountinfo")).has(realpathSync(path));
}

/** Returns the mount point of the file system that holds `path`, or that would hold it if it were created. */
export async function mountPointOf(path: string): Promise<string> {
  let place = await realpath(path).catch(() => null);
  if (place === null) return path === dirname(path) ? path : mountPointOf(dirname(path));
  const mountPoints = mountPointsOf(await readText("/proc/self/mountinfo"));
  while (!mountPoints.has(place) && place !== dirname(place)) place = dirname(place);
  return place;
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
