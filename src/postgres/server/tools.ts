/** Runs PostgreSQL's programs and reports failures with their output. */

import { spawn } from "node:child_process";
import { accessSync, constants, existsSync, readdirSync } from "node:fs";
import { join } from "node:path";
import type { Readable } from "node:stream";
import { finished } from "node:stream/promises";
import { emptyDirectory } from "../../storage/deletion.js";
import { onLines } from "../../storage/lines.js";
import { awaitedCheckpoint } from "../client/awaited-checkpoint.js";
import {
  ConninfoError,
  databaseOf,
  formatConninfo,
  parseConninfo,
  secretsIn,
  withParameters,
} from "../client/conninfo.js";
import { cloneLabel } from "../formats/wal-chain.js";
import { writtenPages } from "../os/process-activity.js";
import { endAtOnce } from "../os/processes.js";
import { StallGuard, type StallOptions, stallLimitOf, stallVariable } from "../os/stall-guard.js";
import { usableWorkingDirectory } from "../os/working-directory.js";
import { volumesForSyncfs } from "../volumes/file-systems.js";
import { allWalKept, assignments, isolation, readableLog } from "./isolation.js";

export class ToolError extends Error {
  override readonly name = "ToolError";
  constructor(
    readonly code: "TOOL_NOT_FOUND" | "TOOL_FAILED" | "TOOL_KILLED",
    readonly tool: string,
    message: string,
    /** The tool's last output lines, oldest first. */
    readonly lastLines: readonly string[],
    /** Absent if the tool did not run, or if only its output shows the failure. */
    readonly exit?: ToolExit,
  ) {
    super(message);
  }
}

export interface ToolExit {
  readonly status: number | null;
  readonly signal: NodeJS.Signals | null;
  /** For how long the tool had made no progress, if it was ended for that. */
  readonly stalledMs: number | null;
  /** The error's message without the tool's output. */
  readonly summary: string;
}

export interface Bytes {
  readonly doneBytes: number;
  readonly totalBytes: number;
}

export interface ToolOptions {
  /** Directory of PostgreSQL's binaries. */
  readonly bindir: string;
  /** Open file that every tool inherits, so that `prepare/lock.ts` can find the ones that outlive their parent. */
  readonly lockFd?: number;
  /** Ends the tool with SIGKILL when aborted. */
  readonly signal?: AbortSignal;
  readonly onProgress?: ((progress: Bytes) => void) | undefined;
}

const keptLines = 200;
const shownLines = 12;

interface ToolRun extends ToolOptions, StallOptions {
  readonly tool: string;
  readonly args: readonly string[];
  readonly environment?: Readonly<Record<string, string | undefined>>;
  readonly cwd?: string;
  /** Text for the tool's standard input. */
  readonly input?: string;
  /** Receives each line of standard output. */
  readonly onOutput?: (line: string) => void;
  /** After this time, the tool and all of its children are killed. Otherwise only time without progress is limited. */
  readonly limitMs?: number;
}

/**
 * Runs a tool to completion. Standard input is empty by default, and messages are in English because some are parsed.
 * @returns the last lines of standard output and standard error, in order of arrival
 * @throws ToolError if the tool is missing, stalls, is killed or exits with a nonzero status
 */
export async function runTool(run: ToolRun): Promise<string[]> {
  const program = join(run.bindir, run.tool);
  try {
    accessSync(program, constants.X_OK);
  } catch {
    const message = `${program} is missing or not executable: check the path of PostgreSQL's bin directory`;
    throw new ToolError("TOOL_NOT_FOUND", run.tool, message, []);
  }
  run.signal?.throwIfAborted();
  const stallLimitMs = run.limitMs === undefined ? stallLimitOf(run) : 0;
  const child = spawn(program, run.args, {
    stdio: [
      run.input === undefined ? "ignore" : "pipe",
      "pipe",
      "pipe",
      ...(run.lockFd === undefined ? [] : [run.lockFd]),
    ],
    env: { ...process.env, LC_ALL: "C", LC_MESSAGES: "C", ...run.environment },
    cwd: run.cwd ?? usableWorkingDirectory(),
    signal: run.signal,
    killSignal: "SIGKILL",
    // Use a separate process group, so that it can be killed as a whole.
    detached: run.limitMs !== undefined,
  });
  let isOverdue = false;
  const limit =
    run.limitMs === undefined
      ? undefined
      : setTimeout(() => {
          isOverdue = true;
          if (child.pid !== undefined) endAtOnce(-child.pid);
        }, run.limitMs);
  const guard = stallLimitMs > 0 && child.pid !== undefined ? new StallGuard(child.pid, stallLimitMs, run) : null;
  // A tool that exits before reading all input reports the cause itself.
  child.stdin?.on("error", () => undefined).end(run.input);
  const lines: string[] = [];
  let doneBytes: number | null = null;
  const take = (line: string) => {
    const progress = parseProgress(line);
    if (progress === null || progress.doneBytes !== doneBytes) guard?.advanced();
    if (progress !== null) {
      doneBytes = progress.doneBytes;
      run.onProgress?.(progress);
    } else if (line.trim() !== "") {
      lines.push(line);
      if (lines.length > keptLines) lines.shift();
    }
  };
  // A child of the tool can outlive it and keep the pipes open, so wait for the tool's exit instead of the end of its
  // output. The short delay afterwards lets buffered lines arrive.
  const outputs = [child.stdout as Readable, child.stderr as Readable];
  const takeOutput = (line: string) => {
    run.onOutput?.(line);
    take(line);
  };
  const ended = Promise.all(outputs.map((output) => readLines(output, output === child.stdout ? takeOutput : take)));
  let hasStalled = false;
  const [status, signal] = await new Promise<[number | null, NodeJS.Signals | null]>((resolve, reject) => {
    child.on("error", reject);
    child.on("exit", (code, killedBy) => resolve([code, killedBy]));
  }).finally(async () => {
    clearTimeout(limit);
    if (run.signal?.aborted && run.limitMs !== undefined && child.pid !== undefined) endAtOnce(-child.pid);
    hasStalled = (await guard?.end()) ?? false;
  });
  let timer: NodeJS.Timeout | undefined;
  const late = new Promise((resolve) => {
    timer = setTimeout(resolve, 500);
  });
  await Promise.race([ended, late]);
  // The timer would keep this process alive and delay the server start that waits for `prepare`.
  clearTimeout(timer);
  for (const output of outputs) output.destroy();
  if (status === 0 && !hasStalled) return lines;
  let how = signal === null ? `exited with status ${status}` : `was terminated by ${signal}`;
  if (isOverdue && signal !== null) how = `was killed after ${(run.limitMs ?? 0) / 1000} s`;
  if (hasStalled) how += ` after ${stallLimitMs / 1000} s without progress (${stallVariable} changes this limit)`;
  const toolOutput = lines.slice(-shownLines);
  const summary = `${run.tool} ${how}${toolOutput.length > 0 ? "" : " and produced no output"}`;
  const message = toolOutput.length > 0 ? [`${summary}; last output:`, ...toolOutput].join("\n  ") : summary;
  const exit = { status, signal, stalledMs: hasStalled ? stallLimitMs : null, summary };
  throw new ToolError(signal === null ? "TOOL_FAILED" : "TOOL_KILLED", run.tool, message, lines, exit);
}

/** Expands the escapes (%p, %f, %%) in a shell command from PostgreSQL's configuration. */
export function expandCommand(command: string, values: Readonly<Record<string, string>>): string {
  return command.replace(/%(.)/g, (found, letter: string) => (letter === "%" ? "%" : (values[letter] ?? found)));
}

/** Resolves at the end of the stream. A carriage return ends a progress line. */
function readLines(stream: Readable, take: (line: string) => void): Promise<void> {
  onLines(stream, take, /\r\n?|\n/);
  return finished(stream).catch(() => undefined);
}

/** `12345/67890 kB (18%), 0/1 tablespace`, as pg_basebackup and pg_rewind write it. */
export function parseProgress(line: string): Bytes | null {
  const match = /^\s*(\d+)\/(\d+) kB \(\d+%\)/.exec(line);
  if (match === null) return null;
  const totalBytes = Number(match[2]) * 1024;
  // pg_basebackup's total is an estimate that the data may outgrow while they are copied.
  return { doneBytes: Math.min(Number(match[1]) * 1024, totalBytes), totalBytes };
}

/**
 * Prepares a connection string for a command line, which other users can read, by moving the password to the
 * environment. Unless the string overrides it, a dead connection is detected within 30 s.
 */
export function toolConnection(
  dsn: string,
  applicationName: string,
): { readonly dsn: string; readonly environment: Record<string, string> } {
  const parameters = parseConninfo(dsn);
  const secret = secretsIn(dsn).find((keyword) => keyword !== "password");
  if (secret !== undefined) {
    const message = `"${secret}" would be visible on a command line: move it to a connection service file`;
    throw new ConninfoError("CONNINFO_UNSUPPORTED", message, null);
  }
  const password = parameters.get("password");
  parameters.delete("password");
  parameters.set("application_name", applicationName);
  parameters.set("target_session_attrs", "any");
  const defaults = {
    connect_timeout: process.env.PGCONNECT_TIMEOUT || "10",
    keepalives_idle: "10",
    keepalives_interval: "5",
    keepalives_count: "3",
  };
  for (const [keyword, value] of Object.entries(defaults)) {
    if (!parameters.has(keyword)) parameters.set(keyword, value);
  }
  return { dsn: formatConninfo(parameters), environment: password ? { PGPASSWORD: password } : {} };
}

export interface BaseBackup extends ToolOptions {
  readonly sourceDsn: string;
  /** Must be missing or empty. */
  readonly target: string;
  /** Where the WAL goes when pg_wal is to be a link. */
  readonly walDirectory?: string | undefined;
  /** Maps the source's tablespace directories to this node's. */
  readonly tablespaces?: ReadonlyMap<string, string>;
  /** Kilobytes per second, from 32 to 1048576, or 0 for no limit. */
  readonly maxRateKb?: number | undefined;
  /** Set only for a clone that an operator has asked for. Pages with bad checksums are then reported and copied unchanged. */
  readonly acceptsDamage?: boolean;
  readonly warn: (message: string) => void;
}

/** A base backup has found pages with bad checksums on its source. */
export class DamagedPagesError extends Error {
  override readonly name = "DamagedPagesError";
  constructor(toolOutput: readonly string[]) {
    super(`the source has damaged pages: ${damagedPages(toolOutput)}`);
  }
}

/** The server's warnings name each file, in the server's language. */
const damagedPages = (toolOutput: readonly string[]) =>
  toolOutput.filter((line) => /(base|global|pg_tblspc)\/\d/.test(line)).join("; ");

/**
 * Runs pg_basebackup, including the required WAL, and syncs the result.
 * @throws ToolError, DamagedPagesError
 */
export async function runBaseBackup(options: BaseBackup): Promise<void> {
  await baseBackup(options).catch((error: unknown) => copyDamagedPages(options, error));
  await syncDataDirectory(options, options.target);
}

/** Repeats a backup that has failed on a checksum, if that is allowed. */
async function copyDamagedPages(options: BaseBackup, error: unknown): Promise<void> {
  const toolOutput = error instanceof ToolError ? error.lastLines : [];
  if (!toolOutput.some((line) => line.includes("checksum error occurred"))) throw error;
  if (options.acceptsDamage !== true) throw new DamagedPagesError(toolOutput);
  options.warn(
    `the source has damaged pages; retrying the clone with those pages included. Repair them on the source: ${damagedPages(toolOutput)}`,
  );
  // The failed run leaves its clone behind, without the WAL.
  emptyBackup(options);
  await baseBackup(options, ["--no-verify-checksums"]);
}

function emptyBackup({ target, walDirectory = target }: BaseBackup): void {
  const spaces = join(target, "pg_tblspc");
  const ours = existsSync(spaces) ? readdirSync(spaces).map((name) => join(spaces, name)) : [];
  // Remove the tablespace links last.
  for (const directory of [...ours, walDirectory, target]) emptyDirectory(directory, "own");
}

/**
 * Makes a new data directory durable, with its WAL and tablespaces. PostgreSQL's tools flush one file at a time, which
 * takes most of their time if there are many.
 * @throws ToolError
 */
export async function syncDataDirectory({ bindir }: ToolOptions, directory: string): Promise<void> {
  const volumes = volumesForSyncfs(directory);
  // The lock is not passed on, because neither program changes a file.
  if (volumes !== null && existsSync("/bin/sync")) {
    // The process sleeps while the kernel's threads write, so its own counters show no progress.
    const remoteProgress = async () => writtenPages();
    await runTool({ bindir: "/bin", tool: "sync", args: ["-f", "--", ...volumes], remoteProgress });
  } else await runTool({ bindir, tool: "initdb", args: ["--sync-only", "-D", directory] });
}

async function baseBackup(options: BaseBackup, moreArguments: readonly string[] = []): Promise<void> {
  const { dsn, environment } = toolConnection(options.sourceDsn, "pg_replica clone");
  const args = [
    ...["-d", dsn, "-D", options.target, "-c", "fast", "-X", "stream"],
    ...["--progress", "--no-sync", "--no-manifest", "--no-password", ...moreArguments],
  ];
  if (options.walDirectory !== undefined) args.push(`--waldir=${options.walDirectory}`);
  if (options.maxRateKb !== undefined && options.maxRateKb > 0) args.push(`--max-rate=${options.maxRateKb}k`);
  for (const [theirs, ours] of options.tablespaces ?? []) {
    if (theirs !== ours) args.push(`--tablespace-mapping=${escapeEquals(theirs)}=${escapeEquals(ours)}`);
  }
  args.push(`--label=${cloneLabel}`);
  // Its child streams WAL for as long as the source writes any, even if the clone is stuck.
  let isCopying = true;
  const onProgress = (progress: Bytes) => {
    isCopying = progress.doneBytes < progress.totalBytes;
    options.onProgress?.(progress);
  };
  const remoteProgress = () => awaitedCheckpoint(options.sourceDsn, "pg_replica clone");
  const watch = { onProgress, remoteProgress, ignoresChildren: () => isCopying };
  await runTool({ ...options, tool: "pg_basebackup", args, environment, ...watch });
}

const escapeEquals = (path: string) => path.replaceAll("=", "\\=");

export interface Rewind extends ToolOptions {
  readonly sourceDsn: string;
  /** True if the source is a relay, which has already authenticated and needs no credentials. */
  readonly isRelayed: boolean;
  readonly target: string;
}

/**
 * Runs pg_rewind on a cleanly shut down directory. It needs no configuration file, because recovery has already run.
 * The changes are not durable until `syncDataDirectory` has run.
 * @returns whether anything had to be rewound; false means that pg_rewind found no divergence and changed nothing
 */
export async function runRewind(options: Rewind): Promise<boolean> {
  const sourceDsn = withParameters(options.sourceDsn, { dbname: databaseOf(options.sourceDsn) });
  const { dsn, environment } = toolConnection(sourceDsn, "pg_replica rewind");
  const places = [`--target-pgdata=${options.target}`, `--source-server=${dsn}`];
  const args = ["--no-ensure-shutdown", "--no-sync", "--progress", ...places];
  // Variables such as PGCHANNELBINDING and PGSERVICE apply to the relay's connection to the source, not to its socket.
  const unset = Object.keys(process.env).flatMap((name) => (/^PG[A-Z]/.test(name) ? [[name, undefined]] : []));
  const run = { ...options, environment: options.isRelayed ? Object.fromEntries(unset) : environment };
  const lines = await runTool({ ...run, tool: "pg_rewind", args });
  return !lines.some((line) => line.includes("no rewind required"));
}

export interface SingleUser extends ToolOptions {
  readonly pgdata: string;
  /** postgresql.conf when it is not in the data directory. */
  readonly configFile?: string | undefined;
}

/**
 * Runs crash recovery in single-user mode without removing WAL, which pg_rewind needs from the switch point onward.
 * @throws ToolError
 */
export async function runSingleUserRecovery(options: SingleUser): Promise<void> {
  await runTool(singleUser(options, "template1"));
}

/** Runs one-line statements on a stopped server, stopping at the first error. @throws ToolError */
export async function runSingleUserSql(
  options: SingleUser & {
    readonly database: string;
    readonly statements: readonly string[];
    readonly settings?: readonly string[];
  },
): Promise<void> {
  const run = singleUser(options, options.database, ["exit_on_error=on", ...(options.settings ?? [])]);
  await runTool({ ...run, input: `${options.statements.join("\n")}\n` });
}

function singleUser(options: SingleUser, database: string, settings: readonly string[] = []): ToolRun {
  const run = isolatedServer(options, settings);
  return { ...run, args: ["--single", ...run.args, database] };
}

/** Runs a private server on a node's own configuration, with pg_replica disabled. */
export function isolatedServer(options: SingleUser, settings: readonly string[]): ToolRun {
  const all = [
    ...assignments({ ...isolation, ...allWalKept, ...readableLog }),
    ...(options.configFile === undefined ? [] : [`config_file=${options.configFile}`]),
    "pg_replica.enabled=off",
    "session_preload_libraries=",
    "local_preload_libraries=",
    ...settings,
  ];
  const args = ["-D", options.pgdata, ...all.flatMap((setting) => ["-c", setting])];
  return { ...options, tool: "postgres", args, environment: { PG_REPLICA_DISABLE: "1" }, cwd: options.pgdata };
}
