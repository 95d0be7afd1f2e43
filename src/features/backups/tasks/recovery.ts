/** Recovers a restored copy privately, and turns it into a database of its own. */
import {
  cpSync,
  existsSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  readlinkSync,
  renameSync,
  rmSync,
  symlinkSync,
} from "node:fs";
import { join } from "node:path";
import type pg from "pg";
import { describeError } from "../../../control/errors.js";
import type { Lsn } from "../../../control/values/lsn.js";
import { newestTimeline, timelineName, timelineOf } from "../../../postgres/formats/wal-chain.js";
import { runTool } from "../../../postgres/server/tools.js";
import { leaveToItsSource } from "../../../postgres/wal/archive-status.js";
import {
  correctHistory,
  placeholderHistory,
  readForkLsn,
  readHistory,
} from "../../../postgres/wal/timeline-history.js";
import { fsyncDirectory, replaceFileDurably } from "../../../storage/durable-file.js";
import { errorCode } from "../../../storage/errors.js";
import type { Repository } from "../process/config-file.js";
import { BackupError } from "../state/errors.js";
import type { RestorePlan } from "../state/plan.js";
import { listArchive, readArchived } from "./archive-files.js";
import { workDirectory } from "./fetch-script.js";
import { readDatabases } from "./info.js";
import { withoutSecrets } from "./pgbackrest.js";
import type { PrivateServer } from "./private-server.js";
import { type Reached, Replay, type ReplayOptions } from "./replay.js";

export interface RecoveryOptions extends ReplayOptions {
  /** As for `restoreFiles`. Tablespaces that were created after the backup go there too. */
  readonly tablespaces: string | null;
}

export interface Tablespace {
  readonly path: string;
  /** Its location in the original, if it was created after the backup. */
  readonly original: string | null;
}

/** Call `stop` on the result, whatever else happens. @throws BackupError */
export async function recoverCopy(
  repository: Repository,
  plan: RestorePlan,
  options: RecoveryOptions,
): Promise<RecoveredCopy> {
  const settings = { ...options.settings, allow_in_place_tablespaces: "on" };
  const replay = new Replay(repository, plan, { ...options, settings });
  const { server, reached } = await replay.run();
  return new RecoveredCopy({ repository, plan, options, server, redirected: replay.redirected }, reached);
}

interface Parts {
  readonly repository: Repository;
  readonly plan: RestorePlan;
  readonly options: RecoveryOptions;
  readonly server: PrivateServer;
  readonly redirected: ReadonlyMap<string, string>;
}

/** Its server is waiting at the target, and answers queries. */
export class RecoveredCopy {
  readonly #parts: Parts;
  #timeline: number | null = null;

  constructor(
    parts: Parts,
    readonly reached: Reached,
  ) {
    this.#parts = parts;
  }

  dsn(database?: string): string {
    return this.#parts.server.dsn(database);
  }

  query<T extends pg.QueryResultRow>(sql: string, values?: unknown[], database?: string): Promise<T[]> {
    return this.#parts.server.query<T>(sql, values, database);
  }

  /**
   * Ends recovery. Only then is it safe to start the copy elsewhere, because pg_wal has WAL beyond the target. Without a
   * target, WAL that has been archived in the meantime is replayed first.
   * @param aboveTimeline the new timeline is higher than this, and than all in the repository
   */
  async promote(aboveTimeline = 0): Promise<{ readonly timeline: number; readonly forkLsn: Lsn }> {
    const { repository, options, server } = this.#parts;
    const { directory, willArchive } = options;
    if (willArchive) await this.#fetchHistories(aboveTimeline);
    try {
      await server.whileWorking(() => server.query("SELECT pg_promote(true, 100000000)"));
    } catch (error) {
      await server.stop("immediate");
      const message = `could not end recovery: ${server.problem || describeError(error)}`;
      throw new BackupError("backup-failed", withoutSecrets(repository, message));
    }
    // PostgreSQL names the target timeline as the parent, even if recovery stopped before it.
    correctHistory(directory);
    const timeline = newestTimeline(readdirSync(join(directory, "pg_wal")));
    this.#timeline = timeline;
    return { timeline, forkLsn: readForkLsn(directory, timeline, null) };
  }

  /** After a promotion, this leaves a data directory that was shut down cleanly. Can be repeated. @throws BackupError */
  async stop(): Promise<{ readonly tablespaces: Readonly<Record<string, Tablespace>> }> {
    const { server, options } = this.#parts;
    const isClean = await server.stop(this.#timeline === null ? "immediate" : "fast");
    rmSync(join(options.directory, workDirectory), { recursive: true, force: true });
    if (this.#timeline === null) return { tablespaces: {} };
    if (!isClean) throw new BackupError("backup-failed", `the restored server did not shut down: ${server.problem}`);
    forgetEarlierWal(options.directory, this.#timeline);
    return { tablespaces: await this.#placeTablespaces() };
  }

  /** A promotion takes the first number without a history file, and a standby asks its primary for all of those before. */
  async #fetchHistories(aboveTimeline: number): Promise<void> {
    const { repository, plan, options } = this.#parts;
    const { directory } = options;
    const stored = (await readDatabases(repository, options)).findLast(
      (one) => one.systemIdentifier === plan.systemIdentifier,
    );
    const archiveId = stored?.archiveId ?? "";
    const names = (await listArchive(repository, archiveId, { ...options, recurse: false })).map(({ name }) => name);
    const highest = Math.max(aboveTimeline, plan.newestTimeline, newestTimeline(names));
    for (let timeline = plan.timeline + 1; timeline <= highest; timeline += 1) {
      const name = `${timelineName(timeline)}.history`;
      const text = names.includes(name)
        ? `${await readArchived(repository, archiveId, name, options)}\n`
        : placeholderHistory(readHistory(directory, plan.timeline), plan.timeline);
      replaceFileDurably(join(directory, "pg_wal", name), text);
    }
  }

  /** Moves out the tablespaces that replay created inside the copy. */
  async #placeTablespaces(): Promise<Record<string, Tablespace>> {
    const { options, redirected } = this.#parts;
    const links = join(options.directory, "pg_tblspc");
    const found: Record<string, Tablespace> = {};
    for (const oid of readdirSync(links)) {
      const [link, original = null] = [join(links, oid), redirected.get(oid) || undefined];
      const isLink = lstatSync(link).isSymbolicLink();
      if (!isLink && original !== null) {
        // The other directories there are named after tablespaces, which cannot begin with "pg_".
        const own = options.tablespaces === null ? null : join(options.tablespaces, `pg_${oid}`);
        if (own !== null) rmSync(own, { recursive: true, force: true });
        await moveTablespace(link, own ?? original, options);
      }
      if (isLink || original !== null) found[oid] = { path: readlinkSync(link), original };
    }
    fsyncDirectory(links);
    return found;
  }
}

async function moveTablespace(link: string, place: string, { directory, bindir }: RecoveryOptions): Promise<void> {
  mkdirSync(place, { recursive: true, mode: 0o700 });
  let isCopied = false;
  for (const name of readdirSync(link)) {
    const [from, to] = [join(link, name), join(place, name)];
    if (existsSync(to)) throw new BackupError("backup-failed", `tablespace directory "${to}" already exists`);
    try {
      renameSync(from, to);
    } catch (error) {
      if (errorCode(error) !== "EXDEV") throw error;
      cpSync(from, to, { recursive: true });
      isCopied = true;
    }
  }
  fsyncDirectory(place);
  rmSync(link, { recursive: true });
  symlinkSync(place, link);
  if (isCopied) await runTool({ bindir, tool: "initdb", args: ["--sync-only", "-D", directory] });
}

/** The archive has the WAL of earlier timelines, and would refuse a partial segment that differs from an earlier one. */
function forgetEarlierWal(directory: string, timeline: number): void {
  const wal = join(directory, "pg_wal");
  for (const name of readdirSync(wal)) {
    if (timelineOf(name) === 0 || timelineOf(name) >= timeline) continue;
    rmSync(join(wal, "archive_status", `${name}.ready`), { force: true });
    if (name.endsWith(".partial")) rmSync(join(wal, name));
    else leaveToItsSource(directory, name);
  }
}
