/**
 * Reads and corrects a promoted server's timeline history.
 *
 * PostgreSQL uses the newest known timeline as the parent of a new one. A standby that has just started following a
 * primary knows that primary's timeline even before it reaches the switch point. If it is promoted then, its history
 * claims that the older timeline continues to that switch point, past where this server left it. Nodes with different
 * WAL in that range would appear able to follow, to the cluster, PostgreSQL and pg_rewind alike.
 *
 * The standby keeps that target even if another primary then sends it the older timeline beyond the switch point. Its
 * history would claim that the older timeline ends there, and nodes with the same WAL could not follow.
 * Enforces invariant history-is-true.
 */
import { readdirSync, unlinkSync } from "node:fs";
import { join } from "node:path";
import { setImmediate as nextTurn } from "node:timers/promises";
import type { Lsn } from "../../control/values/lsn.js";
import { formatLsn, normalizeLsn, parseLsn } from "../../control/values/lsn.js";
import { readFileIfThere, replaceFileAsync, replaceFileDurably } from "../../storage/durable-file.js";
import { readTextSync } from "../../storage/limited-read.js";
import { ServerError } from "../errors.js";
import { readControlFile } from "../formats/control-file.js";
import { forkOf, historyForks, newestTimeline, timelineName } from "../formats/wal-chain.js";
import type { ServerObservation } from "../observation.js";
import { discardQueued, filesToArchive } from "./archive-status.js";

/**
 * Corrects the newest history file. Call this before the file is read: after a promotion, and before a start in case
 * that was missed.
 */
export function correctHistory(pgdata: string): void {
  const directory = join(pgdata, "pg_wal");
  const timeline = newestTimeline(readdirSync(directory));
  if (timeline === 1) return;
  const path = join(directory, `${timelineName(timeline)}.history`);
  const history = readTextSync(path, "latin1");
  const correct = withoutUnreached(history);
  if (correct !== history) replaceFileDurably(path, correct);
}

/** The history files of a timeline's ancestors, oldest first. Each is a prefix of the timeline's own. */
export function ancestorHistories(history: string): Array<{ timeline: number; name: string; text: string }> {
  let start = 0;
  return history.split("\n").flatMap((line) => {
    const before = history.slice(0, start);
    start += line.length + 1;
    const timeline = historyForks(line)[0]?.timeline ?? 1;
    if (timeline === 1) return [];
    return [{ timeline, name: `${timelineName(timeline)}.history`, text: `${before.trimEnd()}\n` }];
  });
}

/** Returns an empty string if the file does not exist. */
export function readHistory(pgdata: string, timeline: number): string {
  return readFileIfThere(join(pgdata, "pg_wal", `${timelineName(timeline)}.history`)) ?? "";
}

/**
 * Returns where `timeline` branched off `earlier`, or null if it does not descend from it or its history file is
 * missing.
 */
export function leftTimelineAt(pgdata: string, timeline: number, earlier: number): Lsn | null {
  const lsn = forkOf(withoutUnreached(readHistory(pgdata, timeline)), earlier);
  return lsn === null ? null : formatLsn(lsn);
}

/** The placeholder switch point of a reserved timeline. */
const nowhere = "FFFFFFFF/FFFFFFFF";

/** The history of a timeline that is never reached, so that a server which targets it stays on `parent`. */
export function placeholderHistory(parentHistory: string, parent: number): string {
  return `${parentHistory}${parent}\t${nowhere}\tits successor is not known here\n`;
}

/** True if a server that has replayed `timeline` up to `lsn` has passed the point where `history` leaves it. */
export function isBypassed(history: string, timeline: number, lsn: bigint): boolean {
  return (forkOf(history, timeline) ?? lsn) < lsn;
}

/**
 * True if a standby at `lsn` may be asking for a timeline that the newest history does not continue with.
 * @param historyOf returns an empty string for a missing file, which ends the search as it does in PostgreSQL
 */
export function hasAbandonedSwitch(historyOf: (timeline: number) => string, timeline: number, lsn: bigint): boolean {
  const next: number[] = [];
  for (let later = timeline + 1; ; later += 1) {
    const history = historyOf(later);
    if (history === "") break;
    if (forkOf(history, timeline) !== null)
      next.push(historyForks(history).find((fork) => fork.lsn > lsn)?.timeline ?? later);
  }
  return next.some((later) => later > timeline && later !== next.at(-1));
}

/** Reads files only while the standby has an upstream and gets no WAL. */
export async function isAtAbandonedSwitch(pgdata: string, seen: ServerObservation): Promise<boolean> {
  const { timeline, replayLsn, replayDone, primaryConninfo } = seen;
  if (!seen.reachable || !replayDone || !primaryConninfo || timeline === null || replayLsn === null) return false;
  try {
    // A standby can be a thousand timelines behind, so the files are read in turns.
    const histories = new Map<number, string>();
    for (let later = timeline + 1; ; later += 1) {
      histories.set(later, readHistory(pgdata, later));
      if (histories.get(later) === "") break;
      await nextTurn();
    }
    return hasAbandonedSwitch((later) => histories.get(later) ?? "", timeline, parseLsn(replayLsn));
  } catch {
    // A lost volume must not fail the observation.
    return false;
  }
}

/**
 * Records the timelines that a standby has bypassed as never reached, before a promotion copies one of their histories.
 * @param reached a timeline that the standby is known to have reached; it is observed only if it knows a later one
 * @param askReplay for a server that cannot be observed, such as one that rejects connections while it is being promoted
 * @throws if the position is unknown, because the promotion could then write a false history
 */
export async function forgetBypassedTimelines(
  pgdata: string,
  reached: number,
  observe: () => Promise<Pick<ServerObservation, "inRecovery" | "timeline" | "replayLsn">>,
  askReplay: () => Promise<{ readonly timeline: number; readonly lsn: Lsn }>,
): Promise<void> {
  if (newestTimeline(readdirSync(join(pgdata, "pg_wal"))) <= reached) return;
  const seen = await observe();
  if (seen.inRecovery === false) return;
  const { timeline, lsn } =
    seen.timeline === null || seen.replayLsn === null
      ? await askReplay()
      : { timeline: seen.timeline, lsn: seen.replayLsn };
  if (parseLsn(lsn) === 0n)
    throw new ServerError("SERVER_STATE", "cannot promote a server that has not begun to replay WAL");
  await stayOnTimeline(pgdata, timeline, lsn);
}

/** The same for a standby whose position is known. */
export async function stayOnTimeline(pgdata: string, timeline: number, lsn: Lsn): Promise<void> {
  const newest = newestTimeline(readdirSync(join(pgdata, "pg_wal")));
  const unreached = placeholderHistory(readHistory(pgdata, timeline), timeline);
  for (let later = timeline + 1; later <= newest; later += 1) {
    if (isBypassed(readHistory(pgdata, later), timeline, parseLsn(lsn))) await writeHistory(pgdata, later, unreached);
    else await nextTurn();
  }
}

/**
 * Reserves the timelines up to `newest` before a promotion, recording them as never reached. PostgreSQL picks the first
 * number without a history file, and a server that was offline may have missed a primary. Two timelines with one number
 * would overwrite each other in the archive, and no node could be rewound from one to the other.
 * Enforces invariant timeline-is-new.
 */
export async function reserveTimelines(pgdata: string, newest: number): Promise<void> {
  const heard = newestTimeline(readdirSync(join(pgdata, "pg_wal")));
  if (newest <= heard) return;
  // A copy taken on this timeline may lack its history file.
  const { timeline: started, minRecoveryPointTimeline } = readControlFile(pgdata);
  const own = Math.max(heard, started, minRecoveryPointTimeline);
  const unreached = placeholderHistory(readHistory(pgdata, own), own);
  for (let timeline = own + 1; timeline <= newest; timeline += 1) await writeHistory(pgdata, timeline, unreached);
}

/** Does not block the agent, which may have a thousand of these to flush. */
export function writeHistory(pgdata: string, timeline: number, history: string): Promise<void> {
  return replaceFileAsync(join(pgdata, "pg_wal", `${timelineName(timeline)}.history`), Buffer.from(history), 0o600);
}

/** Replaces a copy's history files with those of its primary. Recovery looks for the latest timeline one number at a time. */
export async function writeHistories(copy: string, timeline: number, history: string): Promise<void> {
  const directory = join(copy, "pg_wal");
  const own = timeline === 1 ? [] : [{ timeline, name: `${timelineName(timeline)}.history`, text: history }];
  for (const name of readdirSync(directory)) if (name.endsWith(".history")) unlinkSync(join(directory, name));
  for (const file of [...ancestorHistories(history), ...own]) {
    await reserveTimelines(copy, file.timeline - 1);
    replaceFileDurably(join(directory, file.name), file.text);
  }
}

/**
 * With archive_mode = always a standby archives each history that its primary sends, also one that only reserves a
 * number. The archive may have the real one: a command that refuses to overwrite would then fail forever and block all
 * later WAL.
 */
export function keepReservedFromArchive(pgdata: string): void {
  const isReserved = (name: string) => {
    if (!name.endsWith(".history")) return false;
    const end = historyForks(readFileIfThere(join(pgdata, "pg_wal", name)) ?? "").at(-1);
    return end !== undefined && formatLsn(end.lsn) === nowhere;
  };
  const reserved = new Set(filesToArchive(pgdata).filter(isReserved));
  if (reserved.size > 0) discardQueued(pgdata, (name) => reserved.has(name));
}

/** Each line gives a timeline and its switch point. The last line gives the start of this file's own timeline. */
export function withoutUnreached(history: string): string {
  const forks = historyForks(history);
  const end = forks.at(-1)?.lsn ?? 0n;
  const left = forks.findIndex(({ lsn }) => lsn > end);
  if (left < 0) return history;
  const lines = history.split("\n").filter((line) => historyForks(line).length > 0);
  const last = lines.at(-1)?.replace(/\d+/, String(forks[left]?.timeline));
  return [...lines.slice(0, left), last, ""].join("\n");
}

/**
 * Returns the switch point of this server's current timeline.
 * @throws ServerError if the history is missing or invalid
 */
export function readForkLsn(pgdata: string, timeline: number, parentTimeline: number | null): Lsn {
  // The first timeline has no parent and no history file.
  if (timeline === 1) return "0/0";
  return parseForkLsn(readHistory(pgdata, timeline), timeline, parentTimeline);
}

/**
 * Each line of a history file has a timeline, its switch point and a reason, separated by tabs. The last line is where
 * this promotion began. An earlier promotion that wrote no marker also has a line, but is unknown to the cluster. The
 * other nodes need the switch point of the timeline that they share with this one.
 */
export function parseForkLsn(history: string, timeline: number, parentTimeline: number | null = null): Lsn {
  const lines = history
    .split("\n")
    .map((line) => line.trim())
    .filter((line) => line !== "" && !line.startsWith("#"))
    .map((line) => line.split(/\s+/));
  const shared = lines.find(([number]) => Number(number) === parentTimeline) ?? lines.at(-1);
  const lsn = shared?.[1];
  if (lsn === undefined || !/^[0-9A-F]{1,8}\/[0-9A-F]{1,8}$/i.test(lsn)) {
    throw new ServerError("SERVER_STATE", `the history file of timeline ${timeline} contains no switch point`);
  }
  return normalizeLsn(lsn);
}
