/** Replays the archive in a restored copy, up to the target of a plan. */

import { readdirSync, renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { describeError } from "../../../control/errors.js";
import { formatLsn, type Lsn, lsnDifference, normalizeLsns, parseLsn } from "../../../control/values/lsn.js";
import { oneRow, withConnection } from "../../../postgres/client/connection.js";
import { withOwnLibrary } from "../../../postgres/config/settings.js";
import { Deadline } from "../../../postgres/deadline.js";
import { readControlFile } from "../../../postgres/formats/control-file.js";
import { isSegmentName, segmentOf, timelineOf } from "../../../postgres/formats/wal-chain.js";
import { stallLimitOf, stallVariable } from "../../../postgres/os/stall-guard.js";
import type { Bytes } from "../../../postgres/server/tools.js";
import { endsInsideRecord } from "../../../postgres/wal/damaged-wal.js";
import type { Repository } from "../process/config-file.js";
import { BackupError } from "../state/errors.js";
import { describeDamage, isOffered } from "../state/listing.js";
import { type RestorePlan, unreachable } from "../state/plan.js";
import { describeTarget } from "../state/target.js";
import { objectsIn } from "./backup-set.js";
import { readContents } from "./contents.js";
import { fetchingPrefix, heldPrefix, ignoreLaterWal, installFetchScript, workDirectory } from "./fetch-script.js";
import { type RunOptions, withoutSecrets } from "./pgbackrest.js";
import { isRefusedLogin, PrivateServer, recordedSettings, type Settings } from "./private-server.js";
import { dumpRecords, redirectTablespaces } from "./wal-records.js";

export interface ReplayOptions extends RunOptions {
  readonly directory: string;
  readonly bindir: string;
  /** True if the copy becomes a cluster's database. Its new timeline is then queued for archiving, but not archived. */
  readonly willArchive: boolean;
  /** shared_preload_libraries. Other than pg_replica, they are loaded only if the WAL cannot be replayed without them. */
  readonly libraries?: string | undefined;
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

const pollMs = 50;
/** A standby asks again and again for a segment that is missing or damaged. */
const mostRequests = 8;

const targetNotReached = /recovery ended before configured recovery target/;

/** The position is read last. One from before the wait could be earlier than the end of replay, and would look like damage. */
const stateSql = `
SELECT EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'startup'
                  AND wait_event IN ('RecoveryPause', 'RecoveryRetrieveRetryInterval')) AS "isWaiting",
       pg_last_wal_replay_lsn()::text AS lsn, pg_last_xact_replay_timestamp()::text AS "lastCommitAt"`;

export class Replay {
  /** The original locations of the tablespaces that replay has created, by OID. */
  readonly redirected = new Map<string, string>();
  readonly #repository: Repository;
  readonly #plan: RestorePlan;
  readonly #options: ReplayOptions;
  /** True if the server runs as a standby, which waits at the end of the archive instead of failing there. */
  #waitsAtEnd: boolean;
  #libraries = "";
  /** False if these binaries lack the library, which corrects replay (extension/wal/leftover_files.c). */
  #hasOwnLibrary = true;
  #segment = "";
  #requests = 0;
  #isPaused = false;
  #held: string | null = null;

  constructor(repository: Repository, plan: RestorePlan, options: ReplayOptions) {
    this.#repository = repository;
    this.#plan = plan;
    this.#options = options;
    this.#waitsAtEnd = plan.stop.kind === "latest";
  }

  /** Leaves the server waiting at the target. Starts it again whenever the WAL calls for other settings. @throws BackupError */
  async run(): Promise<{ readonly server: PrivateServer; readonly reached: Reached }> {
    const { directory, bindir, signal } = this.#options;
    const { databases, hasBadPages } = await objectsIn(this.#repository, this.#plan, { signal });
    const command = installFetchScript(this.#repository, directory, bindir);
    writeFileSync(join(directory, this.#waitsAtEnd ? "standby.signal" : "recovery.signal"), "");
    for (let recorded = await recordedSettings(directory, bindir); ; ) {
      const server = this.#start({ ...recorded, restore_command: command }, databases);
      try {
        const reached = await this.#follow(server);
        signal?.throwIfAborted();
        const needed = withHigherLimits(await recordedSettings(directory, bindir), recorded);
        const isChanged = JSON.stringify(needed) !== JSON.stringify(recorded);
        if (reached !== null && !isChanged) {
          await requireNoPartialDrop(server, this.#plan, { directory, bindir, lsn: reached.lsn });
          const warnings = [
            ...(hasBadPages ? [`${describeDamage(this.#plan.backup.label)}, and so may the restored database`] : []),
            ...(this.#hasOwnLibrary ? [] : [describeMissingLibrary(this.#plan)]),
            ...(await this.#checkEnd(reached)),
          ];
          return { server, reached: { ...reached, warnings } };
        }
        await server.stop("fast");
        if (!(await this.#removeObstacle(server)) && !isChanged) throw this.#failure(server);
        recorded = needed;
      } catch (error) {
        await server.stop("immediate");
        throw error;
      }
    }
  }

  #start(base: Settings, databases: readonly string[]): PrivateServer {
    const { backup, timeline, stop, superuser } = this.#plan;
    const settings = {
      ...this.#options.settings,
      ...base,
      shared_preload_libraries: this.#hasOwnLibrary ? withOwnLibrary(this.#libraries) : this.#libraries,
      archive_mode: this.#options.willArchive ? "on" : "off",
      max_standby_archive_delay: "0",
      wal_retrieve_retry_interval: "1s",
      // A number needs a history file, which the backup's own timeline may lack.
      recovery_target_timeline: timeline === backup.timeline ? "current" : String(timeline),
      ...(stop.kind === "time" && !this.#waitsAtEnd && { recovery_target_time: stop.time }),
      ...(stop.kind === "lsn" && { recovery_target_lsn: stop.lsn, recovery_target_inclusive: "off" }),
    };
    this.#requests = 0;
    this.#isPaused = false;
    return new PrivateServer({
      ...this.#options,
      superuser,
      databases,
      settings,
      onLine: (line) => this.#noteLine(line),
    });
  }

  #noteLine(line: string): void {
    if (/^LOG: +(recovery has paused|pausing at the end of recovery)/.test(line)) this.#isPaused = true;
    if (line.startsWith(heldPrefix)) this.#held = line.slice(heldPrefix.length);
    if (!line.startsWith(fetchingPrefix)) return;
    // The same segment is requested from each timeline.
    const [name, before] = [line.slice(fetchingPrefix.length), this.#segment];
    if (name.slice(8) !== before.slice(8)) this.#requests = 0;
    if (name.slice(8) !== before.slice(8) || name >= before) {
      this.#segment = name;
      this.#requests += 1;
    }
  }

  /** Resolves when replay waits, or with null if the server has exited. */
  async #follow(server: PrivateServer): Promise<Position | null> {
    const limitMs = stallLimitOf({}) || Number.POSITIVE_INFINITY;
    const segmentBytes = BigInt(readControlFile(this.#options.directory).walSegmentBytes);
    let [deadline, mark] = [new Deadline(limitMs), ""];
    const pause = async (lsn: Lsn) => {
      if (mark !== `${this.#segment} ${lsn}`) [deadline, mark] = [new Deadline(limitMs), `${this.#segment} ${lsn}`];
      if (deadline.passed) {
        const where =
          this.#segment === ""
            ? "before its first WAL segment"
            : `while fetching or replaying WAL segment ${this.#segment}`;
        const message = `recovery made no progress for ${limitMs / 1000} s ${where} (${stallVariable} changes this limit)`;
        throw new BackupError("backup-failed", message);
      }
      if (this.#segment !== "") this.#report(segmentOf(this.#segment, segmentBytes) * segmentBytes);
      await sleep(pollMs);
    };
    // Until then the server reports no position, and it first flushes all of the copy's files.
    await server.whileWorking(async () => {
      while (server.isRunning && !server.isReady) {
        if (this.#requests > mostRequests) throw this.#damaged();
        deadline = new Deadline(limitMs);
        await pause("");
      }
    });
    while (server.isRunning) {
      const hasEnded = this.#isPaused || this.#requests > mostRequests;
      try {
        await server.chooseDatabase();
        return await withConnection(server.dsn(), { query_timeout: 60_000 }, async (client) => {
          for (;;) {
            const row = await oneRow<Position & { isWaiting: boolean }>(client, stateSql);
            const { isWaiting, ...reached } = normalizeLsns(row);
            if (isWaiting) return server.chooseDatabase().then(() => reached);
            await pause(reached.lsn);
          }
        });
      } catch (error) {
        if (error instanceof BackupError) throw error;
        // Replay ends sessions that are in its way. It may also create the role, or open a database.
        if (hasEnded && isRefusedLogin(error)) {
          throw new BackupError("backup-failed", `could not log in to the restored server: ${describeError(error)}`);
        }
        await pause(mark.split(" ")[1] ?? "");
      }
    }
    return null;
  }

  #report(position: bigint): void {
    const { backup, stop, archivedToLsn } = this.#plan;
    const totalBytes = lsnDifference(stop.kind === "lsn" ? stop.lsn : archivedToLsn, backup.startLsn);
    const doneBytes = Math.max(0, Math.min(totalBytes, Number(position - parseLsn(backup.startLsn))));
    this.#options.onProgress?.({ doneBytes, totalBytes });
  }

  /**
   * Returns a warning if replay has ended before the target. A standby also waits at a damaged record.
   * @throws BackupError if more than the last segment is left
   */
  async #checkEnd({ lsn, lastCommitAt }: Position): Promise<string[]> {
    if (!this.#waitsAtEnd) return [];
    const { directory, onDamage } = this.#options;
    const { stop, archivedToLsn } = this.#plan;
    const leftBytes = lsnDifference(archivedToLsn, lsn);
    const isDamaged = leftBytes > 0 && (await isDamagedAt(directory, lsn, archivedToLsn));
    if (isDamaged) await onDamage?.(lsn);
    if (leftBytes > readControlFile(directory).walSegmentBytes)
      throw unreachable(stop, `replay stopped at ${lsn}, but the archive ends at ${archivedToLsn}`, damagedHint);
    const ended = `the restore ended at ${lsn}, before ${describeTarget(stop)}`;
    const last = lastCommitAt === null ? "" : `; its last commit was at ${lastCommitAt}`;
    if (isDamaged) return [`${ended}, because the WAL after that is damaged${last}`];
    if (stop.kind !== "time") return [];
    return [`${ended}, because the archive has no later commit${last}. Any commit that was not archived is missing`];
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
    if (!this.#waitsAtEnd && targetNotReached.test(server.problem) && (await this.#isOfferedTime())) {
      // A server cannot be promoted before its target, so this start has none. It must not see commits that are archived later.
      ignoreLaterWal(directory);
      renameSync(join(directory, "recovery.signal"), join(directory, "standby.signal"));
      this.#waitsAtEnd = true;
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

  /** PostgreSQL recognizes a time only by a later commit, so it cannot reach the last part of a range in `backup list`. */
  async #isOfferedTime(): Promise<boolean> {
    const { stop, timeline } = this.#plan;
    if (stop.kind !== "time") return false;
    const contents = await readContents(this.#repository, { signal: this.#options.signal });
    const history = await contents.historyOf(timeline);
    return history !== undefined && isOffered(contents, history, this.#plan, stop.atMs);
  }

  #damaged(): BackupError {
    return unreachable(this.#plan.stop, `WAL segment ${this.#segment} is missing or damaged`, damagedHint);
  }

  #failure({ problem }: PrivateServer): BackupError {
    const { stop } = this.#plan;
    if (!targetNotReached.test(problem)) {
      return new BackupError(
        "backup-failed",
        withoutSecrets(
          this.#repository,
          `recovery failed${this.#segment && ` at WAL segment ${this.#segment}`}: ${problem}`,
        ),
      );
    }
    const cause = stop.kind === "time" ? "the archive has no commit after that time" : "the archive ends before it";
    const hint = `Choose an earlier target, or "latest" with --timeline ${this.#plan.timeline}.`;
    return unreachable(stop, cause, hint);
  }
}

const damagedHint = "Choose a target before that position, and take a new backup if the cluster is running.";

function describeMissingLibrary({ major }: RestorePlan): string {
  return `pg_replica is not installed for PostgreSQL ${major}, so replay could not remove files that a crash may have left in the backup`;
}

/** False if the segment is missing, or if the record after `lsn` merely continues beyond `endLsn`. */
async function isDamagedAt(pgdata: string, lsn: Lsn, endLsn: Lsn): Promise<boolean> {
  const directory = join(pgdata, "pg_wal");
  const { walPageBytes, walSegmentBytes } = readControlFile(pgdata);
  const size = BigInt(walSegmentBytes);
  const files = readdirSync(directory).filter(
    (name) => isSegmentName(name) && segmentOf(name, size) === parseLsn(lsn) / size,
  );
  if (files.length === 0) return false;
  const timeline = Math.max(...files.map(timelineOf));
  return !(await endsInsideRecord({ directory, timeline, walPageBytes, walSegmentBytes }, lsn, endLsn));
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

/** DROP DATABASE marks the row as invalid, and then deletes it. One that failed long ago has left an older transaction ID. */
const droppingSql = `
SELECT datname AS name, ctid::text AS place, pg_relation_filenode(tableoid)::text AS file FROM pg_database
 WHERE datconnlimit = -2 AND age(xmax) <= age(pg_snapshot_xmin(pg_current_snapshot())::xid)`;

/**
 * Recovery to a time stops only at a commit, but DROP DATABASE removes the files before its commit. If that is the first commit
 * after the time, recovery succeeds without the database that the operator wants back.
 * @param server waiting at the target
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
