/**
 * Recovery to a time stops only at a commit, but DROP DATABASE removes the files before its commit. If that is the first commit
 * after the time, recovery succeeds without the database that the operator wants back.
 */
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { formatLsn, type Lsn, parseLsn } from "../../../control/values/lsn.js";
import { type RestorePlan, unreachable } from "../state/plan.js";
import type { PrivateServer } from "./private-server.js";
import { dumpRecords } from "./wal-records.js";

interface Stopped {
  readonly directory: string;
  readonly bindir: string;
  /** The end of the replayed WAL. */
  readonly lsn: Lsn;
}

interface Row {
  readonly name: string;
  readonly place: string;
  readonly file: string;
}

/** The command marks the row as invalid, and then deletes it. One that failed long ago has left an older transaction ID. */
const droppingSql = `
SELECT datname AS name, ctid::text AS place, pg_relation_filenode(tableoid)::text AS file FROM pg_database
 WHERE datconnlimit = -2 AND age(xmax) <= age(pg_snapshot_xmin(pg_current_snapshot())::xid)`;

/** @param server waiting at the target @throws BackupError */
export async function requireNoPartialDrop(server: PrivateServer, plan: RestorePlan, stopped: Stopped): Promise<void> {
  if (plan.stop.kind !== "time") return;
  const [row] = await server.query<Row>(droppingSql);
  if (row === undefined) return;
  const start = await startOfDrop(row, stopped);
  const hint =
    start === null
      ? "Choose a time before the preceding commit."
      : `To stop just before it, use --to ${start} --timeline ${plan.timeline}.`;
  throw unreachable(
    plan.stop,
    `the next commit is that of DROP DATABASE, so database "${row.name}" would be lost`,
    hint,
  );
}

/** Finds the record that has marked the row. Null if its segment is no longer in pg_wal. */
async function startOfDrop({ place, file }: Row, { directory, bindir, lsn }: Stopped): Promise<Lsn | null> {
  const [block, offset] = place.match(/\d+/g) ?? [];
  const marking = new RegExp(`^INPLACE off:? ${offset}\\b.* rel 1664/0/${file} blk ${block}\\b`);
  const wal = join(directory, "pg_wal");
  const segments = readdirSync(wal).filter((name) => /^[0-9A-F]{24}$/.test(name));
  for (const name of segments.sort().reverse()) {
    const records = await dumpRecords(bindir, "Heap", [join(wal, name)], marking);
    const found = records.findLast((record) => record.lsn < parseLsn(lsn));
    if (found !== undefined) return formatLsn(found.lsn);
  }
  return null;
}
