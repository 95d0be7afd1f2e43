/** Observes the local server, whether it is a standby or a primary. */

import { stat } from "node:fs/promises";
import { machine } from "node:os";
import { join } from "node:path";
import { describeError } from "../../control/errors.js";
import { architectureKey, architectureOf, firstPortableMajor } from "../../control/values/architecture.js";
import type { CollationVersions } from "../../control/values/collations.js";
import { compareLsn, type Lsn } from "../../control/values/lsn.js";
import type { Token } from "../../control/values/token.js";
import type { ServerAccess, ServerStatus } from "../access/types.js";
import { firstWithReloadableArchive } from "../config/restore-command.js";
import { writtenSetting } from "../config/settings.js";
import { lowerThanRecorded } from "../config/standby-limits.js";
import { rejectingState, ServerError } from "../errors.js";
import { isConsistentAt, isInProduction } from "../formats/control-file.js";
import type { ServerObservation } from "../observation.js";
import type { ExpectedMarker, MarkerReader } from "../replication/marker-reader.js";
import { archiveWaitEvent, parkedWaitEvent } from "../replication/pledge-proof.js";
import { isReady } from "../server/postmaster.js";
import { findStartupProcess, isStartupProcess, runsRestoreCommand } from "../server/startup-process.js";
import { ReceivedTimelines } from "../wal/chosen-timeline.js";
import type { HandedWal } from "../wal/handed-wal.js";
import { keepReservedFromArchive } from "../wal/timeline-history.js";
import { ServerDetails } from "./details.js";
import { pendingOnStandby } from "./pending-restart.js";

const firstWithArchiveWaitEvent = 150_000;

export interface ObserverOptions {
  readonly access: ServerAccess;
  readonly marker: MarkerReader;
  readonly handedWal: Pick<HandedWal, "isPending">;
  readonly pgdata: string;
  /** Where the WAL of a server that rejects connections ends; null while more may come. */
  readonly replayEnd: () => Promise<Partial<ServerObservation> | null>;
}

export class Observer {
  readonly #options: ObserverOptions;
  readonly #details: ServerDetails;
  readonly #receivedTimelines: ReceivedTimelines;
  /** The slot through which the server last streamed. It differs for each primary. */
  #streamedBy: string | null = null;
  #caughtUpAtMs = 0;
  #startupPid: number | null = null;
  #startupLsn: Lsn = "0/0";
  #justAsked: Promise<ServerStatus> | null = null;

  constructor(options: ObserverOptions) {
    this.#options = options;
    this.#details = new ServerDetails(options.access.sql);
    this.#receivedTimelines = new ReceivedTimelines(options.pgdata);
  }

  async observe(isRoutine: boolean, expectedMarker?: ExpectedMarker): Promise<ServerObservation> {
    const { pgdata, replayEnd } = this.#options;
    const seen = await this.#read(isRoutine, expectedMarker).catch((error: unknown) =>
      unreachable(describeError(error), error instanceof ServerError ? error.sqlState : null),
    );
    if (seen.receiver?.status === "streaming" && seen.primarySlotName !== this.#streamedBy) {
      // A primary sends its timeline history files before its WAL.
      keepReservedFromArchive(pgdata);
      this.#streamedBy = seen.primarySlotName;
    }
    void this.#receivedTimelines.observe(seen);
    const restored = seen.waitsForArchive && (await stat(join(pgdata, "pg_wal", "RECOVERYXLOG")).catch(() => null));
    if (restored) return { ...seen, restoredBytes: restored.size };
    if (seen.rejecting) {
      const primaryConninfo = writtenSetting(pgdata, "primary_conninfo");
      return { ...seen, primaryConninfo, ...(await replayEnd().catch(() => null)) };
    }
    // A replaced primary must be stopped even if it cannot be asked, or its clients would never learn of the failover.
    return !seen.reachable && isRunningAsPrimary(pgdata) ? { ...seen, inRecovery: false } : seen;
  }

  /** Shares the sample of an observation that began on the same tick. An earlier one would show a fault later. */
  readonly status = (): Promise<ServerStatus> => this.#justAsked ?? this.#options.access.status();

  async #read(isRoutine: boolean, expectedMarker?: ExpectedMarker): Promise<ServerObservation> {
    const { access, marker } = this.#options;
    this.#justAsked = access.status();
    void Promise.resolve().then(() => {
      this.#justAsked = null;
    });
    const status = await this.#justAsked;
    if (!status.acceptsConnections) return this.#startupOf(status);
    const markerToken = await marker.find(status, expectedMarker);
    await this.#details.refresh(status.reloadedAtUs, isRoutine);
    return this.#observationOf(status, markerToken);
  }

  #startupOf(status: ServerStatus): ServerObservation {
    const { receiver, startedAtUs } = status;
    const replayLsn = status.replayLsn ?? "0/0";
    const replays = replayLsn !== this.#startupLsn || compareLsn(replayLsn, status.receiveLsn ?? "0/0") >= 0;
    this.#startupLsn = replayLsn;
    const isFollowing =
      receiver?.status === "streaming" && replays && isConsistentAt(this.#options.pgdata, replayLsn) === true;
    return {
      ...unreachable("the database system is starting up", rejectingState),
      startup: { replayLsn, isFollowing, ...(receiver && { hasReceiver: true }) },
      collations: collationsOf(status),
      postmasterStartTime: startedAtUs ? formatTimestamp(startedAtUs) : null,
    };
  }

  #observationOf(status: ServerStatus, markerToken: Token | null): ServerObservation {
    const { inRecovery, receiver, settings, startupWaitEvent, replayPaused = false } = status;
    const lowerThanPrimary = replayPaused ? lowerThanRecorded(status.limits, this.#options.pgdata) : [];
    const { pending } = this.#details;
    const pendingSettings = inRecovery ? pendingOnStandby(pending, this.#options.pgdata) : pending.settings;
    return {
      reachable: true,
      why: null,
      rejecting: false,
      inRecovery,
      timeline: status.timeline,
      replayLsn: status.replayLsn ?? null,
      receiveLsn: status.receiveLsn ?? null,
      writeLsn: status.writeLsn ?? null,
      flushLsn: status.flushLsn ?? null,
      ...(status.commitLsn && { commitLsn: status.commitLsn }),
      ...(status.oldestCommitWaitMs ? { oldestCommitWaitMs: status.oldestCommitWaitMs } : {}),
      ...(status.damagedWal?.length ? { damagedWal: status.damagedWal } : {}),
      ...(status.lapses && { lapses: status.lapses }),
      replayPaused,
      replayDelayMs: settings.applyDelayMs,
      lowerThanPrimary,
      lagSeconds: inRecovery ? this.#lagSeconds(status) : null,
      ...(inRecovery && status.lastCommitAtUs ? { replayedCommitAtMs: status.lastCommitAtUs / 1000 } : {}),
      receiver: receiver ? { status: receiver.status, latestEndLsn: receiver.latestEndLsn ?? null } : null,
      replayDone: inRecovery && receiver === undefined && startupWaitEvent === parkedWaitEvent,
      ...(this.#options.handedWal.isPending(status.timeline, status.replayLsn) && { hasHandedWal: true }),
      primaryConninfo: settings.primaryConninfo,
      synchronousStandbyNames: settings.synchronousStandbyNames,
      requiredStandbys: settings.requiredStandbys,
      primarySlotName: settings.primarySlotName,
      readsArchive: settings.hasRestoreCommand && status.versionNum >= firstWithReloadableArchive,
      waitsForArchive: this.#waitsForArchive(status),
      markerToken,
      pendingSettings: [...new Set([...pendingSettings, ...lowerThanPrimary])],
      collations: collationsOf(status),
      postmasterStartTime: formatTimestamp(status.startedAtUs),
      checkpointTimeoutMs: settings.checkpointTimeoutMs,
      standbys: status.senders,
    };
  }

  /** PostgreSQL 14 has no wait event for restore_command. */
  #waitsForArchive({ versionNum, inRecovery, receiver, startupWaitEvent }: ServerStatus): boolean {
    if (startupWaitEvent) return startupWaitEvent === archiveWaitEvent;
    const lacksWaitEvent = versionNum >= firstWithReloadableArchive && versionNum < firstWithArchiveWaitEvent;
    if (!lacksWaitEvent || !inRecovery || receiver?.status === "streaming") return false;
    if (this.#startupPid === null || !isStartupProcess(this.#startupPid))
      this.#startupPid = findStartupProcess(this.#options.pgdata);
    return this.#startupPid !== null && runsRestoreCommand(this.#startupPid);
  }

  /** On an idle cluster the last commit can be hours old, so the lag counts from when the standby was last caught up. */
  #lagSeconds({ receiver, replayLsn, receiveLsn, lastCommitAtUs = 0 }: ServerStatus): number | null {
    const nowMs = Date.now();
    if (receiver?.status === "streaming" && replayLsn === receiveLsn) this.#caughtUpAtMs = nowMs;
    const currentAtMs = Math.max(this.#caughtUpAtMs, lastCommitAtUs / 1000);
    return currentAtMs === 0 ? null : Math.max(0, nowMs - currentAtMs) / 1000;
  }
}

const architecture = architectureOf(machine());

function collationsOf({ collations, versionNum }: ServerStatus): CollationVersions {
  return { ...collations, ...(versionNum < firstPortableMajor * 10_000 && { [architectureKey]: architecture }) };
}

function isRunningAsPrimary(pgdata: string): boolean {
  try {
    return isReady(pgdata) && isInProduction(pgdata);
  } catch {
    // The health check reports an unreadable data directory.
    return false;
  }
}

/** As PostgreSQL prints a timestamptz in UTC. */
function formatTimestamp(microseconds: number): string {
  const seconds = new Date(Math.floor(microseconds / 1000)).toISOString().slice(0, 19).replace("T", " ");
  const fraction = `.${String(microseconds % 1_000_000).padStart(6, "0")}`.replace(/\.?0+$/, "");
  return `${seconds}${fraction}+00`;
}

/** Builds the observation of a server that cannot be queried. */
export function unreachable(why: string, sqlState: string | null = null): ServerObservation {
  return {
    reachable: false,
    why,
    rejecting: sqlState === rejectingState,
    inRecovery: null,
    timeline: null,
    replayLsn: null,
    receiveLsn: null,
    writeLsn: null,
    flushLsn: null,
    replayPaused: false,
    lowerThanPrimary: [],
    lagSeconds: null,
    receiver: null,
    replayDone: false,
    primaryConninfo: null,
    synchronousStandbyNames: null,
    requiredStandbys: null,
    primarySlotName: null,
    readsArchive: false,
    waitsForArchive: false,
    markerToken: null,
    pendingSettings: [],
    collations: {},
    postmasterStartTime: null,
    checkpointTimeoutMs: null,
    standbys: [],
  };
}
