/**
 * Replays the archive in a restored copy up to the target of a plan, and ends recovery there. Nothing logs in before that: if a
 * transaction with more than 64 subtransactions spans the backup, PostgreSQL neither accepts connections nor pauses at the target.
 */

import { readdirSync, renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describeError } from "../../../control/errors.js";
import { formatLsn, type Lsn, lsnDifference, normalizeLsns, parseLsn } from "../../../control/values/lsn.js";
import { oneRow, withConnection } from "../../../postgres/client/connection.js";
import { withOwnLibrary } from "../../../postgres/config/settings.js";
import { readControlFile } from "../../../postgres/formats/control-file.js";
import { segmentOf } from "../../../postgres/formats/wal-chain.js";
import type { Settings } from "../../../postgres/server/isolation.js";
import type { Bytes } from "../../../postgres/server/tools.js";
import type { Repository } from "../adapters/config-file.js";
import { BackupError } from "../state/errors.js";
import { describeDamage, describeDoubt } from "../state/listing.js";
import { type RestorePlan, unreachable } from "../state/plan.js";
import { type BackupObjects, objectsIn } from "./backup-set.js";
import {
  changedSettingsLine,
  fetchingPrefix,
  forgetSettings,
  heldPrefix,
  ignoreLaterWal,
  installFetchScript,
  wasMissing,
  workDirectory,
} from "./fetch-script.js";
import { type RunOptions, withoutSecrets } from "./pgbackrest.js";
import { PrivateServer, recordedSettings } from "./private-server.js";
import { dumpRecords, redirectTablespaces } from "./wal-records.js";

export interface ReplayOptions extends RunOptions {
  readonly directory: string;
  readonly bindir: string;
  /** True if the copy becomes a cluster's database. Its new timeline is then queued for archiving, but not archived. */
  readonly willArchive: boolean;
  /** shared_preload_libraries. Other than pg_replica, they are loaded only if the WAL cannot be replayed without them. */
  readonly libraries?: string | undefined;
  /** What the backup holds, if the caller has read that. */
  readonly objects?: BackupObjects;
  /** Further settings, such as shared_buffers. */
  readonly settings?: Settings | undefined;
  /** Counts WAL. The total is an upper bound. */
  readonly onProgress?: ((progress: Bytes) => void) | undefined;
  /** Called if replay ends at a damaged record, with the end of the one before. */
  readonly onDamage?: (lsn: Lsn) => Promise<void>;
}

interface Position {
  readonly lsn: Lsn;
  /** The time of the last commit; null if there was none since the backup began. */
  readonly lastCommitAt: string | null;
}

export interface Reached extends Position {
  /** The ways in which the copy may not be what the operator asked for. */
  readonly warnings: readonly string[];
}

const targetNotReached = /recovery ended before configured recovery target/;
const backupNotCompleted =
  /WAL ends before (end of online backup|consistent recovery point)|could not (locate required checkpoint record|find redo location)/;

/** Both keep their values after recovery. */
const positionSql = `SELECT pg_last_wal_replay_lsn()::text AS lsn, pg_last_xact_replay_timestamp()::text AS "lastCommitAt"`;

export class Replay {
  /** The original locations of the tablespaces that replay has created, by OID. */
  readonly redirected = new Map<string, string>();
  readonly #repository: Repository;
  readonly #plan: RestorePlan;
  readonly #options: ReplayOptions;
  readonly #segmentBytes: bigint;
  /** True if the server has no target, and so replays all valid WAL. */
  #replaysAll: boolean;
  #libraries = "";
  /** False if these binaries lack the library, which corrects replay (extension/wal/leftover_files.c). */
  #hasOwnLibrary = true;
  /** The last segment that replay has asked for. */
  #segment = "";
  /** The time of the last replayed commit, as the server has logged it. */
  #lastCommitAt: string | undefined;
  #isRedoDone = false;
  #hasOtherSettings = false;
  #held: string | null = null;

  constructor(repository: Repository, plan: RestorePlan, options: ReplayOptions) {
    this.#repository = repository;
    this.#plan = plan;
    this.#options = options;
    this.#segmentBytes = BigInt(readControlFile(options.directory).walSegmentBytes);
    this.#replaysAll = plan.stop.kind === "latest";
  }

  /** Leaves the server running on a new timeline. Starts it again whenever the WAL calls for other settings. @throws BackupError */
  async run(): Promise<{ readonly server: PrivateServer; readonly reached: Reached }> {
    const { directory, bindir, signal } = this.#options;
    const { databases, hasBadPages, doubt } =
      this.#options.objects ?? (await objectsIn(this.#repository, this.#plan, { signal }));
    const command = installFetchScript(this.#repository, directory, bindir, this.#plan.timeline, this.#mostSegments());
    writeFileSync(join(directory, "recovery.signal"), "");
    for (let recorded = await recordedSettings(directory, bindir); ;) {
      const server = this.#start({ ...recorded, restore_command: command }, databases);
      try {
        const hasOpened = await server.opens();
        signal?.throwIfAborted();
        if (hasOpened) {
          const reached = await positionOf(server);
          await this.#requireEnd(reached.lsn);
          await requireNoPartialDrop(server, this.#plan, { directory, bindir, lsn: reached.lsn });
          const warnings = [
            ...(hasBadPages ? [`${describeDamage(this.#plan.backup.label)}, and so may the restored database`] : []),
            ...(doubt === undefined ? [] : [describeDoubt(this.#plan.backup.label, doubt)]),
            ...(this.#hasOwnLibrary ? [] : [describeMissingLibrary(this.#plan)]),
          ];
          return { server, reached: { ...reached, warnings } };
        }
        await server.stop("immediate");
        const needed = withHigherLimits(await recordedSettings(directory, bindir), recorded);
        const isChanged = this.#hasOtherSettings || JSON.stringify(needed) !== JSON.stringify(recorded);
        if (!(await this.#removeObstacle(server)) && !isChanged) throw this.#failure(server);
        recorded = needed;
      } catch (error) {
        await server.stop("immediate");
        throw error;
      }
    }
  }

  /** Without a target, replay also gets whatever has been archived since the plan was made. */
  #mostSegments(): number {
    const { backup, stop, archivedToLsn } = this.#plan;
    if (stop.kind === "latest") return Number.POSITIVE_INFINITY;
    return Math.ceil(lsnDifference(archivedToLsn, backup.startLsn) / Number(this.#segmentBytes));
  }

  #start(base: Settings, databases: readonly string[]): PrivateServer {
    const { backup, timeline, stop, superuser } = this.#plan;
    const settings = {
      // The checkpoint at the end of recovery would remove the WAL that `startOfDrop` reads.
      ...(stop.kind === "time" && { wal_keep_size: "64MB" }),
      ...this.#options.settings,
      ...base,
      shared_preload_libraries: this.#hasOwnLibrary ? withOwnLibrary(this.#libraries) : this.#libraries,
      archive_mode: this.#options.willArchive ? "on" : "off",
      hot_standby: "off",
      recovery_target_action: "promote",
      // A number needs a history file, which the backup's own timeline may lack.
      recovery_target_timeline: timeline === backup.timeline ? "current" : String(timeline),
      ...(stop.kind === "time" && !this.#replaysAll && { recovery_target_time: stop.time }),
      ...(stop.kind === "lsn" &&
        !this.#replaysAll && { recovery_target_lsn: stop.lsn, recovery_target_inclusive: "off" }),
    };
    this.#isRedoDone = false;
    this.#hasOtherSettings = false;
    forgetSettings(this.#options.directory);
    return new PrivateServer({
      ...this.#options,
      superuser,
      databases,
      settings,
      onLine: (line) => this.#noteLine(line),
    });
  }

  #noteLine(line: string): void {
    if (/^LOG: +redo done at/.test(line)) this.#isRedoDone = true;
    this.#lastCommitAt = /^LOG: +last completed transaction was at log time (.+)/.exec(line)?.[1] ?? this.#lastCommitAt;
    if (line === changedSettingsLine) this.#hasOtherSettings = true;
    if (line.startsWith(heldPrefix)) this.#held = line.slice(heldPrefix.length);
    // After replay, the server fetches the last valid record again.
    if (!line.startsWith(fetchingPrefix) || this.#isRedoDone) return;
    // The same segment is requested from each timeline, the newest first.
    const name = line.slice(fetchingPrefix.length);
    if (name.slice(8) !== this.#segment.slice(8)) this.#segment = name;
    this.#report(this.#startOfSegment());
  }

  #startOfSegment(): bigint {
    return segmentOf(this.#segment, this.#segmentBytes) * this.#segmentBytes;
  }

  #report(position: bigint): void {
    const { backup, stop, archivedToLsn } = this.#plan;
    const totalBytes = lsnDifference(stop.kind === "lsn" ? stop.lsn : archivedToLsn, backup.startLsn);
    const doneBytes = Math.max(0, Math.min(totalBytes, Number(position - parseLsn(backup.startLsn))));
    this.#options.onProgress?.({ doneBytes, totalBytes });
  }

  /** Without a target, PostgreSQL takes a damaged record or a missing segment for the end of the WAL. @throws BackupError */
  async #requireEnd(lsn: Lsn): Promise<void> {
    const { stop, timeline, archivedToLsn } = this.#plan;
    const end = stop.kind === "lsn" ? stop.lsn : archivedToLsn;
    // A start with the time has already failed to reach it.
    const mayHaveReached = stop.kind !== "time";
    if (!this.#replaysAll || (mayHaveReached && lsnDifference(end, lsn) <= 0)) return;
    // Archived segments are complete, so replay of valid WAL ends only at one that is missing.
    const isDamaged = !wasMissing(this.#options.directory, this.#segment);
    // The last record may continue in a segment beyond the end.
    if (mayHaveReached && !isDamaged && this.#startOfSegment() >= parseLsn(end)) return;
    if (isDamaged) await this.#options.onDamage?.(lsn);
    const hint = `To give up every commit after that position, restore with --to ${lsn} --timeline ${timeline}.`;
    throw unreachable(stop, `the archived WAL after ${lsn} is ${isDamaged ? "damaged" : "missing"}`, hint);
  }

  /** Returns true if another start can get further. */
  async #removeObstacle(server: PrivateServer): Promise<boolean> {
    const { directory, bindir, libraries = "" } = this.#options;
    if (this.#held !== null) {
      const path = join(directory, workDirectory, this.#held);
      this.#held = null;
      const locations = await redirectTablespaces(bindir, path, readControlFile(directory));
      for (const [oid, location] of locations) this.redirected.set(oid, location);
      if (locations.size > 0) renameSync(path, `${path}.redirected`);
      return locations.size > 0;
    }
    if (
      !this.#replaysAll &&
      targetNotReached.test(server.problem) &&
      (this.#mayEndAtTarget() || this.#hasMetDamage())
    ) {
      // A server cannot be promoted before its target, so this start has none. It must not see commits that are archived later.
      ignoreLaterWal(directory);
      this.#replaysAll = true;
      return true;
    }
    if (this.#hasOwnLibrary && /could not access file "pg_replica"/.test(server.problem)) {
      this.#hasOwnLibrary = false;
      return true;
    }
    if (this.#libraries === libraries || !/resource manager with ID \d+ not registered/.test(server.problem))
      return false;
    this.#libraries = libraries;
    return true;
  }

  /** PostgreSQL recognizes a WAL position only by a later record, so it cannot reach one at which a gap or damage begins. */
  #mayEndAtTarget(): boolean {
    const { stop } = this.#plan;
    if (stop.kind !== "lsn" || this.#segment === "") return false;
    return this.#startOfSegment() + this.#segmentBytes >= parseLsn(stop.lsn);
  }

  /** A start without a target then finds the position of the damage. */
  #hasMetDamage(): boolean {
    return this.#segment !== "" && !wasMissing(this.#options.directory, this.#segment);
  }

  #failure({ problem }: PrivateServer): BackupError {
    const { stop } = this.#plan;
    if (backupNotCompleted.test(problem))
      return unreachable(stop, `WAL segment ${this.#segment} is missing or damaged`, damagedHint);
    if (!targetNotReached.test(problem)) {
      return new BackupError(
        "backup-failed",
        withoutSecrets(
          this.#repository,
          `recovery failed${this.#segment && ` at WAL segment ${this.#segment}`}: ${problem}`,
        ),
      );
    }
    const latest = `--to latest --timeline ${this.#plan.timeline}`;
    const hint = `Choose an earlier target. To restore all that the archive has, and give up any commit that it lacks, use ${latest}.`;
    if (stop.kind !== "time") return unreachable(stop, "the archive ends before it", hint);
    const last = this.#lastCommitAt === undefined ? "" : `; its last commit was at ${this.#lastCommitAt}`;
    return unreachable(
      stop,
      `the archive has no commit after that time, so earlier ones may be missing too${last}`,
      hint,
    );
  }
}

const damagedHint = "Choose a target before that position, and take a new backup if the cluster is running.";

function describeMissingLibrary({ major }: RestorePlan): string {
  return `pg_replica is not installed for PostgreSQL ${major}, so replay could not remove files that a crash may have left in the backup`;
}

/** @throws BackupError */
async function positionOf(server: PrivateServer): Promise<Position> {
  await server.chooseDatabase().catch((error: unknown) => {
    throw new BackupError("backup-failed", `could not log in to the restored server: ${describeError(error)}`);
  });
  return normalizeLsns(await withConnection(server.dsn(), {}, (client) => oneRow<Position>(client, positionSql)));
}

/** Replay may pass a time with higher limits again after a restart. */
function withHigherLimits(settings: Settings, earlier: Settings): Settings {
  const choose = (name: string, value: string) => (Number(earlier[name]) > Number(value) ? earlier[name] : value);
  return Object.fromEntries(Object.entries(settings).map(([name, value]) => [name, choose(name, value) ?? value]));
}

interface StoppedCopy {
  readonly directory: string;
  readonly bindir: string;
  /** The end of the replayed WAL. */
  readonly lsn: Lsn;
}

interface DroppingRow {
  readonly name: string;
  readonly place: string;
  readonly file: string;
}

/**
 * DROP DATABASE marks the row as invalid, and then deletes it. If a younger transaction has committed, the command began before
 * the target, and may have failed long ago.
 */
const droppingSql = `
SELECT datname AS name, ctid::text AS place, pg_relation_filenode(tableoid)::text AS file FROM pg_database
 WHERE datconnlimit = -2 AND NOT EXISTS (
   SELECT FROM (SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint - generate_series(1, age(xmax) - 1) AS id) AS younger
    WHERE pg_xact_status(id::text::xid8) = 'committed')`;

/**
 * Recovery to a time stops only at a commit, but DROP DATABASE removes the files before its commit. If that is the first commit
 * after the time, recovery succeeds without the database that the operator wants back.
 * @param server has ended recovery at the target, and has written nothing since
 * @throws BackupError
 */
async function requireNoPartialDrop(server: PrivateServer, plan: RestorePlan, stopped: StoppedCopy): Promise<void> {
  if (plan.stop.kind !== "time") return;
  const [row] = await server.query<DroppingRow>(droppingSql);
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
async function startOfDrop({ place, file }: DroppingRow, { directory, bindir, lsn }: StoppedCopy): Promise<Lsn | null> {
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
