/** Finds rare records in WAL segments, and redirects the creation of tablespaces. */

import { closeSync, openSync, readSync, writeSync } from "node:fs";
import { parseLsn } from "../../../control/values/lsn.js";
import type { WalSizes } from "../../../postgres/formats/wal-page.js";
import { recordPieces } from "../../../postgres/formats/wal-page.js";
import { emptyLocation } from "../../../postgres/formats/wal-record.js";
import { runTool, ToolError } from "../../../postgres/server/tools.js";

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

/**
 * Replay of CREATE TABLESPACE writes to the directory in the record, where the node's live server has its files. This empties
 * the location in a private copy of the segment, which makes the tablespace a directory in pg_tblspc.
 * @returns the original locations by OID
 */
export async function redirectTablespaces(bindir: string, path: string, sizes: WalSizes): Promise<Map<string, string>> {
  const locations = new Map<string, string>();
  const records = await dumpRecords(bindir, "Tablespace", [path]);
  const file = openSync(path, "r+");
  try {
    for (const { lsn, bytes, description } of records) {
      const [, oid, location] = /^CREATE (\d+) "(.*)/.exec(description) ?? [];
      if (oid === undefined || location === undefined) continue;
      locations.set(oid, location.replace(/"$/, ""));
      const record = Buffer.alloc(bytes);
      const places = [...recordPieces(lsn % BigInt(sizes.walSegmentBytes), bytes, sizes)];
      for (const { offset, start, end } of places) readSync(file, record, offset, Number(end - start), Number(start));
      emptyLocation(record);
      for (const { offset, start, end } of places) writeSync(file, record, offset, Number(end - start), Number(start));
    }
  } finally {
    closeSync(file);
  }
  return locations;
}
