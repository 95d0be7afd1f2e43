/** How the agent reaches its own server: through shared memory and two background workers (`worker-access.ts`). */

import type { DamagedWal } from "../../control/server/damaged-wal.js";
import type { CollationVersions } from "../../control/values/collations.js";
import type { Lapses } from "../../control/values/lapses.js";
import type { Lsn } from "../../control/values/lsn.js";
import type { StandbyLimits } from "../formats/control-file.js";

export type Row = Record<string, unknown>;

export interface Statements {
  /** True if the last statement ran in another database, because the agents' own does not exist. */
  readonly isInStandIn?: boolean;
  /** Runs one statement in its own transaction. `deadlineMs` is counted from the call. */
  query<T extends Row>(text: string, values?: readonly unknown[], deadlineMs?: number): Promise<T[]>;
}

/** A superuser session that may write before the server is open. Any statement can fail with a lock timeout (55P03). */
export interface Session extends Statements {
  /** Runs a task without other callers' statements in between. */
  run<T>(task: (statements: Statements) => Promise<T>): Promise<T>;
}

export interface WalSender {
  readonly pid: number;
  /** Empty if it uses no slot. */
  readonly slotName: string;
  /** True if its client is listed in synchronous_standby_names. */
  readonly isSynchronous: boolean;
  readonly flushLsn: Lsn | null;
}

/** Fields that do not apply to the server's role are absent. Times are in microseconds since the Unix epoch. */
export interface ServerStatus {
  readonly inRecovery: boolean;
  readonly acceptsConnections: boolean;
  readonly versionNum: number;
  readonly startedAtUs: number;
  readonly reloadedAtUs: number;
  /** The timeline being replayed or written. */
  readonly timeline: number;
  readonly receiver?: { readonly pid: number; readonly status: string; readonly latestEndLsn?: Lsn | null };
  readonly startupWaitEvent?: string;
  readonly replayLsn?: Lsn | null;
  readonly receiveLsn?: Lsn | null;
  readonly replayPaused?: boolean;
  /** The commit time of the last replayed transaction. */
  readonly lastCommitAtUs?: number;
  readonly writeLsn?: Lsn;
  readonly flushLsn?: Lsn;
  /** Only the supervisor reports this. */
  readonly commitLsn?: Lsn;
  /** The age of the oldest commit that waits for standbys in quorum mode. Only the supervisor reports it. */
  readonly oldestCommitWaitMs?: number;
  readonly lapses?: Lapses;
  readonly senders: readonly WalSender[];
  /** The library of 0.10.0 reports neither this nor the next. */
  readonly damagedWal?: readonly DamagedWal[];
  readonly collations?: CollationVersions;
  readonly limits: StandbyLimits;
  readonly settings: {
    /** May contain a password. */
    readonly primaryConninfo: string;
    readonly primarySlotName: string;
    readonly synchronousStandbyNames: string;
    readonly configFile: string;
    readonly hasRestoreCommand: boolean;
    readonly requiredStandbys: number;
    readonly reloadGeneration: number;
    readonly applyDelayMs: number;
    readonly retryIntervalMs: number;
    readonly checkpointTimeoutMs: number;
  };
}

/** One line of a configuration file, as PostgreSQL parses it. */
export interface FileSetting {
  /** As spelled in the file; empty if the line could not be parsed. */
  readonly name: string;
  readonly value: string;
  /** Empty if the error concerns no line, as when postgresql.conf is missing. */
  readonly file: string;
  readonly line: number;
  /** Why this line makes PostgreSQL discard every reload; empty if it does not. */
  readonly error: string;
}

/** Changes to postgresql.auto.conf, which become visible in this order or all at once. Null removes a setting. */
export type SettingChanges = Readonly<Record<string, string | null>>;

/** Has the server parse proposed settings without applying them. */
export interface ConfigParser extends Pick<ServerAccess, "fileSettings" | "loadedSettings"> {
  /** Resolves with PostgreSQL's error message, or null if the value is valid. */
  checkSetting(name: string, value: string): Promise<string | null>;
  /** Runs a query in which pg_hba_file_rules() and pg_ident_file_mappings() read `path`. */
  queryAuthFile<T extends Row>(path: string, text: string): Promise<T[]>;
}

/** All methods throw `ServerError`. */
export interface ServerAccess {
  readonly sql: Session;
  /** Runs one statement in another database. The worker then has to reconnect, so this is for rare questions. */
  readonly queryIn: <T extends Row>(database: string, text: string, values: readonly unknown[]) => Promise<T[]>;
  readonly parser: ConfigParser;
  /** Sends the control worker a command that has no equivalent in SQL. */
  readonly askWorker: <T>(...words: string[]) => Promise<T>;
  status(): Promise<ServerStatus>;
  /** The last pg_replica.reload_generation that the startup process has read. */
  startupGeneration(): Promise<number>;
  /** Returns the last reload generation that the checkpointer and all walsenders have read. */
  syncListGeneration(): Promise<number>;
  /** Durable on return, and in force after the next reload. */
  configure(changes: SettingChanges): Promise<void>;
  /** In the order in which PostgreSQL reads them. */
  fileSettings(): Promise<FileSetting[]>;
  /** The values in force that came from a file. */
  loadedSettings(): Promise<FileSetting[]>;
  /**
   * @param receivedLsn if given, reload only if the standby is not streaming and has received exactly this much
   * @returns whether the server was signalled
   */
  reload(receivedLsn?: Lsn | null): Promise<boolean>;
  /** Ensures that no request that timed out earlier can take effect after a later one. */
  cancelAbandoned(): Promise<void>;
  /** Requests promotion and waits briefly. @returns the new timeline, or null if the server is still in recovery */
  promote(): Promise<number | null>;
  resumeReplay(): Promise<void>;
  /** Terminates the client sessions that are in a transaction. @returns their number */
  terminateReaders(): Promise<number>;
  /** Writes and flushes a WAL record without waiting for a standby. @returns a position at or after its end */
  flushRecord(leastDeadlineMs?: number): Promise<Lsn>;
  /** True if PostgreSQL skips checkpoints because nothing has happened since the last one. */
  isIdle(): Promise<boolean>;
  /**
   * @param onProgress called about once a second while the checkpoint advances; `buffersLeft` is 0 if unknown
   * @param signal ends the polling of the server. PostgreSQL cannot abandon the checkpoint itself.
   */
  checkpoint(onProgress?: (buffersLeft: number) => void, signal?: AbortSignal): Promise<void>;
  holdTransactions(ms: number): Promise<void>;
  close(): void;
}

/** How long one answer may take before its connection is closed. */
export interface Deadlines {
  readonly connectMs: number;
  readonly queryMs: number;
  /** A health probe is then sent again. The health check decides how long is too long. */
  readonly probeMs: number;
  /** Counts only time without progress. */
  readonly checkpointMs: number;
}

export interface AccessOptions {
  /** The current pg_replica.advertise_dsn, which names the role and the database. */
  readonly dsn: () => string;
  readonly markerKey: string;
  readonly deadlines: Deadlines;
}

export type Inspect = <T extends Record<string, unknown>>(text: string, values?: readonly unknown[]) => Promise<T[]>;
