/** Builds a standby's upgraded data directory from its own files and the primary's parcel. */

import { closeSync, existsSync, linkSync, mkdirSync, openSync, statSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { surveyLayout } from "../../../postgres/directory/layout.js";
import { readControlFile } from "../../../postgres/formats/control-file.js";
import { syncDataDirectory } from "../../../postgres/server/tools.js";
import { removeTree } from "../../../storage/deletion.js";
import { UpgradeError } from "./errors.js";
import { unhurried } from "./files.js";
import { beginChanges, moveToStaging, removeNewSpaces } from "./journal.js";
import { listData, type Manifest, relationFile } from "./manifest.js";
import { type FetchPart, openParcel } from "./parcel.js";
import { requireKnownSlots } from "./slots.js";
import { Workspace } from "./workspace.js";

export interface StandbyStaging {
  readonly pgdata: string;
  /** Where the new directory is to be. */
  readonly staging: string;
  /** The system identifier of the primary's new data. */
  readonly systemIdentifier: string;
  readonly fetch: FetchPart;
  /** The slots that are carried, or whose loss the operator has accepted. */
  readonly knownSlots: readonly string[];
  /** True if the result is discarded, and need not be flushed. */
  readonly isRehearsal?: boolean;
  readonly signal?: AbortSignal | undefined;
}

const notIdentical = (why: string) =>
  new UpgradeError("not-identical", `this standby cannot be proven identical to the primary: ${why}`);

/** Needs the workspace that `prepareUpgrade` has left. It can be repeated. After a failure, call `undoUpgrade`. @throws UpgradeError */
export async function stageStandby({
  pgdata,
  staging,
  systemIdentifier,
  fetch,
  knownSlots,
  isRehearsal,
  signal,
}: StandbyStaging): Promise<void> {
  const space = new Workspace(pgdata);
  const spec = space.readSpec();
  const { manifest, read } = await openParcel(fetch, systemIdentifier);
  requireSameCheckpoint(pgdata, manifest.source);
  requireKnownSlots(pgdata, knownSlots);
  if (existsSync(space.journal)) await removeNewSpaces(pgdata, spec);
  else beginChanges(pgdata, space, spec);
  // PostgreSQL gives its files the group access that the data directory has.
  const mode = statSync(pgdata).mode & 0o750;
  for (const path of [space.data, staging]) await removeTree(path, "own");
  mkdirSync(join(space.data, "pg_tblspc"), { recursive: true, mode });
  const { tablespaces } = surveyLayout(pgdata, spec.from);
  for (const oid of manifest.tablespaces) {
    const oldOid = manifest.oldTablespaces?.[oid] ?? oid;
    const location = tablespaces[oldOid];
    if (location === undefined || !existsSync(location))
      throw notIdentical(`it lacks the tablespace with OID ${oldOid}`);
    symlinkSync(location, join(space.data, "pg_tblspc", oid));
  }
  for (const path of manifest.directories) mkdirSync(join(space.data, path), { recursive: true, mode });
  await linkRelations(pgdata, spec.from, space.data, manifest);
  for await (const [path, size] of unhurried(manifest.files)) {
    signal?.throwIfAborted();
    const file = openSync(join(space.data, path), "wx", mode & 0o640);
    try {
      for await (const piece of read(size)) writeFileSync(file, piece);
    } finally {
      closeSync(file);
    }
  }
  if (!isRehearsal) await syncDataDirectory(spec, space.data);
  moveToStaging(space, staging);
}

/**
 * Requires that this standby stopped at the primary's shutdown checkpoint, which is the only proof that their data is
 * the same. Comparing files would not work. A standby that stopped early can have the right sizes and valid checksums,
 * and a correct one differs from the primary in hint bits and in pages that were added but never used.
 */
function requireSameCheckpoint(pgdata: string, source: Manifest["source"]): void {
  const own = readControlFile(pgdata);
  if (own.systemIdentifier !== source.systemIdentifier) throw notIdentical("it has another database");
  if (own.state !== "shut down in recovery" || own.isUnfinishedBackup)
    throw notIdentical("it did not shut down cleanly");
  // Require checksums if the primary has them, because pg_checksums changes one node at a time. With the primary's
  // pg_control, every page of this standby would count as damaged.
  if (source.dataChecksums && !own.dataChecksums) throw notIdentical("it lacks the primary's data checksums");
  if (own.timeline === source.timeline && own.checkpointLsn === source.checkpointLsn) return;
  const place = ({ checkpointLsn, timeline }: Manifest["source"]) => `${checkpointLsn} on timeline ${timeline}`;
  throw notIdentical(`its last checkpoint is at ${place(own)}, and the primary's at ${place(source)}`);
}

/** Links every segment and map that this node has, which need not be the ones that the primary has. */
async function linkRelations(pgdata: string, major: number, target: string, { links }: Manifest): Promise<void> {
  const newPaths = new Map(links);
  const missing = new Set(newPaths.keys());
  for await (const path of unhurried(listData(pgdata, major, ["base"]).files)) {
    const file = relationFile(path);
    const to = newPaths.get(file?.relation ?? "");
    if (file === null || to === undefined || file.fork === "_init") continue;
    linkSync(join(pgdata, path), join(target, to + file.suffix));
    missing.delete(path);
  }
  for (const path of missing) throw notIdentical(`it lacks file "${path}"`);
}
