/** Finds rare records in WAL segments, and redirects the creation of tablespaces. */
import { closeSync, openSync, readSync, writeSync } from "node:fs";
import { endianness } from "node:os";
import { parseLsn } from "../../../control/values/lsn.js";
import type { ControlFileDetails } from "../../../postgres/formats/control-file.js";
import { runTool, ToolError } from "../../../postgres/server/tools.js";
import { crc32c } from "../../../storage/crc32c.js";

export interface DumpedRecord {
  readonly lsn: bigint;
  readonly bytes: number;
  readonly description: string;
}

/**
 * Lists the records of one resource manager.
 * @param range pg_waldump's arguments that select the WAL
 * @param wanted selects records by their description
 */
export async function dumpRecords(
  bindir: string,
  manager: string,
  range: readonly string[],
  wanted = /^/,
): Promise<DumpedRecord[]> {
  const records: DumpedRecord[] = [];
  const onOutput = (line: string) => {
    const at = line.indexOf(" desc: ");
    const description = line.slice(at + " desc: ".length);
    if (at < 0 || !wanted.test(description)) return;
    const [, bytes, lsn] = /\/\s*(\d+), tx:.*? lsn: (\w+\/\w+),/.exec(line) ?? [];
    if (lsn !== undefined) records.push({ lsn: parseLsn(lsn), bytes: Number(bytes), description });
  };
  await runTool({ bindir, tool: "pg_waldump", args: ["-r", manager, ...range], onOutput }).catch((error: unknown) => {
    // It also fails at the end of the valid WAL.
    if (!(error instanceof ToolError) || error.code !== "TOOL_FAILED") throw error;
  });
  return records;
}

const [pageHeaderBytes, recordHeaderBytes, crcOffset, oidBytes] = [24, 24, 20, 4];
/** The lengths of the headers that can precede a record's main data, by their first byte (xlogrecord.h). */
const dataHeaderBytes: Readonly<Record<number, number>> = { 252: 5, 253: 3, 254: 5, 255: 2 };
const firstMainDataId = 254;

/**
 * Replay of CREATE TABLESPACE writes to the directory in the record, where the node's live server has its files. This empties
 * the location in a private copy of the segment, which makes the tablespace a directory in pg_tblspc.
 * @returns the original locations by OID
 */
export async function redirectTablespaces(
  bindir: string,
  path: string,
  { walSegmentBytes, walPageBytes }: Pick<ControlFileDetails, "walSegmentBytes" | "walPageBytes">,
): Promise<Map<string, string>> {
  const locations = new Map<string, string>();
  const records = await dumpRecords(bindir, "Tablespace", [path]);
  const file = openSync(path, "r+");
  try {
    for (const { lsn, bytes, description } of records) {
      const [, oid, location] = /^CREATE (\d+) "(.*)/.exec(description) ?? [];
      if (oid === undefined || location === undefined) continue;
      locations.set(oid, location.replace(/"$/, ""));
      const places: number[] = [];
      for (let at = Number(lsn % BigInt(walSegmentBytes)); places.length < bytes; at += 1) {
        if (at % walPageBytes === 0) at += pageHeaderBytes;
        places.push(at);
      }
      const record = Buffer.alloc(bytes);
      for (const [index, at] of places.entries()) readSync(file, record, index, 1, at);
      emptyLocation(record);
      for (const [index, at] of places.entries()) writeSync(file, record, index, 1, at);
    }
  } finally {
    closeSync(file);
  }
  return locations;
}

function emptyLocation(record: Buffer): void {
  let at = recordHeaderBytes;
  for (let id = 0; id < firstMainDataId; ) {
    id = record.readUInt8(at);
    const length = dataHeaderBytes[id];
    if (length === undefined) throw new Error("a CREATE TABLESPACE record has an unknown format");
    at += length;
  }
  record.writeUInt8(0, at + oidBytes);
  const crc = crc32c(Buffer.concat([record.subarray(recordHeaderBytes), record.subarray(0, crcOffset)]));
  if (endianness() === "LE") record.writeUInt32LE(crc, crcOffset);
  else record.writeUInt32BE(crc, crcOffset);
}
