/** The result of `bench/failover.sh --sick`, and its targets. */
import { crashRecoveryTimeoutMs, unresponsiveTimeoutMs } from "../lib/defaults.js";
import type { Machine } from "../lib/machine.js";
import { percentile } from "../lib/statistics.js";

/** The first two are pg_replica's modes. */
export const systems = ["async", "quorum", "patroni-async", "patroni-quorum"] as const;
export type SystemName = (typeof systems)[number];

export const isPatroni = (system: SystemName) => system.startsWith("patroni");
export const isQuorum = (system: SystemName) => system.endsWith("quorum");

export const rows = [
  "data",
  "wal",
  "tablespace",
  "host",
  "lagging",
  "primary-crawls",
  "chosen-crawls",
  "all-crawl",
  "all-hang",
  "pause",
] as const;
export type Row = (typeof rows)[number];

export const rowNames: Readonly<Record<Row, string>> = {
  data: "The primary's data volume hangs",
  wal: "The primary's WAL volume hangs",
  tablespace: "The primary's tablespace hangs",
  host: "The primary's host is lost",
  lagging: "The same, while a standby has five minutes to replay",
  "primary-crawls": "The primary's disks crawl; an operator fails over",
  "chosen-crawls": "The chosen standby's disks crawl; an operator fails over",
  "all-crawl": "All disks crawl",
  "all-hang": "All disks hang",
  pause: "The primary's disks pause for 10 s",
};

const systemNames: Readonly<Record<SystemName, string>> = {
  async: "Asynchronous",
  quorum: "Quorum",
  "patroni-async": "Patroni, asynchronous",
  "patroni-quorum": "Patroni, quorum",
};

export interface Outcome {
  /**
   * From the fault, or the operator's command, to the first commit on a new primary. Where the primary should stay, from the end of
   * the fault to the next commit. If the round gave up, it is the time that it waited.
   */
  readonly ms: number;
  readonly hasWritten: boolean;
  readonly hasMoved: boolean;
  /** Acknowledged commits that are missing after the repair. */
  readonly lost: number;
}

export interface Round extends Outcome {
  readonly system: SystemName;
  readonly row: Row;
}

export interface SickResult {
  readonly patroni: string | null;
  readonly rounds: readonly Round[];
  readonly machine: Machine;
  readonly loadBefore: readonly number[];
}

export interface Verdict {
  readonly target: string;
  readonly found: string;
  /** Null if a measurement that it needs was left out. */
  readonly isMet: boolean | null;
}

const allowanceMs = 15_000;
const lagAllowanceMs = 3000;

const shouldStay = (row: Row) => row === "all-crawl" || row === "all-hang" || row === "pause";

/** Asynchronous mode can lose commits only with the primary's host or its WAL. */
function mayLose(system: SystemName, row: Row): boolean {
  return !isQuorum(system) && (row === "wal" || row === "host" || row === "lagging");
}

/** The limit of a hung volume or an operator's command. Null for the other rows. */
export function fixedLimitMs(system: SystemName, row: Row): number | null {
  if (row === "primary-crawls" || row === "chosen-crawls") return allowanceMs;
  if (row !== "data" && row !== "wal" && row !== "tablespace") return null;
  // Asynchronous mode first waits for the commits that only the hung volume may have.
  return unresponsiveTimeoutMs + allowanceMs + (row === "wal" && !isQuorum(system) ? crashRecoveryTimeoutMs : 0);
}

const roundsOf = (rounds: readonly Round[], system: SystemName, row: Row) =>
  rounds.filter((round) => round.system === system && round.row === row);

/** One verdict for each measured row of pg_replica. Every round must meet the target. */
export function judge(rounds: readonly Round[]): Verdict[] {
  const modes = systems.filter((system) => !isPatroni(system));
  return rows.flatMap((row) =>
    modes.flatMap((system) => {
      const own = roundsOf(rounds, system, row);
      if (own.length === 0) return [];
      const { text, isMet } = judgeTime(own, system, row, roundsOf(rounds, system, "host"));
      const hasFailed = own.some(({ hasWritten, lost }) => !hasWritten || (lost > 0 && !mayLose(system, row)));
      return { target: `${rowNames[row]} (${system}, ${text})`, found: describe(own), isMet: !hasFailed && isMet };
    }),
  );
}

function judgeTime(own: readonly Round[], system: SystemName, row: Row, withoutLag: readonly Round[]) {
  if (shouldStay(row)) return { text: "no failover", isMet: own.every(({ hasMoved }) => !hasMoved) };
  if (row === "host") return { text: "a failover", isMet: true };
  const limitMs = fixedLimitMs(system, row) ?? (withoutLag.length > 0 ? median(withoutLag) + lagAllowanceMs : null);
  if (limitMs === null) return { text: 'needs the row "host"', isMet: null };
  const excessMs = Math.max(...own.map(({ ms }) => ms)) - limitMs;
  const excess = excessMs > 0 ? `, exceeded by ${excessMs} ms` : "";
  return { text: `within ${seconds(limitMs)}${excess}`, isMet: excessMs <= 0 };
}

/** A line for each row and a column for each system, with a heading. */
export function figureTable(rounds: readonly Round[]): string[][] {
  const columns = systems.filter((name) => rounds.some(({ system }) => system === name));
  const lines = rows
    .filter((name) => rounds.some(({ row }) => row === name))
    .map((row) => [rowNames[row], ...columns.map((system) => describe(roundsOf(rounds, system, row)))]);
  return [["", ...columns.map((system) => systemNames[system])], ...lines];
}

export function verdictTable(rounds: readonly Round[]): string[][] {
  const word = (isMet: boolean | null) => (isMet === null ? "not measured" : isMet ? "met" : "**missed**");
  return [["Target", "Result", ""], ...judge(rounds).map(({ target, found, isMet }) => [target, found, word(isMet)])];
}

/** Describes the rounds of one system in one row. */
export function describe(rounds: readonly Round[]): string {
  const [worst] = [...rounds].sort((a, b) => b.ms - a.ms);
  if (worst === undefined) return "";
  const worstTime = worst.hasWritten ? seconds(worst.ms) : `over ${(worst.ms / 1000).toFixed()} s`;
  const hasMedian = rounds.length > 1 && 2 * rounds.filter(({ hasWritten }) => hasWritten).length > rounds.length;
  const parts = [hasMedian ? `${seconds(median(rounds))}, at worst ${worstTime}` : worstTime];
  if (shouldStay(worst.row)) parts.unshift(rounds.some(({ hasMoved }) => hasMoved) ? "failed over" : "stayed");
  const lost = rounds.reduce((sum, round) => sum + round.lost, 0);
  if (lost > 0) parts.push(`${lost} lost`);
  return parts.join(", ");
}

const seconds = (ms: number) => `${(ms / 1000).toFixed(1)} s`;
const median = (rounds: readonly Round[]) =>
  percentile(
    rounds.map(({ ms }) => ms),
    50,
  );
