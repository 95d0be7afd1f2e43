/** Recovers a restored copy privately, and turns it into a database of its own. */

import {
  cpSync,
  existsSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  readlinkSync,
  renameSync,
  symlinkSync,
  unlinkSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import type pg from "pg";
import type { Lsn } from "../../../control/values/lsn.js";
import { newestTimeline, timelineName, timelineOf } from "../../../postgres/formats/wal-chain.js";
import { leaveToItsSource } from "../../../postgres/wal/archive-status.js";
import {
  correctHistory,
  placeholderHistory,
  readForkLsn,
  readHistory,
} from "../../../postgres/wal/timeline-history.js";
import { removeTreeSync } from "../../../storage/deletion.js";
import { fsyncDirectory, removeFileSync, replaceFileDurably } from "../../../storage/durable-file.js";
import { errorCode } from "../../../storage/errors.js";
import type { Repository } from "../adapters/config-file.js";
import { BackupError } from "../state/errors.js";
import type { RestorePlan } from "../state/plan.js";
import { listArchive, readArchived } from "./archive-files.js";
import { workDirectory } from "./fetch-script.js";
import { readDatabases } from "./info.js";
import type { PrivateServer } from "./private-server.js";
import { type Reached, Replay, type ReplayOptions } from "./replay.js";

export interface RecoveryOptions extends ReplayOptions {
  /** As for `restoreFiles`. Tablespaces that were created after the backup go there too. */
  readonly tablespaces: string | null;
  /** With `willArchive`, the new timeline is higher than this, and than all in the repository. */
  readonly aboveTimeline?: number;
}

export interface Tablespace {
  readonly path: string;
  /** Its location in the original, if it was created after the backup. */
  readonly original: string | null;
}

/** Ends recovery at the target, on a new timeline. Call `stop` on the result, whatever else happens. @throws BackupError */
export async function recoverCopy(
  repository: Repository,
  plan: RestorePlan,
  options: RecoveryOptions,
): Promise<RestoredCopy> {
  const { directory, willArchive, aboveTimeline = 0 } = options;
  // A promotion takes the first number without a history file. It does not read these files, and `fetchHistories` fills them.
  const highest = willArchive ? Math.max(aboveTimeline, plan.newestTimeline) : 0;
  for (let timeline = plan.timeline + 1; timeline <= highest; timeline += 1)
    writeFileSync(join(directory, "pg_wal", `${timelineName(timeline)}.history`), "");
  // The server would flush the files one by one, at its start and again as it resets unlogged tables.
  const settings = { ...options.settings, allow_in_place_tablespaces: "on", fsync: "off" };
  const replay = new Replay(repository, plan, { ...options, settings });
  const { server, reached } = await replay.run();
  try {
    // PostgreSQL names the target timeline as the parent, even if recovery stopped before it.
    correctHistory(directory);
    const timeline = newestTimeline(readdirSync(join(directory, "pg_wal")));
    if (willArchive) await fetchHistories(repository, plan, timeline, options);
    const fork = { timeline, forkLsn: readForkLsn(directory, timeline, null) };
    return new RestoredCopy({ options, server, redirected: replay.redirected }, reached, fork);
  } catch (error) {
    await server.stop("immediate");
    throw error;
  }
}

/** A standby asks its primary for the history files of all timelines before the new one. @throws BackupError */
async function fetchHistories(
  repository: Repository,
  plan: RestorePlan,
  newTimeline: number,
  options: RecoveryOptions,
): Promise<void> {
  const { directory } = options;
  const stored = (await readDatabases(repository, options)).findLast(
    (database) => database.systemIdentifier === plan.systemIdentifier,
  );
  const archiveId = stored?.archiveId ?? "";
  const names = (await listArchive(repository, archiveId, { ...options, recurse: false })).map(({ name }) => name);
  if (newestTimeline(names) >= newTimeline) {
    const message = `another server began timeline ${newestTimeline(names)} during the restore`;
    throw new BackupError("backup-failed", message, "Run the restore again.");
  }
  for (let timeline = plan.timeline + 1; timeline < newTimeline; timeline += 1) {
    const name = `${timelineName(timeline)}.history`;
    const text = names.includes(name)
      ? `${await readArchived(repository, archiveId, name, options)}\n`
      : placeholderHistory(readHistory(directory, plan.timeline), plan.timeline);
    replaceFileDurably(join(directory, "pg_wal", name), text);
  }
}

interface Parts {
  readonly options: RecoveryOptions;
  readonly server: PrivateServer;
  readonly redirected: ReadonlyMap<string, string>;
}

/** Its server has ended recovery, and accepts writes. */
export class RestoredCopy {
  readonly #parts: Parts;

  constructor(
    parts: Parts,
    readonly reached: Reached,
    readonly fork: { readonly timeline: number; readonly forkLsn: Lsn },
  ) {
    this.#parts = parts;
  }

  dsn(database?: string): string {
    return this.#parts.server.dsn(database);
  }

  query<T extends pg.QueryResultRow>(sql: string, values?: unknown[], database?: string): Promise<T[]> {
    return this.#parts.server.query<T>(sql, values, database);
  }

  /** Leaves a data directory that was shut down cleanly, but needs `syncDataDirectory`. Can be repeated. @throws BackupError */
  async stop(): Promise<{ readonly tablespaces: Readonly<Record<string, Tablespace>> }> {
    const { server, options } = this.#parts;
    const isClean = await server.stop("fast");
    removeTreeSync(join(options.directory, workDirectory), "own");
    if (!isClean) throw new BackupError("backup-failed", `the restored server did not shut down: ${server.problem}`);
    forgetEarlierWal(options.directory, this.fork.timeline);
    return { tablespaces: this.#placeTablespaces() };
  }

  /** Moves out the tablespaces that replay created inside the copy. */
  #placeTablespaces(): Record<string, Tablespace> {
    const { options, redirected } = this.#parts;
    const links = join(options.directory, "pg_tblspc");
    const found: Record<string, Tablespace> = {};
    for (const oid of readdirSync(links)) {
      const [link, original = null] = [join(links, oid), redirected.get(oid) || undefined];
      const isLink = lstatSync(link).isSymbolicLink();
      if (!isLink && original !== null) {
        // The other directories there are named after tablespaces, which cannot begin with "pg_".
        const own = options.tablespaces === null ? null : join(options.tablespaces, `pg_${oid}`);
        if (own !== null) removeTreeSync(own, "own");
        moveTablespace(link, own ?? original);
      }
      if (isLink || original !== null) found[oid] = { path: readlinkSync(link), original };
    }
    return found;
  }
}

function moveTablespace(link: string, place: string): void {
  mkdirSync(place, { recursive: true, mode: 0o700 });
  for (const name of readdirSync(link)) {
    const [from, to] = [join(link, name), join(place, name)];
    if (existsSync(to)) throw new BackupError("backup-failed", `tablespace directory "${to}" already exists`);
    try {
      renameSync(from, to);
    } catch (error) {
      if (errorCode(error) !== "EXDEV") throw error;
      cpSync(from, to, { recursive: true });
    }
  }
  fsyncDirectory(place);
  removeTreeSync(link, "own");
  symlinkSync(place, link);
}

/** The archive has the WAL of earlier timelines, and would refuse a partial segment that differs from an earlier one. */
function forgetEarlierWal(directory: string, timeline: number): void {
  const wal = join(directory, "pg_wal");
  for (const name of readdirSync(wal)) {
    if (timelineOf(name) === 0 || timelineOf(name) >= timeline) continue;
    removeFileSync(join(wal, "archive_status", `${name}.ready`));
    if (name.endsWith(".partial")) unlinkSync(join(wal, name));
    else leaveToItsSource(directory, name);
  }
}
