/** The layout of a WAL record (xlogrecord.h). Most contents differ between versions, and are left to pg_waldump. */
import { crc32c } from "../../storage/crc32c.js";
import { isLittleEndian, viewOf } from "./bytes.js";

export const recordHeaderBytes = 24;
/** The offset of xl_info, which xl_rmid follows. */
export const infoOffset = 16;
const checksumOffset = 20;
/** The size of xl_tot_len, with which a record begins. It is never split between pages. */
export const lengthBytes = 4;
/** Where the data begins in a record that has nothing but more than 255 bytes of main data. */
export const longDataOffset: number = recordHeaderBytes + 5;
/** The lengths of the headers that can precede a record's main data, by their first byte. */
const dataHeaderBytes: Readonly<Record<number, number>> = { 252: 5, 253: 3, 254: 5, 255: 2 };
const firstMainDataId = 254;
const oidBytes = 4;

export function recordLength(record: DataView): number {
  return record.getUint32(0, isLittleEndian);
}

export type RecordKind = "checkpoint" | "switch" | "commit" | "end-prepared" | "copy-database" | "other";

/** By xl_rmid and the operation in xl_info. These numbers are the same in every version. */
const kinds: Readonly<Record<number, Readonly<Record<number, RecordKind>>>> = {
  // XLOG_CHECKPOINT_SHUTDOWN, XLOG_CHECKPOINT_ONLINE and XLOG_SWITCH (pg_control.h)
  0: { 0: "checkpoint", 1: "checkpoint", 4: "switch" },
  // XLOG_XACT_COMMIT, XLOG_XACT_COMMIT_PREPARED and XLOG_XACT_ABORT_PREPARED, also with XLOG_XACT_HAS_INFO (xact.h)
  1: { 0: "commit", 3: "end-prepared", 4: "end-prepared", 8: "commit", 11: "end-prepared", 12: "end-prepared" },
  // XLOG_DBASE_CREATE_FILE_COPY, which is XLOG_DBASE_CREATE before version 15 (dbcommands_xlog.h)
  4: { 0: "copy-database" },
};

export function kindOf(record: DataView): RecordKind {
  return kinds[record.getUint8(infoOffset + 1)]?.[record.getUint8(infoOffset) >> 4] ?? "other";
}

export function recordXid(record: DataView): number {
  return record.getUint32(lengthBytes, isLittleEndian);
}

/** The first transaction ID that was unused when a checkpoint began (struct CheckPoint in pg_control.h). */
export function checkpointNextXid(record: DataView, major: number): number {
  const shortDataOffset = recordHeaderBytes + 2;
  return Number(BigInt.asUintN(32, record.getBigUint64(shortDataOffset + (major < 19 ? 24 : 32), isLittleEndian)));
}

function checksumOf(record: Buffer): number {
  return crc32c(record.subarray(0, checksumOffset), crc32c(record.subarray(recordHeaderBytes)));
}

export function hasValidChecksum(record: Buffer): boolean {
  return checksumOf(record) === viewOf(record).getUint32(checksumOffset, isLittleEndian);
}

/** Removes the location from a record of CREATE TABLESPACE. */
export function emptyLocation(record: Buffer): void {
  let at = recordHeaderBytes;
  for (let id = 0; id < firstMainDataId; ) {
    id = record.readUInt8(at);
    const length = dataHeaderBytes[id];
    if (length === undefined) throw new Error("a CREATE TABLESPACE record has an unknown format");
    at += length;
  }
  record.writeUInt8(0, at + oidBytes);
  viewOf(record).setUint32(checksumOffset, checksumOf(record), isLittleEndian);
}
