/**
 * What a promoted server's history file says of the timelines before.
 *
 * PostgreSQL takes the newest timeline that it has heard of for the parent of a new one. A standby that has just turned to a
 * primary, and has not received all of the WAL before that one's fork yet, has heard of its timeline and never come to it. When it is
 * promoted, its history claims that the older timeline goes on up to that fork, past the position where this server has left it.
 * Nodes with other WAL there would pass for ones that can follow: with the cluster, with PostgreSQL and with pg_rewind.
 */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { formatLsn } from "../../control/lsn.js";
import type { Lsn } from "../../control/types.js";
import { readFileIfThere, replaceFileDurably } from "../../storage/durable-file.js";
import { ServerError } from "../errors.js";
import { forkOf, historyForks, newestTimeline, timelineName } from "../prepare/wal-chain.js";
import { readControlFile } from "../server/control-file.js";
import { filesToArchive, noteArchived } from "./archive-status.js";

/** The newest history here. To be called before anybody reads it: after a promotion, and before a start in case that was missed. */
export function correctHistory(pgdata: string): void {
  const directory = join(pgdata, "pg_wal");
  const timeline = newestTimeline(readdirSync(directory));
  if (timeline === 1) return;
  const path = join(directory, `${timelineName(timeline)}.history`);
  const history = readFileSync(path, "latin1");
  const correct = withoutUnreached(history);
  if (correct !== history) replaceFileDurably(path, correct);
}

/** The history files of a timeline's ancestors, oldest first. Each is a prefix of the timeline's own. */
export function ancestorHistories(history: string): Array<{ timeline: number; name: string; text: string }> {
  const lines = history.split("\n");
  return lines.flatMap((line, index) => {
    const timeline = historyForks(line)[0]?.timeline ?? 1;
    const text = `${lines.slice(0, index).join("\n").trimEnd()}\n`;
    return timeline === 1 ? [] : [{ timeline, name: `${timelineName(timeline)}.history`, text }];
  });
}

/** Returns an empty string if the file does not exist. */
export function readHistory(pgdata: string, timeline: number): string {
  return readFileIfThere(join(pgdata, "pg_wal", `${timelineName(timeline)}.history`)) ?? "";
}

/** Where the history of `timeline` has left an earlier one; null: it does not come from that one, or its file is not here. */
export function leftTimelineAt(pgdata: string, timeline: number, earlier: number): Lsn | null {
  const lsn = forkOf(withoutUnreached(readHistory(pgdata, timeline)), earlier);
  return lsn === null ? null : formatLsn(lsn);
}

/** Where a reserved timeline has left the one before it. */
const nowhere = "FFFFFFFF/FFFFFFFF";

/**
 * Before a promotion: PostgreSQL gives the new timeline the first number of which it finds no history, and a server that was away
 * has none of a primary that came and went meanwhile. Two timelines of one number would overwrite each other's files in the
 * archive, and no node could be rewound from one to the other. So it hears of all up to `newest`, as ones that it never came to.
 */
export function reserveTimelines(pgdata: string, newest: number): void {
  const directory = join(pgdata, "pg_wal");
  const heard = newestTimeline(readdirSync(directory));
  if (newest <= heard) return;
  // A copy that was made on this timeline may have come without its history.
  const { timeline: started, minRecoveryPointTimeline } = readControlFile(pgdata);
  const own = Math.max(heard, started, minRecoveryPointTimeline);
  const history = readHistory(pgdata, own);
  const unreached = `${history}${own}\t${nowhere}\tits successor is not known here\n`;
  for (let timeline = own + 1; timeline <= newest; timeline += 1) {
    replaceFileDurably(join(directory, `${timelineName(timeline)}.history`), unreached);
  }
}

/**
 * With archive_mode = always a standby archives each history that its primary sends, also one that only reserves a number. The archive
 * may have the real one: a command that overwrites nothing would refuse the other for ever, and all WAL behind it would wait.
 */
export function keepReservedFromArchive(pgdata: string): void {
  for (const name of filesToArchive(pgdata)) {
    if (!name.endsWith(".history")) return;
    const end = historyForks(readFileIfThere(join(pgdata, "pg_wal", name)) ?? "").at(-1);
    if (end !== undefined && formatLsn(end.lsn) === nowhere) noteArchived(pgdata, name);
  }
}

/** Each line is a timeline and where it was left; the last one is where this history's own timeline begins. */
export function withoutUnreached(history: string): string {
  const forks = historyForks(history);
  const end = forks.at(-1)?.lsn ?? 0n;
  const left = forks.findIndex(({ lsn }) => lsn > end);
  if (left < 0) return history;
  const lines = history.split("\n").filter((line) => historyForks(line).length > 0);
  const last = lines.at(-1)?.replace(/\d+/, String(forks[left]?.timeline));
  return [...lines.slice(0, left), last, ""].join("\n");
}

/** Of the timeline that this server writes on. @throws ServerError when its history is not here, or does not tell */
export function readForkLsn(pgdata: string, timeline: number, parentTimeline: number | null): Lsn {
  // The first timeline forks off nothing and has no history file.
  if (timeline === 1) return "0/0";
  return parseForkLsn(readHistory(pgdata, timeline), timeline, parentTimeline);
}

/**
 * Each line of a history file: a timeline, the position at which this one's history leaves it, the reason, separated by
 * tabs. The last line is where this promotion began. A promotion before it that ended without a marker has a line of its
 * own, though nobody knows of it; what counts for the others is where the timeline that they share with us was left.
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
  return lsn;
}
