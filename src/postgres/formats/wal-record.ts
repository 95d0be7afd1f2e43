/** The layout of a WAL record (xlogrecord.h). Its contents differ between versions, and are left to pg_waldump. */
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
