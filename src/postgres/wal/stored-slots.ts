/** Reads and drops the replication slots of a stopped server. */

import { readdirSync, renameSync, rmSync } from "node:fs";
import { join } from "node:path";
import type { Lsn } from "../../control/values/lsn.js";
import { fsyncDirectory } from "../../storage/durable-file.js";
import { readSlotFile } from "../formats/slot-state.js";

export interface StoredSlot {
  readonly name: string;
  readonly restartLsn: Lsn;
  /** True for PostgreSQL's own copy of a failover slot. */
  readonly isSynced: boolean;
}

/** The slots that retain WAL. @throws if a slot's file is not understood */
export function storedSlots(pgdata: string): StoredSlot[] {
  const directory = join(pgdata, "pg_replslot");
  const names = readdirSync(directory).filter((name) => /^\w+$/.test(name));
  return names.flatMap((name) => {
    const { restartLsn, isSynced } = readSlotFile(join(directory, name, "state"));
    return restartLsn === null ? [] : [{ name, restartLsn, isSynced }];
  });
}

/** The server deletes a directory with this suffix at startup, so an interruption leaves no half of a slot. */
export function dropStoredSlot(pgdata: string, name: string): void {
  const directory = join(pgdata, "pg_replslot");
  const dropped = join(directory, `${name}.tmp`);
  rmSync(dropped, { recursive: true, force: true });
  renameSync(join(directory, name), dropped);
  fsyncDirectory(directory);
  rmSync(dropped, { recursive: true });
}
