/**
 * Archives the WAL that a former primary left in its queue. The new primary does the same (retention/archive-backlog.ts), but it
 * may lack some of the files.
 */

import { existsSync } from "node:fs";
import { basename, join, relative } from "node:path";
import { describeError } from "../../control/errors.js";
import { parseLsn } from "../../control/values/lsn.js";
import { readLifecycle } from "../../storage/lifecycle-file.js";
import { type Configured, lastConfigFile, readOwnSetting, readSetting } from "../config/settings.js";
import { Deadline } from "../deadline.js";
import { readControlFile } from "../formats/control-file.js";
import { chainSegments, isInHistory, isSegmentName, segmentOf, timelineOf } from "../formats/wal-chain.js";
import { expandCommand, runTool, ToolError } from "../server/tools.js";
import { walVolumeFreeBytes } from "../volumes/wal-volume.js";
import { changeStatus, describeFiles, filesToArchive, noteArchived, requeueDeferred } from "../wal/archive-status.js";
import { chosenTimeline } from "../wal/chosen-timeline.js";
import { type LeftoverRequest, type LeftoverResult, LeftoverWal } from "../wal/leftover-wal.js";
import { readHistory } from "../wal/timeline-history.js";
import type { PrepareOptions } from "./types.js";

type Place = Pick<PrepareOptions, "pgdata" | "log">;

/** Time allowed for archiving one file: `urgent` while something waits for the archive, and otherwise `background`. */
const fileLimitMs = { urgent: 10_000, background: 300_000 };
const queueLimitMs = 30_000;
const spareBytes = 2 ** 30;

/** Keeps a stopped server's queue for `archiveLeftovers`. A failure is logged and does not prevent the start. */
export async function keepLeftovers({ pgdata, log }: Place): Promise<void> {
  requeueDeferred(pgdata);
  const names = chosenFiles(pgdata);
  if (names.length === 0) return;
  await new LeftoverWal(pgdata).keep(names).then(
    () => log("info", `keeping ${describeFiles(names)} that this server has not archived yet`),
    (error: unknown) =>
      log("warning", `could not keep ${describeFiles(names)} for the archive: ${describeError(error)}`),
  );
}

/** Deletes the kept files, for a rejoin that has run out of space. */
export function releaseLeftovers({ pgdata, stateDir, log }: Place & { readonly stateDir: string }): void {
  const names = new LeftoverWal(pgdata, readLifecycle(stateDir).layout?.walDirectory).discard();
  if (names.length > 0) log("warning", `gave up archiving ${describeFiles(names)} to make room for the rejoin`);
}

/**
 * Returns the archive queue without the files of a promotion that the cluster never chose: its timeline, and the
 * partial segment before it.
 */
function chosenFiles(pgdata: string): string[] {
  const queued = filesToArchive(pgdata);
  const highest = chosenTimeline(pgdata);
  const chosen = queued.filter((name) => timelineOf(name) <= highest);
  return chosen.length === queued.length ? chosen : chosen.filter((name) => !name.endsWith(".partial"));
}

/** Archives the kept files while the server runs. Ends at the second failure in a row. */
export async function archiveLeftovers(
  server: Configured,
  request: LeftoverRequest,
  signal?: AbortSignal,
  onProgress?: () => void,
): Promise<LeftoverResult> {
  const { pgdata } = server;
  const kept = new LeftoverWal(pgdata);
  const names = await selectLeftovers(kept, server, request);
  const sharedBytes = names.reduce((sum, name) => sum + kept.sharedBytes(name), 0);
  if (sharedBytes > 0 && 2 * sharedBytes + spareBytes < (await walVolumeFreeBytes(pgdata))) {
    for (const name of names) if (kept.sharedBytes(name) > 0 && (await kept.detach(name))) onProgress?.();
  }
  const [archived, lost]: [string[], string[]] = [[], []];
  let failure: LeftoverResult["failure"] = null;
  let failures = 0;
  const archive = batchArchiver(server, request.needsRoom ? fileLimitMs.urgent : fileLimitMs.background, signal);
  const isLater = (name: string) => name > request.failedOn;
  for (const name of [...names.filter(isLater), ...names.filter((name) => !isLater(name))]) {
    try {
      const isIntact = await kept.detach(name);
      if (isIntact) await archive(join(kept.path, name));
      if (isIntact) changeStatus(pgdata, name, "ready", "done");
      kept.remove(name);
      (isIntact ? archived : lost).push(name);
      failures = 0;
      onProgress?.();
    } catch (error) {
      signal?.throwIfAborted();
      failure = { name, text: describeError(error) };
      // Stop after a command that hung, so that the next attempt reads the settings again.
      const hasHung = error instanceof ToolError && error.code === "TOOL_KILLED" && !request.needsRoom;
      if (++failures === 2 || hasHung) break;
    }
  }
  if (failure !== null && !request.needsRoom) return { archived, lost, failure };
  return { archived, lost: [...lost, ...kept.discard()].sort(), failure: null };
}

/** Removes the files that a server's archiver takes care of, and returns the rest. */
async function selectLeftovers(kept: LeftoverWal, server: Configured, request: LeftoverRequest): Promise<string[]> {
  const { pgdata } = server;
  const mode = await readSetting({ ...server, name: "archive_mode" });
  // Discard the files unless archive_mode is "on". With "always", each standby archives what it receives.
  if (mode !== "on" || !kept.isOfThisDatabase) kept.discard();
  const ownQueue = new Set(request.isPrimary ? filesToArchive(pgdata) : []);
  const isInherited = inheritedBy(pgdata, request);
  for (const name of kept.names()) {
    if (ownQueue.has(name)) kept.remove(name);
    else if (isInherited(name)) {
      // Mark the file as done, like any other file that a standby has received.
      if (!request.isPrimary) changeStatus(pgdata, name, "ready", "done");
      kept.remove(name);
    }
  }
  return kept.names();
}

/** Tells which files the primary archives: those of its own history, as far back as it has WAL. */
function inheritedBy(pgdata: string, { primaryFromLsn, timeline }: LeftoverRequest): (name: string) => boolean {
  if (primaryFromLsn === null) return () => false;
  const history = readHistory(pgdata, timeline);
  const segmentBytes = readControlFile(pgdata).walSegmentBytes;
  return (name) => {
    if (!isSegmentName(name)) return name.endsWith(".history") && isInHistory(history, timeline, timelineOf(name));
    const startLsn = segmentOf(name, BigInt(segmentBytes)) * BigInt(segmentBytes);
    const [segment] = chainSegments({ startLsn, endLsn: startLsn, timeline, history, segmentBytes });
    return startLsn >= parseLsn(primaryFromLsn) && segment?.names[0] === name;
  };
}

/**
 * Archives a stopped server's queue, for an operation that cannot go on without that. A failure is logged, and its cause returned.
 * @param until replaces the limit on the whole queue, which suits an operation that keeps clients waiting
 */
export async function archiveQueue(
  { pgdata, bindir, log, configFile: named }: Configured & Place,
  until?: AbortSignal,
): Promise<string | null> {
  requeueDeferred(pgdata);
  const names = chosenFiles(pgdata);
  const configFile = named ?? lastConfigFile(pgdata);
  if (names.length === 0 || (configFile === undefined && !existsSync(join(pgdata, "postgresql.conf")))) return null;
  const server = { pgdata, bindir, configFile };
  if ((await readSetting({ ...server, name: "archive_mode" })) !== "on") return null;
  log("info", `archiving WAL left over from when this server was the primary: ${describeFiles(names)}`);
  const problem = await archiveInOrder(server, names, until);
  if (problem !== null) log("warning", `the archive lacks ${describeFiles(chosenFiles(pgdata))}. Cause: ${problem}`);
  return problem;
}

/**
 * Returns the problem, or null. A failure on the first file does not end the run: the killed archiver's command may have
 * completed it, and some commands reject existing files.
 */
async function archiveInOrder(
  server: Configured,
  names: readonly string[],
  signal?: AbortSignal,
): Promise<string | null> {
  const deadline = new Deadline(queueLimitMs);
  const limitMs = signal === undefined ? fileLimitMs.urgent : fileLimitMs.background;
  const archive = batchArchiver(server, limitMs, signal);
  let refusal: string | null = null;
  for (const name of names) {
    // Start a file only if it gets its full time, because a killed command may leave a partial file in the archive.
    if (signal === undefined && deadline.leftMs < limitMs)
      return `archiving did not finish within ${queueLimitMs / 1000} s`;
    try {
      await archive(join(server.pgdata, "pg_wal", name));
    } catch (error) {
      if (!(error instanceof ToolError)) return describeError(error);
      if (name !== names[0] || error.code !== "TOOL_FAILED") return `archive_command failed: ${error.message}`;
      refusal = `archive_command failed, possibly because the file is already archived: ${error.message}`;
      continue;
    }
    noteArchived(server.pgdata, name);
  }
  return refusal;
}

/** Returns a function that archives one file. It reads the settings once, at its first call. */
function batchArchiver(server: Configured, limitMs: number, signal?: AbortSignal): (path: string) => Promise<void> {
  let command: Promise<string> | undefined;
  // Turn off asynchronous archiving, because pgBackRest's background process would look for a queue beside the file.
  const environment = { PGBACKREST_ARCHIVE_ASYNC: "n" };
  const run = { cwd: server.pgdata, environment, limitMs, ...(signal && { signal }) };
  return async (path) => {
    command ??= readArchiveCommand(server);
    // As in PostgreSQL, the path is relative, so that it needs no quoting.
    const text = expandCommand(await command, { p: relative(server.pgdata, path), f: basename(path) });
    await runTool({ bindir: "/bin", tool: "sh", args: ["-c", text], ...run });
  };
}

async function readArchiveCommand(server: Configured): Promise<string> {
  if ((await readOwnSetting({ ...server, name: "archive_library" })) !== "")
    throw new Error("archive_library can only be used by the server's archiver");
  const command = await readSetting({ ...server, name: "archive_command" });
  if (command === "") throw new Error("archive_command is not set");
  return command;
}
