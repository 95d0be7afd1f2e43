/**
 * The executables and libraries that a process runs. The kernel marks a mapped file that has been replaced or removed, so
 * the update need not have been observed.
 */
import { existsSync } from "node:fs";

export interface MappedFile {
  readonly path: string;
  readonly isReplaced: boolean;
}

/** Anonymous memory, and the places in which programs unpack or generate code that they delete as soon as it is loaded. */
const scratchPath = /^\/(?:memfd:|SYSV|\[aio\]|dev\/|(?:var\/)?(?:tmp|run)\/)|\/#\d+$/;

/** @param maps the text of /proc/PID/maps */
export function mappedCode(maps: string): MappedFile[] {
  return [...maps.matchAll(/^\S+ ..x. [^/\n]*(\/.*?)( \(deleted\))?$/gm)].flatMap(([, path = "", deleted]) => {
    const isReplaced = deleted !== undefined;
    // A restart would only create and delete such a file again.
    return isReplaced && scratchPath.test(path) && !existsSync(path) ? [] : { path, isReplaced };
  });
}
