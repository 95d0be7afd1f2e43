/** The layout of a WAL record (xlogrecord.h). Most contents differ between versions, and are left to pg_waldump. */
import { crc32c } from "../../storage/crc32c.js";
import { isLittleEndian, viewOf } from "./bytes.js";

export const recordHeaderBytes = 24;
/** The offset of xl_info, which xl_rmid follows. */
export const infoOffset = 16;
const previousOffset = 8;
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

/** xl_prev: where the record before this one begins. */
export function previousRecord(record: Buffer): bigint {
  return viewOf(record).getBigUint64(previousOffset, isLittleEndian);
}

export type RecordKind = "checkpoint" | "commit" | "end-prepared" | "copy-database" | "other";

/** RM_DBASE_ID, the highest resource manager of which `kindOf` knows a record. */
export const databaseManager = 4;

/** By xl_rmid and the operation in xl_info. These numbers are the same in every version. */
const kinds: Readonly<Record<number, Readonly<Record<number, RecordKind>>>> = {
  // XLOG_CHECKPOINT_SHUTDOWN and XLOG_CHECKPOINT_ONLINE (pg_control.h)
  0: { 0: "checkpoint", 1: "checkpoint" },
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

/** Where the main data begins in a record that refers to no block. */
function mainDataOffset(record: DataView): number {
  let at = recordHeaderBytes;
  for (let id = 0; id < firstMainDataId;) {
    id = record.getUint8(at);
    const length = dataHeaderBytes[id];
    if (length === undefined) throw new Error("a WAL record has an unknown format");
    at += length;
  }
  return at;
}

export interface Checkpoint {
  readonly redoLsn: bigint;
  readonly timeline: number;
  /** The first transaction ID that was unused when the checkpoint began. */
  readonly nextXid: number;
}

/** See struct CheckPoint in pg_control.h. */
export function checkpointOf(record: DataView, major: number): Checkpoint {
  const at = mainDataOffset(record);
  const nextXid = record.getBigUint64(at + (major < 19 ? 24 : 32), isLittleEndian);
  const [redoLsn, timeline] = [record.getBigUint64(at, isLittleEndian), record.getUint32(at + 8, isLittleEndian)];
  return { redoLsn, timeline, nextXid: Number(BigInt.asUintN(32, nextXid)) };
}

/**
 * The transaction that an "end-prepared" record finishes (xl_xact_commit and xl_xact_abort in xact.h). Returns null if the lists
 * that precede it are longer than the view.
 */
export function preparedXid(record: DataView, major: number): number | null {
  const start = mainDataOffset(record) + 8;
  const flags = record.getUint32(start, isLittleEndian);
  const hasDatabase = 0x001;
  // The flag and the entry size of the subtransactions, files, statistics and invalidations. Each list begins with its length.
  const lists = [
    [0x002, 4],
    [0x004, 12],
    [0x100, major < 18 ? 12 : 16],
    [0x008, 16],
  ] as const;
  let at = start + 4 + (flags & hasDatabase ? 2 * oidBytes : 0);
  for (const [flag, entryBytes] of lists) {
    if (flags & flag) at += 4 + entryBytes * record.getUint32(at, isLittleEndian);
    if (at + 4 > record.byteLength) return null;
  }
  return record.getUint32(at, isLittleEndian);
}

/** The database whose files a "copy-database" record copies (xl_dbase_create_file_copy_rec in dbcommands_xlog.h). */
export function copiedDatabase(record: DataView): number {
  return record.getUint32(mainDataOffset(record) + 2 * oidBytes, isLittleEndian);
}

/** Returns null if the record does neither. A move to another tablespace is logged as a copy and a drop of the same database. */
export function createdOrDroppedDatabase(record: DataView): number | null {
  if (record.getUint8(infoOffset + 1) !== databaseManager) return null;
  return record.getUint32(mainDataOffset(record), isLittleEndian);
}

/** XLOG_BACKUP_END and XLOG_FPI_FOR_HINT (pg_control.h), as xl_info followed by xl_rmid. */
const [backupEnd, hintImage] = [0x5000, 0xa000];
const typeOf = (record: DataView) => record.getUint16(infoOffset) & 0xf0ff;

export function endsBackup(record: DataView, startLsn: bigint): boolean {
  return typeOf(record) === backupEnd && record.getBigUint64(mainDataOffset(record), isLittleEndian) === startLsn;
}

/** True if the record creates or drops the database, or may change more than hint bits in one of its blocks. */
export function mayChangeDatabase(record: DataView, database: number): boolean {
  const isAt = (offset: number) => record.getUint32(offset, isLittleEndian) === database;
  if (record.getUint8(infoOffset + 1) === databaseManager) return createdOrDroppedDatabase(record) === database;
  if (typeOf(record) === hintImage) return false;
  if (recordLength(record) === recordHeaderBytes || record.getUint8(recordHeaderBytes) in dataHeaderBytes) return false;
  // The first block's tablespace and database follow its header of 4 bytes, and any header of its image, of 5 or 7.
  const at = recordHeaderBytes + 4 + oidBytes;
  const hasImage = record.getUint8(recordHeaderBytes + 1) & 0x10;
  return hasImage ? isAt(at + 5) || isAt(at + 7) : isAt(at);
}

function checksumOf(record: Buffer): number {
  return crc32c(record.subarray(0, checksumOffset), crc32c(record.subarray(recordHeaderBytes)));
}

export function hasValidChecksum(record: Buffer): boolean {
  return checksumOf(record) === viewOf(record).getUint32(checksumOffset, isLittleEndian);
}

/** Removes the location from a record of CREATE TABLESPACE. */
export function emptyLocation(record: Buffer): void {
  record.writeUInt8(0, mainDataOffset(viewOf(record)) + oidBytes);
  viewOf(record).setUint32(checksumOffset, checksumOf(record), isLittleEndian);
}
