// Makes an archive look old, without writing its WAL.
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { segmentName } from "../../src/postgres/formats/wal-chain.js";
import { own } from "../harness/installation.js";

export const nameOfSegment = (timeline: number, segment: number) => segmentName(timeline, BigInt(segment), 2n ** 24n);

/** The path of the file that `addOldSegments` creates for a segment. */
export function oldSegmentPath(archive: string, timeline: number, segment: number): string {
  const name = nameOfSegment(timeline, segment);
  return join(archive, name.slice(0, 16), `${name}-${"0".repeat(40)}.zst`);
}

/** Adds an empty file for each segment from `first` up to, but not including, `end`. */
export function addOldSegments(archive: string, timeline: number, first: number, end: number): void {
  for (let segment = first; segment < end; segment += 1) {
    const path = oldSegmentPath(archive, timeline, segment);
    const created = mkdirSync(join(path, ".."), { recursive: true });
    if (created !== undefined) own(created);
    writeFileSync(path, "");
  }
}
