/** Finds the databases whose copy a restore of a finished backup could replay wrongly. */

import { join } from "node:path";
import { parseLsn } from "../../../control/values/lsn.js";
import { readControlFile } from "../../../postgres/formats/control-file.js";
import { doubtfulInWal } from "../../../postgres/formats/copied-database.js";
import { Pages } from "../../../postgres/formats/record-scan.js";
import { segmentName } from "../../../postgres/formats/wal-chain.js";
import type { Repository } from "../adapters/config-file.js";
import type { BackupSet } from "../state/contents.js";
import { withScratch } from "./archive-files.js";
import { pgbackrest } from "./pgbackrest.js";

/** Reads the WAL from the archive, because the server may have removed it. Only one segment is on disk at a time. */
export function doubtfulInBackup(
  repository: Repository,
  pgdata: string,
  backup: BackupSet,
  signal: AbortSignal,
): Promise<number[]> {
  const range = { startLsn: parseLsn(backup.startLsn), endLsn: parseLsn(backup.stopLsn) - 1n };
  return withScratch((directory) => {
    const path = join(directory, "segment");
    let fetched = "";

    class ArchivedPages extends Pages {
      override pathOf(): string {
        return path;
      }

      protected override async readChunk(address: bigint, length: number): Promise<Buffer<ArrayBuffer>> {
        const name = segmentName(backup.timeline, address / this.segmentBytes, this.segmentBytes);
        if (name !== fetched) await pgbackrest(repository, ["archive-get", name, path], { signal });
        fetched = name;
        return super.readChunk(address, length);
      }
    }

    return doubtfulInWal(new ArchivedPages(pgdata, readControlFile(pgdata), backup.timeline), range);
  });
}
