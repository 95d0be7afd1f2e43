/** Turns a standby's data into the starting point of a restore, where there is no room for a second copy. */
import { existsSync, mkdirSync, readdirSync, renameSync, rmSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { stagedSpace, stagingDirectory } from "../../../postgres/directory/places.js";
import { isPostgresName } from "../../../postgres/directory/strays.js";
import { currentLayout } from "../../../postgres/generation/swap.js";
import { writeJournal } from "../../../postgres/prepare/journal.js";
import type { NodeDirectories } from "../../../postgres/prepare/reclone-room.js";
import { addSizes } from "../../../postgres/prepare/room.js";
import { dataDirectoriesOf } from "../../../postgres/prepare/spaces.js";
import { writeIntent, writeLayout } from "../../../postgres/prepare/state.js";
import type { RejoinIntent } from "../../../postgres/start-orders.js";
import { removeFileDurably, replaceFileDurably } from "../../../storage/durable-file.js";

/** The space that `stageOwnData` gives to the restore, by device. */
export function reusableBytes({ pgdata, stateDir }: NodeDirectories): ReadonlyMap<number, number> {
  const bytes = new Map<number, number>();
  for (const path of [join(pgdata, "base"), ...dataDirectoriesOf(currentLayout(pgdata, stateDir))])
    addSizes(path, bytes, undefined);
  return bytes;
}

/**
 * Leaves the node as an interrupted re-clone does, so that `prepare` completes `reclone` unless a swap comes first. Can be repeated.
 * @param places the staged directories of the backup's tablespaces
 */
export function stageOwnData(
  { pgdata, stateDir }: NodeDirectories,
  reclone: RejoinIntent,
  places: readonly string[],
): void {
  const [layout, staging] = [currentLayout(pgdata, stateDir), stagingDirectory(pgdata)];
  writeLayout(stateDir, layout);
  writeIntent(stateDir, reclone);
  writeJournal(stateDir, { format: 1, kind: "rejoin", phase: "rebuild", from: null, recovered: false });
  removeFileDurably(join(pgdata, "PG_VERSION"));
  moveData(join(pgdata, "base"), join(staging, "base"));
  for (const path of dataDirectoriesOf(layout)) {
    const place = stagedSpace(dirname(path));
    moveData(path, join(place, basename(path)));
    if (!places.includes(place)) rmSync(place, { recursive: true });
  }
  replaceFileDurably(join(staging, "PG_VERSION"), `${layout.major}\n`);
}

/** Moves only PostgreSQL's files, because pgBackRest deletes whatever the backup lacks. */
function moveData(from: string, to: string): void {
  mkdirSync(to, { recursive: true, mode: 0o700 });
  for (const entry of existsSync(from) ? readdirSync(from, { withFileTypes: true }) : []) {
    if (!isPostgresName(entry.name)) continue;
    if (entry.isDirectory()) moveData(join(from, entry.name), join(to, entry.name));
    else if (entry.isFile()) renameSync(join(from, entry.name), join(to, entry.name));
  }
}
