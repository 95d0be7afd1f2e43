/** Reads and drops the replication slots of a stopped server. */
import { readdirSync, renameSync, rmSync } from "node:fs";
import { endianness } from "node:os";
import { join } from "node:path";
import type { Lsn } from "../../control/values/lsn.js";
import { formatLsn } from "../../control/values/lsn.js";
import { fsyncDirectory } from "../../storage/durable-file.js";
import { readBytesSync } from "../../storage/limited-read.js";

export interface StoredSlot {
  readonly name: string;
  readonly restartLsn: Lsn;
  /** True for PostgreSQL's own copy of a failover slot. */
  readonly isSynced: boolean;
}

/** Offsets in ReplicationSlotOnDisk (slot.c). Version 3 added the cause of an invalidation, and version 5 the `synced` flag. */
const at = { version: 8, name: 16, restartLsn: 96, invalidated: 104, synced: 193 };
const slotMagic = 0x1051ca1;
/** PostgreSQL 13 to 15, 16, and 17 and 18. */
const knownVersions = [2, 3, 5];

/** The slots that retain WAL. @throws if a slot's file is not understood */
export function storedSlots(pgdata: string): StoredSlot[] {
  const directory = join(pgdata, "pg_replslot");
  const names = readdirSync(directory).filter((name) => /^\w+$/.test(name));
  return names.flatMap((name) => {
    const path = join(directory, name, "state");
    const bytes = readBytesSync(path);
    const int32 = (offset: number) => bytes[`readUInt32${endianness()}`](offset);
    const isSlot = bytes.length > at.invalidated + 4 && int32(0) === slotMagic;
    const version = isSlot ? int32(at.version) : 0;
    if (!knownVersions.includes(version) || bytes.indexOf(`${name}\0`, at.name) !== at.name)
      throw new Error(`"${path}" has an unknown format`);
    const restartLsn = bytes[`readBigUInt64${endianness()}`](at.restartLsn);
    if (restartLsn === 0n || (version >= 3 && int32(at.invalidated) !== 0)) return [];
    return [{ name, restartLsn: formatLsn(restartLsn), isSynced: version >= 5 && bytes[at.synced] === 1 }];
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
