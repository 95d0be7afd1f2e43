/** Reads the state of the server's WAL receiver, startup process and archiver, for the checks in control/server/stalls. */
import type { ArchiverSample } from "../../control/server/stalls/archiving.js";
import type { RecoveryConflict } from "../../control/server/stalls/replay.js";
import type { ProcessSample, StandbySample } from "../../control/server/stalls/standby-sample.js";
import type { ServerAccess } from "../access/types.js";
import { withConnection } from "../client/connection.js";
import { withParameters } from "../client/conninfo.js";
import { readControlFile } from "../formats/control-file.js";
import { timelineOf } from "../formats/wal-chain.js";
import { signalUnlessGone } from "../os/processes.js";
import { sampleSocket } from "../os/tcp-socket.js";
import { findStartupProcess, sampleProcess } from "../server/startup-process.js";
import { walVolumeFreeBytes } from "../volumes/wal-volume.js";
import { nextToArchive } from "../wal/archive-status.js";
import { chosenTimeline } from "../wal/chosen-timeline.js";
import type { StallProbes } from "./stall-probes-types.js";

/**
 * pg_blocking_pids() does not work for the startup process, which is not a backend.
 * PostgreSQL 19 has renamed the wait for a buffer pin to BufferCleanup.
 */
const conflictSql = `
WITH locks AS (SELECT * FROM pg_lock_status() WHERE locktype = 'relation')
SELECT (SELECT min(held.pid) FROM locks wanted JOIN locks held USING (database, relation)
    WHERE wanted.pid = a.pid AND NOT wanted.granted AND held.pid <> a.pid AND held.granted) AS pid
FROM pg_stat_get_activity(NULL) a
WHERE backend_type = 'startup'
  AND (wait_event_type = 'Lock' OR wait_event IN ('BufferPin', 'BufferCleanup') OR wait_event LIKE 'RecoveryConflict%')`;

const archiverSql = `
SELECT current_setting('archive_mode') AS mode, pg_is_in_recovery() AS "inRecovery",
  CASE WHEN current_setting('archive_library', true) <> '' THEN 'archive_library'
    WHEN current_setting('archive_command') <> '' THEN 'archive_command' END AS method,
  archived_count::text AS "archivedCount",
  coalesce(last_failed_time > coalesce(last_archived_time, '-infinity'), false) AS "isFailing",
  CASE WHEN current_setting('server_version_num')::int >= 140000
    THEN EXISTS (SELECT FROM pg_stat_get_activity(NULL) WHERE backend_type = 'archiver') END AS "isRunning"
FROM pg_stat_get_archiver()`;

type ArchiverRow = { [Key in Exclude<keyof ArchiverSample, "isHeld">]: ArchiverSample[Key] };

export class ServerStallProbes implements StallProbes {
  readonly damage: StallProbes["damage"];
  readonly receiverSocket = sampleSocket;
  readonly #access: Pick<ServerAccess, "status" | "sql">;
  readonly #pgdata: string;
  #startupPid: number | null = null;
  /** Changes only with a restart, which also restarts the agent. */
  #archiveMode: ArchiverSample["mode"] | null = null;

  constructor(access: Pick<ServerAccess, "status" | "sql">, pgdata: string, damage: StallProbes["damage"]) {
    this.damage = damage;
    this.#access = access;
    this.#pgdata = pgdata;
  }

  async standby(): Promise<StandbySample | null> {
    const status = await this.#access.status();
    const { inRecovery, replayLsn, receiver, settings } = status;
    if (!inRecovery || !replayLsn) return null;
    const receiverState = receiver && sampleProcess(receiver.pid)?.state;
    return {
      replayLsn,
      receiveLsn: status.receiveLsn ?? null,
      isPaused: status.replayPaused ?? false,
      hasUpstream: settings.primaryConninfo !== "",
      hasRestoreCommand: settings.hasRestoreCommand,
      retryIntervalMs: settings.retryIntervalMs,
      waitEvent: status.startupWaitEvent ?? null,
      startup: this.#sampleStartup(),
      receiver: receiver
        ? {
            pid: receiver.pid,
            status: receiver.status,
            latestEndLsn: receiver.latestEndLsn ?? null,
            isStopped: receiverState === "stopped",
            isInIo: receiverState === "io",
          }
        : null,
    };
  }

  #sampleStartup(): ProcessSample | null {
    this.#startupPid ??= findStartupProcess(this.#pgdata);
    const sample = this.#startupPid === null ? null : sampleProcess(this.#startupPid);
    if (sample === null) this.#startupPid = null;
    return sample;
  }

  async recoveryConflict(): Promise<RecoveryConflict> {
    const [row] = await this.#access.sql.query<{ pid: number | null }>(conflictSql);
    return row ?? "none";
  }

  async couldStream(): Promise<boolean> {
    const { primaryConninfo, primarySlotName } = (await this.#access.status()).settings;
    if (primaryConninfo === "") return false;
    const dsn = withParameters(primaryConninfo, { application_name: null });
    const options = { application_name: "pg_replica check", query_timeout: 3000 };
    const slotSql = "SELECT FROM pg_replication_slots WHERE slot_name = $1 AND NOT active";
    try {
      if ((await walVolumeFreeBytes(this.#pgdata)) < 2 * readControlFile(this.#pgdata).walSegmentBytes) return false;
      await withConnection(dsn, { ...options, replication: "true" }, async () => undefined);
      return (await withConnection(dsn, options, (client) => client.query(slotSql, [primarySlotName]))).rowCount === 1;
    } catch {
      // The readiness checks report why.
      return false;
    }
  }

  endReceiver(pid: number): void {
    signalUnlessGone(pid, "SIGTERM");
    // A stopped process handles no signal until it continues.
    signalUnlessGone(pid, "SIGCONT");
  }

  async archiver(inRecovery: boolean): Promise<ArchiverSample | null> {
    if (this.#archiveMode === "off" || (this.#archiveMode === "on" && inRecovery)) return null;
    const next = await nextToArchive(this.#pgdata);
    if (next === null && this.#archiveMode !== null) return null;
    const [row] = await this.#access.sql.query<ArchiverRow>(archiverSql);
    if (row === undefined) return null;
    this.#archiveMode = row.mode;
    return next === null ? null : { ...row, isHeld: timelineOf(next) > chosenTimeline(this.#pgdata) };
  }
}
