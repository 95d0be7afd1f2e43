/** What the agent needs of pgBackRest and the repository. The simulator has a model of it. */

import type { ConfigDocument } from "../../../control/state/config.js";
import type { Finding } from "../../../control/values/findings.js";
import type { Millis } from "../../../raft/types.js";
import type { WalDamage } from "../state/contents.js";
import type { Retention } from "../state/expiry.js";
import type { BackupKind, JobResult, Range } from "../state/record.js";
import type { RepositorySettings } from "../state/repository.js";

export interface JobRun {
  readonly signal: AbortSignal;
  readonly onPercent: (percent: number) => void;
}

export interface SyncRequest {
  readonly clusterId: string;
  readonly branch: string;
  /** When this primary opened. */
  readonly startedAtMs: Millis;
  readonly document: ConfigDocument;
  readonly retention: Retention;
  /** Whether to apply it now. */
  readonly expires: boolean;
  /** What the cluster's history reports. */
  readonly damagedWal: readonly WalDamage[];
}

export interface BackupAccess {
  /** Writes pgBackRest's configuration file, or removes it. */
  install(settings: RepositorySettings | null): Promise<void>;
  /** Of the running server. `command` is empty while archive_mode is off. */
  archiver(): Promise<{ readonly command: string; readonly archivedAtMs: Millis | null }>;
  /** Rejects unless this node could archive to the repository. */
  check(signal: AbortSignal): Promise<Finding[]>;
  /**
   * For the primary: records its timeline and the configuration, and returns what can be restored.
   * @param onRecorded called between the two, when a backup can begin
   */
  sync(
    request: SyncRequest,
    signal: AbortSignal,
    onRecorded: () => void,
  ): Promise<{ range: Range | null; findings: Finding[] }>;
  /** Returns the backup of an earlier attempt with the same `name`, if that can be used. */
  backup(request: { readonly kind: BackupKind; readonly name: string }, run: JobRun): Promise<JobResult>;
  verify(request: { readonly directory: string | null }, run: JobRun): Promise<JobResult>;
  /** What commands ask of this node. Absent in the simulator. */
  readonly queries?: BackupQueries;
}

export interface Probe {
  /** If given, a stanza that was last used by a cluster with another ID is refused. */
  readonly owner?: string | undefined;
  readonly settings: RepositorySettings;
  /** Creates the stanza first. */
  readonly creates: boolean;
  /** What another node has written, and this one must read. */
  readonly expects: string | null;
  readonly writes: string;
}

/** A parameter that bears on archiving. Its value is not sent, because it may contain a password. */
export interface ArchiveSetting {
  readonly state: "unset" | "own" | "other";
  /** True if ALTER SYSTEM has set it, which the cluster configuration cannot override. */
  readonly isLocal: boolean;
}

export type ArchiveSettings = Readonly<
  Record<"archive_mode" | "archive_command" | "archive_library" | "archive_timeout" | "restore_command", ArchiveSetting>
>;

/** The output of `backup list`. Times are in the form that `restore --to` takes. */
export interface Listing {
  readonly backups: ReadonlyArray<{
    readonly label: string;
    readonly type: BackupKind;
    readonly finished: string;
    readonly postgresql: number;
    readonly timeline: number;
    readonly stop_lsn: string;
    readonly bytes: number;
    readonly stored_bytes: number;
  }>;
  /** One for each branch of the history, oldest first. */
  readonly recoverable: ReadonlyArray<{ readonly timeline: number; readonly from: string; readonly until: string }>;
  /** About backups that are damaged or left out. */
  readonly warnings: readonly string[];
}

export interface Survey extends Listing {
  /** The number of backups that pg_replica did not take. */
  readonly foreign: number;
  /** Why this node will work badly with the repository. */
  readonly cautions: readonly string[];
}

export interface BackupQueries {
  /** Also checks that pgBackRest is installed and new enough. */
  inspect(): Promise<ArchiveSettings>;
  probe(probe: Probe): Promise<void>;
  survey(settings: RepositorySettings): Promise<Survey>;
  list(): Promise<Listing>;
  archiveNow(): Promise<void>;
}
