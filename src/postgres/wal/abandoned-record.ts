/**
 * The old primary's last record can be incomplete. A standby that has its beginning waits for the next page, and keeps
 * doing so on the new timeline. If that page is in a later segment, it requests the new timeline from there, confirms
 * WAL without the segments in between, and panics when it needs them.
 *
 * An empty page in that place makes recovery give up the record, and return to the switch point. No history needs the
 * page, because it is past the end of its timeline.
 */

import { open } from "node:fs/promises";
import type { Fork } from "../../control/failover/lineage/lineage.js";
import { parseLsn } from "../../control/values/lsn.js";
import { absentIsNull } from "../../storage/disk.js";
import { replaceFileDurably } from "../../storage/durable-file.js";
import { Pages } from "../formats/record-scan.js";
import { continuedBytes, emptyPage } from "../formats/wal-page.js";
import { controlFile, later } from "./wal-end.js";

/** Call this before a standby follows a new timeline. @param forks the switch points ahead of it */
export async function endAbandonedRecord(pgdata: string, [fork]: readonly Fork[]): Promise<void> {
  if (fork === undefined) return;
  const pages = new Pages(pgdata, await controlFile(pgdata), fork.from);
  const { pageBytes, segmentBytes } = pages;
  const position = parseLsn(fork.lsn);
  const forkSegment = position - (position % segmentBytes);
  if ((await pages.read(forkSegment + segmentBytes - pageBytes, Number(pageBytes))) === null) return;
  const first = await pages.read(forkSegment, Number(pageBytes));
  if (first === null) return;
  let address = later(forkSegment + segmentBytes, await pages.lastSegment(position));
  for (let page = await pages.read(address); page !== null; page = await pages.read(address)) {
    if (continuedBytes(page) === 0) return;
    address += pageBytes;
  }
  const page = emptyPage(first, address, segmentBytes, fork.from);
  const file = await absentIsNull(open(pages.pathOf(address), "r+"));
  if (file === null) replaceFileDurably(pages.pathOf(address), Buffer.concat([page], Number(segmentBytes)), 0o640);
  else await file.write(page, 0, page.length, Number(address % segmentBytes)).finally(() => file.close());
}
