/**
 * Runs an operator's clone command (pgBackRest, WAL-G, a snapshot) and checks the result. It must be a copy of this database
 * and version, from a point in the primary's history, and all WAL since that point must be available.
 */
import { existsSync, mkdirSync, readdirSync } from "node:fs";
import { lstat } from "node:fs/promises";
import { join } from "node:path";
import type pg from "pg";
import { formatLsn, parseLsn } from "../../control/values/lsn.js";
import { readFileIfThere, removeFileSync } from "../../storage/durable-file.js";
import { walk } from "../../storage/walk.js";
import { oneRow, withConnection } from "../client/connection.js";
import { readSetting, useOwnArchive } from "../config/settings.js";
import { changeSettingsFile } from "../formats/config-file.js";
import { type ControlFileDetails, ControlFileError, readControlFile } from "../formats/control-file.js";
import { dataMajor } from "../formats/versions.js";
import { findMissingSegment, forkOf, startOfBackupLabel, type WalChain } from "../formats/wal-chain.js";
import { expandCommand, runTool, ToolError } from "../server/tools.js";
import { readWalOf } from "./source.js";

/** Describes why the command's result is unusable, and how to fix it. */
export class CloneCommandError extends Error {
  override readonly name = "CloneCommandError";
  constructor(
    message: string,
    readonly hint: string,
    options?: ErrorOptions,
  ) {
    super(message, options);
  }
}

export interface CloneCommand {
  /** For /bin/sh. */
  readonly text: string;
  /** The primary and the new node's identity, passed under the names documented in docs/setup/install.md. */
  readonly source: { readonly node: string; readonly dsn: string };
  readonly node: string;
  readonly clusterId: string;
  /** Empty if there is no server to compare the clone with. */
  readonly systemIdentifier: string;
  readonly major: number;
  /** True if no primary can vouch for the clone. The agent of a standby cluster compares the histories instead. */
  readonly skipsWalCheck?: boolean;
}

interface Restore {
  readonly command: CloneCommand;
  /** Must be empty or missing. */
  readonly target: string;
  readonly bindir: string;
  readonly lockFd: number;
  readonly log: (message: string) => void;
  readonly beforeCheck?: () => void;
}

/** The command may be waiting silently for a service, such as one that restores a snapshot. */
const commandStallLimitMs = 3_600_000;
const answerTimeoutMs = 30_000;

/** @throws CloneCommandError */
export async function cloneByCommand(restore: Restore): Promise<void> {
  await runCommand(restore);
  restore.beforeCheck?.();
  await checkClone(restore);
}

async function runCommand({ command, target, bindir, lockFd, log }: Restore): Promise<void> {
  mkdirSync(target, { recursive: true, mode: 0o700 });
  const { text, source, node, clusterId, systemIdentifier, major } = command;
  const environment = {
    PG_REPLICA_TARGET: target,
    PG_REPLICA_SOURCE_DSN: source.dsn,
    PG_REPLICA_SOURCE_NODE: source.node,
    PG_REPLICA_NODE: node,
    PG_REPLICA_CLUSTER: clusterId,
    PG_REPLICA_SYSTEM_IDENTIFIER: systemIdentifier,
    PG_REPLICA_MAJOR: String(major),
    PG_REPLICA_BINDIR: bindir,
  };
  try {
    const limits = { stallLimitMs: commandStallLimitMs, remoteProgress: () => sizeOf(target), warn: log };
    await runTool({ bindir: "/bin", tool: "sh", args: ["-c", text], environment, lockFd, ...limits });
  } catch (error) {
    if (!(error instanceof ToolError)) throw error;
    throw new CloneCommandError(
      `the clone command failed: ${error.message}`,
      "Correct the command and run join again, or omit --clone-command to clone the primary with pg_basebackup.",
      { cause: error },
    );
  }
}

/** A daemon or another host may write the files on the command's behalf. Null if they cannot be listed. */
async function sizeOf(directory: string): Promise<string | null> {
  let [count, blocks] = [0, 0];
  try {
    for await (const { path } of walk(directory)) {
      count += 1;
      blocks += (await lstat(path).catch(() => null))?.blocks ?? 0;
    }
  } catch {
    return null;
  }
  return `${count} ${blocks}`;
}

async function checkClone(restore: Restore): Promise<void> {
  const { command, target } = restore;
  const again = "Correct the clone command and run join again.";
  const major = dataMajor(target);
  if (major === null) throw refusal(`left no data directory in PG_REPLICA_TARGET (${target}): no PG_VERSION`, again);
  if (major !== command.major)
    throw refusal(`restored PostgreSQL ${major}, but the cluster runs ${command.major}`, again);
  const control = readControl(target, again);
  if (command.systemIdentifier !== "" && control.systemIdentifier !== command.systemIdentifier) {
    throw refusal(
      `restored another database: its system identifier is ${control.systemIdentifier}, but the cluster's is ${command.systemIdentifier}`,
      "Make the command restore a backup of this cluster.",
    );
  }
  const label = readFileIfThere(join(target, "backup_label"));
  if (label === null && control.state !== "shut down" && control.state !== "shut down in recovery") {
    throw refusal(
      `left no backup_label, and the copied server was ${control.state}, so the clone may be inconsistent`,
      "Restore a finished backup with its backup_label, or the copy of a server that was shut down.",
    );
  }
  const labelled = label === null ? null : startOfBackupLabel(label);
  if (label !== null && labelled === null) throw refusal("left a backup_label without a start location", again);
  if (command.skipsWalCheck !== true) {
    const options = { application_name: "pg_replica clone", query_timeout: answerTimeoutMs };
    await withConnection(command.source.dsn, options, async (client) => {
      await checkHistory(restore, client, control, labelled ?? parseLsn(control.redoLsn));
    });
  }
  withoutRecoverySettings(target);
}

function refusal(what: string, hint: string): CloneCommandError {
  return new CloneCommandError(`the clone command ${what}`, hint);
}

function readControl(target: string, hint: string): ControlFileDetails {
  try {
    return readControlFile(target);
  } catch (error) {
    if (!(error instanceof ControlFileError)) throw error;
    throw refusal(`left no usable control file: ${error.message}`, hint);
  }
}

/** Checks that the clone has not diverged and that all of the primary's WAL since its start is available. */
async function checkHistory(
  restore: Restore,
  client: pg.Client,
  control: ControlFileDetails,
  startLsn: bigint,
): Promise<void> {
  const { source } = restore.command;
  const { file } = await oneRow<{ file: string }>(client, "SELECT pg_walfile_name(pg_current_wal_lsn()) AS file");
  const timeline = Number.parseInt(file.slice(0, 8), 16);
  const wal = await readWalOf(client, timeline);
  const diverged = divergence(control, timeline, wal.history);
  if (diverged !== null) {
    throw refusal(
      `restored a backup from ${diverged}`,
      "Restore an older backup, or one of the primary's own history.",
    );
  }
  const directory = join(restore.target, "pg_wal");
  mkdirSync(directory, { recursive: true, mode: 0o700 });
  const chain = (): WalChain => ({
    startLsn,
    endLsn: wal.currentLsn,
    timeline,
    history: wal.history,
    segmentBytes: control.walSegmentBytes,
    localFiles: new Set(readdirSync(directory)),
    localEndLsn: null,
    sourceFiles: wal.files,
  });
  await bringMissingWal(restore, chain, (segment) =>
    refusal(
      `restored a backup that needs WAL starting at ${formatLsn(startLsn)}, but segment ${segment} is not available from its pg_wal, from node "${source.node}" or through its restore_command`,
      "Restore a newer backup, have the command leave the WAL in pg_wal, or raise wal_keep_size on the primary.",
    ),
  );
}

/**
 * Describes how a clone diverges from the primary's history, or returns null if it does not.
 * @param timeline the primary's timeline, followed by the content of its history file
 */
export function divergence(
  control: Pick<ControlFileDetails, "timeline" | "checkpointLsn" | "minRecoveryPoint">,
  timeline: number,
  history: string,
): string | null {
  if (control.timeline === timeline) return null;
  const fork = forkOf(history, control.timeline);
  const written = parseLsn(control.checkpointLsn);
  if (fork !== null && written <= fork && parseLsn(control.minRecoveryPoint) <= fork) return null;
  const copied = `timeline ${control.timeline} at ${formatLsn(written)}`;
  return fork === null
    ? `${copied}, which is not part of the primary's history (it is on timeline ${timeline})`
    : `${copied}, and the primary left that timeline at ${formatLsn(fork)}`;
}

async function bringMissingWal(
  restore: Restore,
  chain: () => WalChain,
  failure: (segment: string) => CloneCommandError,
): Promise<void> {
  let command: string | null = null;
  useOwnArchive(restore.target);
  for (let last = ""; ;) {
    const missing = findMissingSegment(chain());
    if (missing === null) return;
    command ??= await settingOf(restore, "restore_command");
    if (missing === last || command === "") throw failure(missing);
    last = missing;
    restore.log(`fetching the WAL segment ${missing} with the clone's restore_command`);
    const text = expandCommand(command, { f: missing, p: `pg_wal/${missing}`, r: missing });
    const run = { bindir: "/bin", tool: "sh", args: ["-c", text], cwd: restore.target, warn: restore.log };
    await runTool(run).catch((error: unknown) => {
      if (!(error instanceof ToolError)) throw error;
      // A command that was killed may have left a part of the segment.
      if (error.code === "TOOL_KILLED") removeFileSync(join(restore.target, "pg_wal", missing));
      restore.log(`restore_command failed: ${error.message}`);
    });
  }
}

/** A standby must have no recovery target, and restore_command could fetch WAL from outside the primary's history. */
function withoutRecoverySettings(target: string): void {
  removeFileSync(join(target, "recovery.signal"));
  const automatic = join(target, "postgresql.auto.conf");
  if (!existsSync(automatic)) return;
  const targets = ["", "_lsn", "_name", "_time", "_xid", "_action", "_timeline", "_inclusive"];
  const names = ["restore_command", ...targets.map((suffix) => `recovery_target${suffix}`)];
  changeSettingsFile(automatic, Object.fromEntries(names.map((name) => [name, null])));
}

/** "" when the clone has no configuration of its own. */
async function settingOf({ target, bindir }: Restore, name: string): Promise<string> {
  if (!existsSync(join(target, "postgresql.conf"))) return "";
  return readSetting({ pgdata: target, bindir, name });
}
