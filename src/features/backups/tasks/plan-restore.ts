/** Turns an operator's target into a plan. This only reads the repository. */

import { rm } from "node:fs/promises";
import { machine } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { describeError } from "../../../control/errors.js";
import { architectureOf, firstPortableMajor } from "../../../control/values/architecture.js";
import type { Lsn } from "../../../control/values/lsn.js";
import { formatLsn, parseLsn } from "../../../control/values/lsn.js";
import { Deadline } from "../../../postgres/deadline.js";
import { readControlFile } from "../../../postgres/formats/control-file.js";
import { segmentName } from "../../../postgres/formats/wal-chain.js";
import type { Repository } from "../adapters/config-file.js";
import { backupsOn, type History, segmentAt, segmentStart, timelineOfSegment } from "../state/contents.js";
import { BackupError } from "../state/errors.js";
import { describeDoubt } from "../state/listing.js";
import { choosePlan, Overtaken, type RestorePlan, type Stop, unreachable } from "../state/plan.js";
import type { RestoreTarget, Wish } from "../state/target.js";
import { overtakingLimit } from "../state/transfers.js";
import { withScratch } from "./archive-files.js";
import type { ArchiveListings } from "./archive-listing.js";
import { type Contents, type ReadOptions, readContents } from "./contents.js";
import { pgbackrest, requireAnswer } from "./pgbackrest.js";
import { dumpRecords } from "./wal-records.js";

export interface PlanOptions extends ReadOptions, Omit<Wish, "target"> {
  /** The timeline of the cluster's last primary. */
  readonly presentTimeline?: number | undefined;
  /** Take the newest backup even if it has doubtful databases. Naming a backup does so too. */
  readonly allowDoubtful?: boolean;
  /** See `choosePlan`. */
  readonly neededThrough?: number | undefined;
  /** Any copy of the database, and its binaries. Only the search for a restore point needs them. */
  readonly pgdata: string;
  readonly bindir: string;
}

/** @throws BackupError */
export function planRestore(repository: Repository, target: RestoreTarget, options: PlanOptions): Promise<RestorePlan> {
  const attempt = (neededThrough = options.neededThrough) =>
    planOnce(repository, target, { ...options, neededThrough });
  return whenArrived(attempt, options.signal);
}

/**
 * The archive of a busy primary nearly always lacks a segment that later ones have overtaken. This waits until all WAL
 * that the first reading showed can be reached, for as long as the missing segments keep arriving.
 */
export async function whenArrived<T>(
  attempt: (neededThrough?: number) => Promise<T>,
  signal?: AbortSignal,
  { pauseMs, stallLimitMs } = { pauseMs: 500, stallLimitMs: 30_000 },
): Promise<T> {
  let neededThrough: number | undefined;
  for (let [missing, deadline] = [-1, new Deadline(0)]; ; await sleep(pauseMs, undefined, { signal })) {
    try {
      return await attempt(neededThrough);
    } catch (error) {
      if (!(error instanceof Overtaken)) throw error;
      neededThrough ??= error.last;
      if (error.missing > missing) [missing, deadline] = [error.missing, new Deadline(stallLimitMs)];
      else if (deadline.passed) throw error;
      if (Date.now() - error.sinceMs > overtakingLimit.ms) throw error;
    }
  }
}

async function planOnce(repository: Repository, target: RestoreTarget, options: PlanOptions): Promise<RestorePlan> {
  const { signal, clusterId, archiving, presentTimeline } = options;
  await requireAnswer(repository, undefined, { signal });
  const contents = await readContents(repository, { signal, clusterId, archiving });
  const label = options.backup ?? (target.kind === "backup" ? target.label : undefined);
  const named = contents.databases
    .flatMap(({ backups }) => backups)
    .find((backup) => target.kind === "backup" && backup.label === target.label);
  const timeline = options.timeline ?? named?.timeline;
  const followed = timeline ?? (target.kind === "latest" ? presentTimeline : undefined);
  if (followed !== undefined && contents.foreignTimelines.has(followed)) {
    const hint =
      'Choose a timeline from "pg_replica backup list" with --timeline, and give this cluster a --stanza of its own with "pg_replica backup setup".';
    throw unreachable(target, `timeline ${followed} in the repository may have been written by another cluster`, hint);
  }
  const chosen = timeline === undefined ? undefined : await contents.historyOf(timeline);
  if (timeline !== undefined && chosen === undefined) {
    throw unreachable(target, `the archive has no WAL of timeline ${timeline}`);
  }
  const planTo = async (stop: Stop, history = chosen) => {
    const from = (start?: string) =>
      contents.listings.ask(() => choosePlan(contents, stop, Date.now(), history, start, options.neededThrough));
    const newest = await from(label);
    const plan = label !== undefined || options.allowDoubtful ? newest : await avoidDoubtful(contents, newest, from);
    if (options.allowOtherArchitecture !== true) requireOwnArchitecture(contents, plan, target);
    return plan;
  };
  if (target.kind === "backup") {
    if (named === undefined) throw unreachable(target, "there is no such backup");
    return planTo({ kind: "lsn", lsn: named.stopLsn });
  }
  if (target.kind !== "name") return planTo(target);
  const systemIdentifier = identifierIn(options.pgdata, target);
  const searched = new Set<string>();
  for (const history of chosen === undefined ? contents.branches.toReversed() : [chosen]) {
    if (history.database.systemIdentifier !== systemIdentifier) continue;
    const lsn = await findRestorePoint(repository, contents.listings, history, target.name, searched, options);
    if (lsn !== null) return planTo({ kind: "lsn", lsn }, history);
  }
  const hint =
    'Check the name that was given to pg_create_restore_point(). A time needs the form "2030-01-31 14:05+01".';
  if (contents.branches.every(({ database }) => database.systemIdentifier === systemIdentifier))
    throw unreachable(target, "it is not in the WAL that was archived since the oldest backup", hint);
  const earlier = "For a point before a major upgrade, give restore --into a time instead.";
  throw unreachable(target, "it is not in the WAL of this major version", `${hint} ${earlier}`);
}

/** Replay from an earlier backup copies those databases correctly. @throws BackupError */
async function avoidDoubtful(
  contents: Contents,
  plan: RestorePlan,
  from: (label: string) => Promise<RestorePlan>,
): Promise<RestorePlan> {
  const { label } = plan.backup;
  const doubts = new Map(contents.databases.flatMap(({ doubts = [] }) => [...doubts]));
  const doubt = doubts.get(label);
  if (doubt === undefined) return plan;
  const history = await contents.historyOf(plan.timeline);
  const labels = history === undefined ? [] : backupsOn(history).map((backup) => backup.label);
  const earlier = labels.slice(0, labels.indexOf(label)).findLast((other) => !doubts.has(other));
  const refusal = unreachable(plan.stop, describeDoubt(label, doubt), `To accept that, add --backup ${label}.`);
  if (earlier === undefined) throw refusal;
  return from(earlier).catch((error: unknown) => {
    throw error instanceof BackupError && error.code === "unreachable-target" ? refusal : error;
  });
}

/** @throws BackupError */
function requireOwnArchitecture({ databases }: Contents, plan: RestorePlan, target: RestoreTarget): void {
  const { label } = plan.backup;
  const [other] = databases.flatMap(({ architectures }) => architectures?.get(label) ?? []);
  const own = architectureOf(machine());
  if (plan.major >= firstPortableMajor || other === undefined || other === own) return;
  throw unreachable(
    target,
    `backup ${label} has the architecture ${other} and this host has ${own}, so indexes such as those of pg_trgm would miss rows`,
    "Add --allow-other-architecture, and REINDEX the GIN and GiST indexes before applications use them. In a container, set PG_REPLICA_ALLOW_OTHER_ARCHITECTURE=on.",
  );
}

/** pgBackRest fetches WAL only for a data directory that has its control file. */
function identifierIn(pgdata: string, target: RestoreTarget): string {
  try {
    return readControlFile(pgdata).systemIdentifier;
  } catch (error) {
    const hint =
      'Specify a time or a WAL position. "restore --into" with --repo prints the position of a restore point.';
    throw unreachable(target, describeError(error), hint);
  }
}

/**
 * Returns the position just after the newest restore point of that name. The search goes backwards, because the point is
 * usually recent, and because the backup to start from depends on the answer.
 */
async function findRestorePoint(
  repository: Repository,
  listings: ArchiveListings,
  history: History,
  name: string,
  searched: Set<string>,
  { pgdata, bindir, signal }: PlanOptions,
): Promise<Lsn | null> {
  const { segments, segmentBytes } = history.database;
  const [oldest] = backupsOn(history);
  const lastOwn = (await listings.ask(() => segments.last(history.timeline))) ?? 0;
  const last = Math.max(lastOwn, segmentAt(history, history.forks.at(-1)?.lsn ?? "0/0"));
  const nameOf = (timeline: number, segment: number) => segmentName(timeline, BigInt(segment), BigInt(segmentBytes));
  return withScratch(async (directory) => {
    // pg_waldump reads one timeline, so all files get the same one.
    const pathOf = (segment: number) => join(directory, nameOf(history.timeline, segment));
    let hasNext = false;
    for (let segment = last; oldest !== undefined && segment >= segmentAt(history, oldest.startLsn); segment -= 1) {
      const timeline = timelineOfSegment(history, segment);
      const file = nameOf(timeline, segment);
      if (searched.has(file) || (await listings.ask(() => segments.archivedAt(timeline, segment))) === undefined) {
        hasNext = false;
        continue;
      }
      searched.add(file);
      await pgbackrest(repository, [`--pg1-path=${pgdata}`, "archive-get", file, pathOf(segment)], { signal });
      // The last record can continue on the first page of the next segment.
      const end = formatLsn(parseLsn(segmentStart(history, segment + 1)) + (hasNext ? 8192n : 0n));
      const range = ["-p", directory, "-t", String(history.timeline), "-s", segmentStart(history, segment), "-e", end];
      const records = await dumpRecords(bindir, "XLOG", range);
      const found = records.findLast(({ description }) => description === `RESTORE_POINT ${name}`);
      if (found !== undefined) return formatLsn(found.lsn + BigInt(found.bytes));
      await rm(pathOf(segment + 1), { force: true });
      hasNext = true;
    }
    return null;
  });
}
