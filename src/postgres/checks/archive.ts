/** Asks an archive for files through a restore_command. */

import { mkdtemp, readdir } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { type Finding, warning } from "../../control/values/findings.js";
import { type Lsn, parseLsn } from "../../control/values/lsn.js";
import { isUnable, type Unable, unable } from "../../control/values/unable.js";
import { removeTree } from "../../storage/deletion.js";
import { readBytes } from "../../storage/limited-read.js";
import { upstreamArchivePrefix } from "../config/restore-command.js";
import { type Installation, parseBoolean, readStartSettings } from "../config/start-settings.js";
import { isInProduction, readControlFile } from "../formats/control-file.js";
import {
  chainSegments,
  historyForks,
  isSegmentName,
  newestTimeline,
  segmentName,
  segmentOf,
  timelineName,
  timelineOf,
} from "../formats/wal-chain.js";
import { expandCommand, runTool, ToolError } from "../server/tools.js";
import type { ArchiveRequest, ArchiveState } from "../standby-cluster/types.js";
import type { ArchiveAnswer, TimelineRange } from "../wal/archived-timelines.js";
import { isBypassed, readHistory, withoutUnreached } from "../wal/timeline-history.js";

/** Leaves time for the other checks of a `doctor` run, and delays a start only briefly. */
const limitMs = 3000;

/** Looks for a timeline that restores would follow instead of the primary's. Only a primary with a restore_command can tell. */
export async function checkArchive(installation: Installation): Promise<Finding[]> {
  const { pgdata } = installation;
  const command = await restoreCommandOf(installation);
  if (command === undefined || !isInProduction(pgdata)) return [];
  const own = newestTimeline(await readdir(join(pgdata, "pg_wal")));
  const name = `${timelineName(own + 1)}.history`;
  if (!Buffer.isBuffer(await fetchFile(pgdata, command, name, { limitMs }))) return [];
  const problem = `the archive has timeline ${own + 1}, but the cluster is on timeline ${own}, so a restore would fail or follow the wrong history`;
  const fix = `Move the files whose names begin with ${timelineName(own + 1)} out of the archive, and stop the server that wrote them. Until then, restore with recovery_target_timeline = ${own}.`;
  return [warning("archive", name, problem, fix)];
}

/** Of the ways to handle its failure, only that of managed backups is known to pass it on. */
const pgbackrestPush =
  /^[\s{]*((?:\/\S+\/)?pgbackrest(?: +--(?:config|stanza)=\S+)*) +archive-push +(["']?)%p\2 *(?:$|&&|\|\| case )/;
const fileLimitMs = 60_000;
/** Ends the search if a command returns a file for every name. */
const mostTimelines = 1000;

/**
 * Returns pgBackRest with its options if it is the archiver, and reads the same repository when it is run without the rest of
 * archive_command. Otherwise it could fail while archiving works, and a new primary would wait for its answer in vain.
 */
export function archivingProgram(settings: ReadonlyMap<string, string>): string | undefined {
  if (parseBoolean(settings.get("archive_mode") ?? "off") === false || settings.get("archive_library"))
    return undefined;
  return pgbackrestPush.exec(settings.get("archive_command") ?? "")?.[1];
}

/** The command that fetches a file from the server's own archive, or null. */
async function readerOf(installation: Installation): Promise<{ command: string; isLikeArchiver: boolean } | null> {
  const program = archivingProgram((await readStartSettings(installation)).values);
  // Only status 1 means that the file is missing.
  if (program)
    return { command: `${program} archive-get "%f" "%p" || exit $(($? == 1 ? 1 : 255))`, isLikeArchiver: true };
  const command = await restoreCommandOf(installation);
  return command === undefined ? null : { command, isLikeArchiver: false };
}

/**
 * True if the archive has WAL after a primary's clean shutdown at `endLsn`. The server has then been rolled back to
 * a snapshot, and must not continue its timeline. False if the archive does not answer in time.
 */
export async function hasArchiveMovedOn(installation: Installation, endLsn: Lsn): Promise<boolean> {
  const { pgdata } = installation;
  const reader = await readerOf(installation);
  if (reader === null) return false;
  const { timeline, walSegmentBytes } = readControlFile(pgdata);
  const [end, size] = [parseLsn(endLsn), BigInt(walSegmentBytes)];
  const segment = await fetchFile(pgdata, reader.command, segmentName(timeline, end / size, size), { limitMs });
  return Buffer.isBuffer(segment) && writtenLength(segment) > end % size;
}

/** A segment that is still being streamed into the archive ends with zeros. */
function writtenLength(segment: Buffer): number {
  return segment.findLastIndex((byte) => byte !== 0) + 1;
}

/** See `AskArchive`. */
export async function findArchivedTimelines({
  installation,
  range,
}: {
  readonly installation: Installation;
  readonly range: TimelineRange | null;
}): Promise<ArchiveAnswer | null> {
  const { pgdata } = installation;
  const reader = await readerOf(installation);
  if (reader === null) return null;
  const { command, isLikeArchiver } = reader;
  const next = newestTimeline(await readdir(join(pgdata, "pg_wal"))) + 1;
  const { from, to } = range ?? { from: next, to: next };
  const fetch = (name: string) => fetchFile(pgdata, command, name, { limitMs: fileLimitMs });
  const [found, foreign]: [number[], number[]] = [[], []];
  const answer = { found, foreign, isLikeArchiver };
  for (let timeline = from; timeline < to + mostTimelines; timeline += 1) {
    const file = await fetch(`${timelineName(timeline)}.history`);
    if (isUnable(file)) return { ...answer, failure: file.why };
    const history = file?.toString("latin1") ?? "";
    if (historyForks(history).length === 0) {
      if (timeline >= to) break;
      continue;
    }
    found.push(timeline);
    const verdict = range !== null && (await isForeign({ pgdata, own: to, fetch }, timeline, history));
    if (isUnable(verdict)) return { ...answer, failure: verdict.why };
    if (verdict) foreign.push(timeline);
  }
  return { ...answer, failure: null };
}

interface Primary {
  readonly pgdata: string;
  readonly own: number;
  readonly fetch: (name: string) => Promise<Buffer | Unable | null>;
}

/**
 * True if `timeline` is in the primary's history, and the archive has other WAL under that number. A predecessor, a standby or
 * pg_receivewal may have archived the primary's own.
 * @param archived the archive's history file of that timeline
 */
async function isForeign(
  { pgdata, own, fetch }: Primary,
  timeline: number,
  archived: string,
): Promise<boolean | Unable> {
  const forks = historyForks(withoutUnreached(readHistory(pgdata, own)));
  const end = forks.find((fork) => fork.timeline === timeline);
  if (timeline !== own && end === undefined) return false;
  const earlier = forks.filter((fork) => fork.timeline < timeline);
  if (!isDeepStrictEqual(earlier, historyForks(withoutUnreached(archived)))) return true;
  // Two promotions from one snapshot write the same history file, but the times in their WAL differ.
  const size = BigInt(readControlFile(pgdata).walSegmentBytes);
  const [name] = (await readdir(join(pgdata, "pg_wal")))
    .filter((file) => isSegmentName(file) && timelineOf(file) === timeline)
    // A predecessor may have continued the segment in which its timeline was left.
    .filter((file) => end === undefined || segmentOf(file, size) < end.lsn / size)
    .sort();
  const theirs = name === undefined ? null : await fetch(name);
  if (!Buffer.isBuffer(theirs)) return theirs ?? false;
  const ours = await readBytes(join(pgdata, "pg_wal", name ?? ""), maxSegmentBytes).catch(() => null);
  const length = writtenLength(theirs);
  return ours !== null && !ours.subarray(0, length).equals(theirs.subarray(0, length));
}

/** Undefined if this server does not archive or has no command. */
async function restoreCommandOf(installation: Installation): Promise<string | undefined> {
  const { values } = await readStartSettings(installation);
  if (parseBoolean(values.get("archive_mode") ?? "off") === false) return undefined;
  // An empty value in postgresql.auto.conf normally overrides the operator's.
  const own = await readStartSettings(installation, new Map([[join(installation.pgdata, "postgresql.auto.conf"), ""]]));
  return [values, own.values]
    .map((settings) => settings.get("restore_command"))
    .find((command) => command && !command.startsWith(upstreamArchivePrefix));
}

/** A command that has transferred nothing for this long is hanging. */
const stallLimitMs = 20_000;
/** In segments. A node that streams can be ahead of the archive. */
const lookBack = [1n, 2n, 3n, 8n, 64n];
const maxSegmentBytes = 1024 ** 3;

/** The exit status does not tell a missing file from a failure. The rest of the output may contain a secret. */
const failure =
  /permission denied|access ?denied|forbidden|connection (refused|reset)|timed out|no route to host|unreachable|could not resolve|input\/output error|stale file handle|no space left|ERROR: \[\d+\]|exited with status (124|126|127|255)|without progress/i;

/** Finds the first file that recovery could still get from the archive. */
export async function findUnfetchedWal(request: ArchiveRequest & { readonly pgdata: string }): Promise<ArchiveState> {
  const { pgdata, command, end, isLeader } = request;
  const size = BigInt(readControlFile(pgdata).walSegmentBytes);
  const newest = Math.max(end.timeline, newestTimeline(await readdir(join(pgdata, "pg_wal"))));
  const lookFor = async (names: readonly string[]): Promise<ArchiveState | "fetched"> => {
    for (const name of names) {
      const file = await fetchFile(pgdata, command, name, { stallLimitMs });
      if (isUnable(file)) return { kind: "unreadable", why: `restore_command failed for ${name}: ${file.why}` };
      if (file === null) continue;
      const own = await readBytes(join(pgdata, "pg_wal", name), maxSegmentBytes).catch(() => null);
      return isSegmentName(name) && own?.equals(file) ? "fetched" : { kind: "waiting", name };
    }
    return { kind: "exhausted" };
  };
  const timelines = Array.from({ length: newest - end.timeline + 1 }, (_, index) => newest - index).filter(
    (timeline) => !isBypassed(readHistory(pgdata, timeline), end.timeline, parseLsn(end.lsn)),
  );
  // The leader passes on only whole records, so another node's last segment never equals the archive's.
  const first = (parseLsn(end.lsn) + (isLeader ? 0n : size - 1n)) / size;
  for (let segment = first; ; segment++) {
    const names = timelines.map((timeline) => segmentName(timeline, segment, size));
    const found = await lookFor(isLeader ? [...names, `${timelineName(newest + 1)}.history`] : names);
    if (found === "fetched") continue;
    if (found.kind !== "exhausted" || segment > first) return found;
    break;
  }
  // A wrong path looks like an archive without news, except that it also lacks the WAL that has been replayed.
  const chain = { timeline: end.timeline, history: readHistory(pgdata, end.timeline), segmentBytes: Number(size) };
  const replayed = lookBack
    .filter((distance) => distance < first)
    .map((distance) => (first - distance + 1n) * size - 1n)
    .flatMap((lsn) => [...chainSegments({ ...chain, startLsn: lsn, endLsn: lsn })].flatMap(({ names }) => names));
  const found = await lookFor(replayed);
  if (found === "fetched" || found.kind === "waiting" || replayed.length === 0) return { kind: "exhausted" };
  if (found.kind === "unreadable") return found;
  return {
    kind: "unreadable",
    why: "restore_command finds none of the recent WAL, so its location is wrong or archiving has stopped",
  };
}

/** Returns null if the archive lacks the file. */
async function fetchFile(
  pgdata: string,
  command: string,
  name: string,
  limit: { readonly limitMs: number } | { readonly stallLimitMs: number },
): Promise<Buffer | Unable | null> {
  const directory = await mkdtemp(join(tmpdir(), "pg_replica-"));
  const path = join(directory, name);
  try {
    const text = expandCommand(command, { p: path, f: name, r: "0".repeat(24) });
    await runTool({ bindir: "/bin", tool: "sh", args: ["-c", text], cwd: pgdata, ...limit });
    const content = await readBytes(path, maxSegmentBytes).catch(() => null);
    return content?.length ? content : null;
  } catch (error) {
    if (!(error instanceof ToolError)) throw error;
    const why = error.code === "TOOL_KILLED" ? "it hung or was killed" : failure.exec(error.message)?.[0];
    return why === undefined ? null : unable(why);
  } finally {
    await removeTree(directory, "own");
  }
}
