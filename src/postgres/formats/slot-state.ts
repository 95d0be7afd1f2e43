/** The file "state" of a replication slot: ReplicationSlotOnDisk in slot.c. */

import { basename, dirname } from "node:path";
import type { Lsn } from "../../control/values/lsn.js";
import { formatLsn } from "../../control/values/lsn.js";
import { crc32c } from "../../storage/crc32c.js";
import { readBytesSync } from "../../storage/limited-read.js";
import { isLittleEndian, viewOf } from "./bytes.js";
import { fileVersions } from "./versions.js";

/** Version 3 added the cause of an invalidation, and version 5 the `synced` flag. */
const at = { checksum: 4, version: 8, name: 16, database: 80, restartLsn: 96, invalidated: 104, synced: 193 };
const slotMagic = 0x1051ca1;

export interface SlotFile {
  readonly isLogical: boolean;
  /** Null if the slot retains no WAL. */
  readonly restartLsn: Lsn | null;
  readonly isSynced: boolean;
}

/** @throws if the file is not understood, or belongs to another slot than its directory */
export function readSlotFile(path: string): SlotFile {
  const bytes = readBytesSync(path);
  const view = viewOf(bytes);
  const int32 = (offset: number) => view.getUint32(offset, isLittleEndian);
  const isSlot = bytes.length > at.invalidated + 4 && int32(0) === slotMagic;
  const version = isSlot ? int32(at.version) : 0;
  const hasName = bytes.indexOf(`${basename(dirname(path))}\0`, at.name) === at.name;
  if (!hasName || !fileVersions.some(({ slot }) => slot === version))
    throw new Error(`"${path}" has an unknown format`);
  const restartLsn = view.getBigUint64(at.restartLsn, isLittleEndian);
  const isInvalid = version >= 3 && int32(at.invalidated) !== 0;
  return {
    isLogical: int32(at.database) !== 0,
    restartLsn: restartLsn === 0n || isInvalid ? null : formatLsn(restartLsn),
    isSynced: version >= 5 && bytes[at.synced] === 1,
  };
}

/** Returns a logical slot's file without its database, with which it passes for a physical slot. */
export function asPhysicalSlot(original: Buffer): Buffer {
  const bytes = Buffer.from(original);
  viewOf(bytes).setUint32(at.database, 0);
  viewOf(bytes).setUint32(at.checksum, crc32c(bytes.subarray(at.version)), isLittleEndian);
  return bytes;
}
