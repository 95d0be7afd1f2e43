/**
 * Gives a standby's truncated WAL segments their full size again. A WAL receiver only appends to such a file. Replay then gets a
 * short read of the last page, takes that for damage, and ends the receiver each time that it has caught up.
 */

import { readdir, stat, truncate } from "node:fs/promises";
import { join } from "node:path";
import { parseLsn } from "../../control/values/lsn.js";
import { orIfMissing } from "../directory/databases.js";
import { pollControlFile } from "../formats/control-file.js";
import { isSegmentName, segmentName } from "../formats/wal-chain.js";

/** Appends zeros to the segments that recovery may still read. This is safe while the server runs. Returns their names. */
export async function extendShortSegments(pgdata: string): Promise<string[]> {
  const control = await pollControlFile(pgdata).catch(orIfMissing(null));
  if (control?.state !== "in archive recovery" && control?.state !== "shut down in recovery") return [];
  const segmentBytes = BigInt(control.walSegmentBytes);
  const redo = segmentName(control.timeline, parseLsn(control.redoLsn) / segmentBytes, segmentBytes);
  const directory = join(pgdata, "pg_wal");
  const extended: string[] = [];
  for (const name of await readdir(directory).catch(orIfMissing([]))) {
    // The first eight digits are the timeline.
    if (!isSegmentName(name) || name.slice(8) < redo.slice(8)) continue;
    const path = join(directory, name);
    const found = await stat(path).catch(orIfMissing(null));
    if (found === null || found.size >= control.walSegmentBytes) continue;
    await truncate(path, control.walSegmentBytes);
    extended.push(name);
  }
  return extended;
}
