/** The part of `prepare` that looks at the WAL and tablespace volumes before the server can write to them. */
import { existsSync, lstatSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { describeError } from "../../control/errors.js";
import { isLost } from "../../control/server/volumes/condition.js";
import { describeLoss } from "../../control/server/volumes/findings.js";
import { dataMajor } from "../../postgres/formats/versions.js";
import { isSegmentName } from "../../postgres/formats/wal-chain.js";
import { readPhase } from "../../postgres/prepare/journal.js";
import { readIntent } from "../../postgres/prepare/state.js";
import { isServerRunning } from "../../postgres/server/postmaster.js";
import { recordTablespaces } from "../../postgres/volumes/records.js";
import { CliError, exitCodes } from "../errors.js";

/**
 * Without its WAL, a standby would refill the mount point from the primary, and forget commits that it has confirmed.
 * @param isSeparate true if pg_wal is known to be a mount point
 * @throws CliError
 */
export function requireWalVolume(pgdata: string, stateDir: string, isSeparate: boolean): void {
  const path = join(pgdata, "pg_wal");
  if (!isSeparate && lstatSync(path, { throwIfNoEntry: false })?.isSymbolicLink() !== true) return;
  // A restored backup gets its WAL from the archive, and a full copy needs none.
  if (!existsSync(join(pgdata, "PG_VERSION")) || existsSync(join(pgdata, "backup_label"))) return;
  if (readPhase(stateDir) !== null || readIntent(stateDir)?.method === "rebuild") return;
  if (existsSync(path) && readdirSync(path).some(isSegmentName)) return;
  throw new CliError(
    "no-wal",
    `directory "${path}" is missing or contains no WAL`,
    "Mount its volume. If that is lost, mount a replacement and move the data directory aside, so that the node is cloned again.",
    exitCodes.failed,
  );
}

/** Never throws, because PostgreSQL runs without a tablespace, and the agent looks again. */
export async function noteTablespaces(pgdata: string, stateDir: string, warn: (text: string) => void): Promise<void> {
  try {
    const major = dataMajor(pgdata);
    if (major === null || !existsSync(stateDir) || isServerRunning(pgdata)) return;
    const records = await recordTablespaces(pgdata, stateDir, major);
    for (const record of records.filter(isLost)) warn(describeLoss(record));
  } catch (error) {
    warn(`could not check the tablespaces: ${describeError(error)}`);
  }
}
