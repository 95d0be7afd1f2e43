/** The result of `bench/failover.sh --busy`, and its targets. */
import { failoverDelayMs } from "../lib/defaults.js";
import type { Machine } from "../lib/machine.js";
import { percentile } from "../lib/statistics.js";

export const systems = ["pg_replica", "bare", "patroni"] as const;
export type SystemName = (typeof systems)[number];

export const rows = ["crash", "switchover", "host", "wal"] as const;
export type Row = (typeof rows)[number];

/** The local proxy's primary address, its pooled address, and the baselines' client, which shows what a proxy adds. */
export const routes = ["proxy", "pooled", "direct"] as const;
export type Route = (typeof routes)[number];

/** How the old primary's data was made fit to follow the new one. */
export type Repair = "none" | "rewind" | "copy";

export interface Round {
  readonly system: SystemName;
  readonly row: Row;
  /** From the fault to the first acknowledged write; in a switchover, from the last write on the old primary. */
  readonly outageMs: number;
  /** False if the benchmark gave up waiting for a primary. `outageMs` is then the time that it waited. */
  readonly hasWritten: boolean;
  /** False if the old primary restarted in place. */
  readonly hasMoved: boolean;
  /** The commits that the loading clients were told of, and how many of those the next primary lacks. */
  readonly acknowledged: number;
  readonly lost: number;
  /** How long the next primary's replay position kept advancing. Measured only for a lost host. */
  readonly replayMs: number;
  /** From the fault until both standbys stream. Null without a manager. */
  readonly backMs: number | null;
  readonly repair: Repair;
  /** WAL since the start of the last checkpoint, at the fault. */
  readonly walMb: number;
}

export interface Measured {
  readonly leaseMs: number;
  readonly rounds: readonly Round[];
}

export interface BusyResult extends Measured {
  readonly scale: number;
  readonly clients: number;
  readonly route: Route;
  readonly patroni: string | null;
  readonly machine: Machine;
  readonly loadBefore: readonly number[];
}

export interface BusyVerdict {
  readonly target: string;
  readonly found: string;
  /** Null if a measurement that it needs was left out. */
  readonly isMet: boolean | null;
}

export const systemNames: Readonly<Record<SystemName, string>> = {
  pg_replica: "pg_replica",
  bare: "bare",
  patroni: "Patroni",
};

export const rowNames: Readonly<Record<Row, string>> = {
  crash: "postmaster killed",
  switchover: "switchover",
  host: "host lost in a bulk load",
  wal: "postmaster killed, long after a checkpoint",
};

const hostAllowanceMs = 1000;

export function roundsOf({ rounds }: Measured, system: SystemName, row: Row): Round[] {
  return rounds.filter((round) => round.system === system && round.row === row);
}

export function judge(measured: Measured): BusyVerdict[] {
  const own = (row: Row) => roundsOf(measured, "pg_replica", row);
  const [all, crash, host] = [rows.flatMap(own), own("crash"), own("host")];
  const ratio = (target: string, ours: Round[], theirs: Round[], factor: number, figure = medianOutage) =>
    verdict(target, [ours, theirs], () => within(figure(ours), figure(theirs), factor));
  const againstPatroni = (target: string, row: Row, factor: number, figure = medianOutage) =>
    ratio(target, own(row), roundsOf(measured, "patroni", row), factor, figure);
  const beyondMs = ({ outageMs, replayMs }: Round) => outageMs - measured.leaseMs - failoverDelayMs - replayMs;
  return [
    verdict("No acknowledged commit is lost", [all], () => [
      `${sum(all, "lost")} of ${sum(all, "acknowledged")} lost`,
      sum(all, "lost") === 0,
    ]),
    againstPatroni("The median crash is within half of Patroni's", "crash", 1 / 2),
    ratio("The median crash is within 1.5 x bare", crash, roundsOf(measured, "bare", "crash"), 1.5),
    againstPatroni("The median switchover is within half of Patroni's", "switchover", 1 / 2),
    againstPatroni("The median lost host is within a third of Patroni's", "host", 1 / 3),
    againstPatroni("After a crash, all nodes are back in half of Patroni's time", "crash", 1 / 2, medianBack),
    ratio("Long after a checkpoint, the median crash is within 1.2 x the usual one", own("wal"), crash, 1.2),
    verdict("Every lost host is replaced within the lease, the failover delay and replay, plus 1 s", [host], () => {
      const worst = Math.max(...host.map(beyondMs));
      return [`at worst ${seconds(worst)} beyond the lease, the delay and replay`, worst <= hostAllowanceMs];
    }),
  ];
}

/** @param needs the rounds that it compares, with pg_replica's first */
function verdict(target: string, needs: readonly Round[][], compare: () => readonly [string, boolean]): BusyVerdict {
  const failed = needs[0]?.filter(({ hasWritten }) => !hasWritten).length ?? 0;
  if (failed > 0) return { target, found: `no primary in ${failed} of ${needs[0]?.length} rounds`, isMet: false };
  if (needs.some((rounds) => rounds.length === 0)) return { target, found: "", isMet: null };
  const [found, isMet] = compare();
  return { target, found, isMet };
}

/** The figures of each system in each row, with a heading. */
export function figureTable(measured: Measured): string[][] {
  const head = ["", "", "rounds", "median", "worst", "commits lost", "all nodes back", "old primary"];
  const lines = rows.flatMap((row) =>
    systems.flatMap((system) => {
      const rounds = roundsOf(measured, system, row);
      if (rounds.length === 0) return [];
      const failed = rounds.filter(({ hasWritten }) => !hasWritten).length;
      return [
        [
          rowNames[row],
          systemNames[system],
          `${rounds.length}`,
          seconds(medianOutage(rounds)),
          failed > 0 ? `no primary in ${failed}` : seconds(worstOutage(rounds)),
          `${sum(rounds, "lost")} of ${sum(rounds, "acknowledged")}`,
          rounds.some(({ backMs }) => backMs === null) ? "" : seconds(medianBack(rounds)),
          describeRepairs(rounds),
        ],
      ];
    }),
  );
  return [head, ...lines];
}

export function verdictTable(measured: Measured): string[][] {
  const word = (isMet: boolean | null) => (isMet === null ? "not measured" : isMet ? "met" : "**missed**");
  return [["Target", "Result", ""], ...judge(measured).map(({ target, found, isMet }) => [target, found, word(isMet)])];
}

function describeRepairs(rounds: readonly Round[]): string {
  const words = { none: "followed", rewind: "rewound", copy: "copied" } as const;
  const fates = rounds.map(({ hasMoved, repair }) => (hasMoved ? words[repair] : "restarted in place"));
  return [...new Set(fates)]
    .sort()
    .map((fate) => `${fates.filter((one) => one === fate).length} ${fate}`)
    .join(", ");
}

export const seconds = (ms: number) => `${(ms / 1000).toFixed(2)} s`;
const median = (values: readonly number[]) => percentile(values, 50);
export const medianOutage = (rounds: readonly Round[]) => median(rounds.map(({ outageMs }) => outageMs));
const worstOutage = (rounds: readonly Round[]) => Math.max(...rounds.map(({ outageMs }) => outageMs));
const medianBack = (rounds: readonly Round[]) => median(rounds.flatMap(({ backMs }) => backMs ?? []));
const sum = (rounds: readonly Round[], key: "lost" | "acknowledged") => rounds.reduce((all, one) => all + one[key], 0);
const comparison = (own: number, other: number) =>
  `${seconds(own)} against ${seconds(other)}, ${(own / other).toFixed(2)} x`;
const within = (own: number, other: number, factor: number) => [comparison(own, other), own <= factor * other] as const;
