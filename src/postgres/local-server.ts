/** The operations that the agent performs on its own running PostgreSQL server. */

import { join } from "node:path";
import { describeError } from "../control/errors.js";
import { countClients } from "./access/count-clients.js";
import { createLoginRoles } from "./access/login-roles.js";
import { LostClients } from "./access/lost-clients.js";
import { openTransactions } from "./access/open-transactions.js";
import type { Deadlines } from "./access/types.js";
import { createWorkerAccess, type Workers } from "./access/worker-access.js";
import { probeConnection } from "./client/connection-probe.js";
import { Configurator, type ServerContext } from "./config/configure.js";
import type { DisabledLine } from "./config/rejected-lines.js";
import { recreateStandbySignal } from "./config/standby-signal.js";
import { ServerError } from "./errors.js";
import { findUnusedLibraries } from "./observe/collations.js";
import { Observer } from "./observe/observe.js";
import { ServerStallProbes } from "./observe/stall-probes.js";
import { follow, followViaConfigFile } from "./replication/follow.js";
import { keepLogicalSlots } from "./replication/logical-slots.js";
import { writeMarker } from "./replication/marker.js";
import { MarkerDatabase } from "./replication/marker-database.js";
import { MarkerReader } from "./replication/marker-reader.js";
import { pledge } from "./replication/pledge.js";
import { promote } from "./replication/promotion.js";
import { maintainSlots } from "./replication/slots.js";
import { isFlushedBy, SyncListSetter } from "./replication/sync-standbys.js";
import { createSlotAccess } from "./retention/slot-access.js";
import { PromotionWatch, type ReplayEnd, StartupProcess } from "./server/startup-process.js";
import { describeUnlogged } from "./server/unlogged.js";
import { createUpstreamAccess } from "./standby-cluster/access.js";
import type { LocalServer } from "./types.js";
import { findTableVolumes } from "./volumes/table-volumes.js";
import { endAbandonedRecord } from "./wal/abandoned-record.js";
import { ArchivedTimelines, type AskArchive } from "./wal/archived-timelines.js";
import { chooseTimeline, chosenTimeline } from "./wal/chosen-timeline.js";
import { WalDamage } from "./wal/damaged-wal.js";
import { DivergedWal } from "./wal/diverged-wal.js";
import { HandedWal } from "./wal/handed-wal.js";
import { LastSegments } from "./wal/last-segment.js";
import { countCommits, readRelaxedToken, readUnflushedToken } from "./wal/lost-commits.js";
import { filesAhead, firstInUse } from "./wal/pages-ahead.js";
import { completeForkSegments } from "./wal/switch-segment.js";
import {
  forgetBypassedTimelines,
  isAtAbandonedSwitch,
  leftTimelineAt,
  reserveTimelines,
} from "./wal/timeline-history.js";
import { controlFile } from "./wal/wal-end.js";

export interface LocalServerOptions {
  readonly socketDirectory: string;
  readonly port: number;
  /** The current pg_replica.advertise_dsn, which names the role and the database. */
  readonly dsn: string;
  readonly markerKey: string;
  /** The current pg_replica.replication_user. */
  readonly replicationUser?: string | undefined;
  readonly bindir: string;
  readonly pgdata: string;
  /** Default: pg_replica in the data directory. */
  readonly stateDir?: string;
  readonly log: ServerContext["log"];
  readonly deadlines?: Partial<Deadlines>;
  readonly workers: Workers;
  /** Asks the supervisor how far a server that rejects connections has recovered. */
  readonly askReplay: () => Promise<ReplayEnd>;
  readonly askArchive?: AskArchive;
  readonly onLineDisabled?: (line: DisabledLine) => void;
}

const defaultDeadlines: Deadlines = { connectMs: 2000, queryMs: 3000, probeMs: 10_000, checkpointMs: 300_000 };

/** The idle state matters only on the scale of checkpoint_timeout, which is at least 30 s. */
const idleCheckEveryMs = 5000;

export function createLocalServer(options: LocalServerOptions): LocalServer {
  const { pgdata, log, askReplay, askArchive, onLineDisabled = () => undefined } = options;
  const deadlines = { ...defaultDeadlines, ...options.deadlines };
  const common = { ...options, dsn: () => options.dsn, deadlines };
  const access = createWorkerAccess(options.workers, common);
  const context = { access, configurator: new Configurator(access, onLineDisabled), log };
  const marker = new MarkerReader(access.sql, (message) => log("warning", message));
  const markerDatabase = new MarkerDatabase(access, marker, common.dsn);
  const syncList = new SyncListSetter(context);
  const startupProcess = new StartupProcess(pgdata);
  const stateDir = options.stateDir ?? join(pgdata, "pg_replica");
  const handedWal = new HandedWal(context, pgdata, stateDir);
  const observer = new Observer({ access, marker, handedWal, pgdata, replayEnd: () => startupProcess.end(askReplay) });
  const divergedWal = new DivergedWal(stateDir, { timeoutMs: 6000 });
  const damage = new WalDamage(access, pgdata);
  const lostClients = new LostClients(access.sql, options.port);
  const lastSegments = new LastSegments(pgdata);
  /** The promotion goes ahead regardless. At worst, a standby that was down is re-cloned. */
  const segmentFailed = (error: unknown) =>
    log("warning", `could not keep the last WAL segment of the previous timeline: ${describeError(error)}`);
  let idle = { isIdle: false, checkAtMs: 0 };
  /** Resolves when the last promotion has put standby.signal back on disk. */
  let standbySignalWritten = Promise.resolve();
  /** The timeline of a promotion whose marker has yet to be written. */
  let promotedTo: number | null = null;
  /** Outlasts the calls of `promote` that time out. A server leaves recovery only once. */
  let promotionWatch: PromotionWatch | null = null;

  return {
    observe: async (isRoutine = false, expectedMarker) => {
      const seen = await observer.observe(isRoutine, expectedMarker);
      return {
        ...seen,
        ...(idle.isIdle ? { checkpointTimeoutMs: null } : {}),
        ...((await isAtAbandonedSwitch(pgdata, seen)) && { isAtAbandonedSwitch: true }),
      };
    },
    pledge: async (request) => {
      const result = await pledge(context, marker, handedWal, request);
      const damagedUpTo = request.keepsDelay ? null : await damage.damagedUpTo();
      return damagedUpTo === null ? result : { ...result, damagedUpTo };
    },
    handedWal: {
      write: (piece) => {
        startupProcess.disturbed();
        return handedWal.write(piece).finally(() => startupProcess.disturbed());
      },
      wake: () => handedWal.wake(),
    },
    promote: async (deadlineMs, parentTimeline, newestTimeline = 1, onProgress) => {
      completeForkSegments(pgdata, true);
      await forgetBypassedTimelines(pgdata, parentTimeline ?? 1, () => observer.observe(true), askReplay);
      await reserveTimelines(pgdata, newestTimeline);
      await access
        .status()
        .then(
          ({ inRecovery, timeline, replayLsn }) =>
            inRecovery && replayLsn && lastSegments.keepName(timeline, replayLsn),
        )
        .catch(segmentFailed);
      const fork = await promote(access, pgdata, deadlineMs, parentTimeline, () => {
        promotionWatch ??= new PromotionWatch(pgdata);
        if (promotionWatch.hasAdvanced()) onProgress?.();
      });
      promotedTo = fork.timeline;
      standbySignalWritten = recreateStandbySignal(pgdata);
      // `writeMarker` reports the error, and the server does not open without a marker.
      standbySignalWritten.catch(() => undefined);
      return fork;
    },
    leftTimelineAt: (timeline, earlier) => leftTimelineAt(pgdata, timeline, earlier),
    findFileAhead: async (search) => firstInUse(access, filesAhead(pgdata, await controlFile(pgdata), search), search),
    follow: async (target) => {
      await endAbandonedRecord(pgdata, target.forks ?? []);
      await follow(context, target);
    },
    followViaConfigFile: async (target) => {
      if (target !== null) await endAbandonedRecord(pgdata, target.forks ?? []);
      startupProcess.disturbed();
      return followViaConfigFile(context, target).finally(() => startupProcess.disturbed());
    },
    writeMarker: async (wanted) => {
      const how = { mayPark: markerDatabase.mayPark, replicationUser: options.replicationUser };
      await writeMarker(access.sql, wanted, how).finally(() => marker.invalidate());
      await standbySignalWritten;
      // Copying earlier would delay the marker's flush.
      if (promotedTo !== null) lastSegments.complete(promotedTo).catch(segmentFailed);
      promotedTo = null;
    },
    setSyncList: (list, deadlineMs, onProgress) => syncList.set(list, deadlineMs, onProgress),
    writeRecord: () => access.flushRecord(),
    isFlushedBy: async (list, lsn) => isFlushedBy((await access.status()).senders, list, lsn),
    maintainSlots: async (wanted) => {
      if (await maintainSlots(access, wanted, log)) await access.checkpoint();
    },
    slotAccess: createSlotAccess(access, common),
    upstreamAccess: createUpstreamAccess(context, options, () => startupProcess.disturbed()),
    stallProbes: new ServerStallProbes({ sql: access.sql, status: observer.status }, pgdata, damage),
    keepLogicalSlots: (wish) => keepLogicalSlots(context, wish),
    tableVolumes: () => findTableVolumes(pgdata),
    probeCommit: async (_markerKey, leastDeadlineMs) => {
      await access.flushRecord(leastDeadlineMs);
      if (performance.now() < idle.checkAtMs) return;
      idle = { isIdle: await access.isIdle().catch(() => false), checkAtMs: performance.now() + idleCheckEveryMs };
    },
    probeConnection: () => probeConnection(options.socketDirectory, options.port, deadlines.probeMs),
    checkpoint: async (onProgress, signal) => {
      await access.checkpoint(onProgress, signal);
      const { flushLsn } = await access.status();
      if (flushLsn === undefined) throw new ServerError("SERVER_STATE", "the server is in recovery");
      return flushLsn;
    },
    holdTransactions: (ms) => access.holdTransactions(ms),
    openTransactions: () => openTransactions(access.sql),
    describeUnlogged: (databaseOid, paths) => describeUnlogged(access, databaseOid, paths),
    findUnusedLibraries: (libraries) => findUnusedLibraries(access, libraries),
    countCommits: (piece, deadlineMs) => countCommits(options, piece, deadlineMs),
    unflushedToken: () => readUnflushedToken(stateDir),
    relaxedToken: () => readRelaxedToken(stateDir),
    chooseTimeline: (timeline) => chooseTimeline(pgdata, timeline),
    archivedTimelines:
      askArchive && Number.isFinite(chosenTimeline(pgdata))
        ? new ArchivedTimelines(pgdata, askArchive, (message) => log("info", message))
        : undefined,
    divergedWal: {
      keep: (divergence) => divergedWal.keep(join(pgdata, "pg_wal"), divergence),
      retry: (token) => divergedWal.retry(join(pgdata, "pg_wal"), token),
      prune: async () => (divergedWal.mayHaveCopies ? divergedWal.prune() : []),
    },
    inspect: async <T>(text: string, values: readonly unknown[] = []) =>
      (await access.sql.query<{ row: T }>(`SELECT to_json(q) AS row FROM (${text}) q`, values)).map(({ row }) => row),
    parser: access.parser,
    sql: access.sql,
    loginRoles: createLoginRoles(access.sql),
    markerDatabase,
    countClients: () => countClients(access.sql),
    terminateLostClients: () => lostClients.terminate(),
    terminateReaders: () => access.terminateReaders(),
    close: async () => access.close(),
  };
}
