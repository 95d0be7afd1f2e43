/** The result of `bench/routes.sh`, and its targets. */
import { seconds } from "../busy/result.js";
import { proxyFailoverLimitMs } from "../lib/defaults.js";
import type { Machine } from "../lib/machine.js";
import { percentile } from "../lib/statistics.js";

export const routes = ["local", "remote", "libpq", "vip", "patroni"] as const;
export type Route = (typeof routes)[number];

export const events = ["primary", "standby", "crash", "switchover"] as const;
export type Event = (typeof events)[number];

const routeNames: Readonly<Record<Route, string>> = {
  local: "Local proxy",
  remote: "Remote proxy",
  libpq: "Multi-host libpq",
  vip: "Virtual IP hook",
  patroni: "Patroni with HAProxy",
};

const eventNames: Readonly<Record<Event, string>> = {
  primary: "Primary's machine lost",
  standby: "Standby's machine lost",
  crash: "Crash",
  switchover: "Switchover",
};

export interface Outcome {
  /** Failed statements and failed attempts to connect. */
  readonly errors: number;
  /** The longest time without a commit. Null if the application was still not writing when the round gave up. */
  readonly pauseMs: number | null;
}

export interface Round extends Outcome {
  readonly route: Route;
  readonly event: Event;
}

export interface Throughput {
  readonly route: Route;
  /** For each pair of runs, the route's transactions divided by those of a direct connection. */
  readonly ratios: readonly number[];
  /** With --cost. `addedMicros` is the time that the route adds to each query of a single client. */
  readonly cost?: { readonly addedMicros: readonly number[] };
}

export interface Measured {
  /** How long after the event a round gives up. */
  readonly limitMs: number;
  readonly rounds: readonly Round[];
  readonly throughput: readonly Throughput[];
}

export interface RoutesResult extends Measured {
  readonly patroni: string | null;
  readonly machine: Machine;
  readonly loadBefore: readonly number[];
}

/** A shorter gap between two commits can come from the other clusters, which share the processors and the disk. */
export const noticeableMs = 500;

/** The longest time without a commit that overlaps the time from `fromMs` to `untilMs`. A commit must precede `fromMs`. */
export function longestPauseMs(commitsMs: readonly number[], fromMs: number, untilMs: number): number {
  const times = [...commitsMs.slice(commitsMs.findLastIndex((ms) => ms <= fromMs)), untilMs];
  return Math.max(...times.slice(1).map((ms, at) => ms - (times[at] ?? ms)));
}

/** Returns the targets that a round has missed. Only the local proxy has any. */
export function misses({ route, event, errors, pauseMs }: Round): string[] {
  if (route !== "local") return [];
  if (pauseMs === null) return ["the application did not write again"];
  const limitMs = event === "standby" ? noticeableMs : proxyFailoverLimitMs;
  return [
    ...(event === "standby" && errors > 0 ? [describeErrors([errors])] : []),
    ...(pauseMs > limitMs ? [`a pause of ${seconds(pauseMs)} exceeds ${seconds(limitMs)}`] : []),
  ];
}

export function routeTable({ limitMs, rounds, throughput }: Measured): string[][] {
  const measured = events.filter((event) => rounds.some((round) => round.event === event));
  const lines = throughput.map(({ route, ratios }) => [
    routeNames[route],
    ...measured.map((event) =>
      describeRounds(
        rounds.filter((round) => round.route === route && round.event === event),
        limitMs,
      ),
    ),
    percentile(ratios, 50).toFixed(2),
  ]);
  return [["Route", ...measured.map((event) => eventNames[event]), "Throughput"], ...lines];
}

/** Without the pauses, which include the time that the other clusters take from the processors. */
export function errorTable({ limitMs, rounds }: Measured): string[][] {
  const lines = routes.flatMap((route) => {
    const own = rounds.filter((round) => round.route === route);
    const cells = events.map((event) =>
      describeOutcomes(
        own.filter((round) => round.event === event),
        limitMs,
      ),
    );
    return own.length === 0 ? [] : [[routeNames[route], ...cells]];
  });
  return [["Route", ...events.map((event) => eventNames[event])], ...lines];
}

export function costTable({ throughput }: Measured): string[][] {
  const lines = throughput.map(({ route, ratios, cost }) => [
    routeNames[route],
    `${percentile(cost?.addedMicros ?? [], 50).toFixed(0)} µs`,
    percentile(ratios, 50).toFixed(2),
  ]);
  return [["Route", "Added to each query", "Throughput of the shortest reads"], ...lines];
}

function describeRounds(rounds: readonly Outcome[], limitMs: number): string {
  const outcomes = describeOutcomes(rounds, limitMs);
  const pauses = rounds.flatMap(({ pauseMs }) => pauseMs ?? []);
  if (pauses.length === 0) return outcomes;
  const times = `${seconds(percentile(pauses, 50))}, ${seconds(Math.max(...pauses))}`;
  return pauses.length === rounds.length ? `${outcomes}; ${times}` : `${outcomes}, otherwise ${times}`;
}

function describeOutcomes(rounds: readonly Outcome[], limitMs: number): string {
  if (rounds.length === 0) return "";
  const errors = describeErrors(rounds.map((round) => round.errors));
  const hanging = rounds.filter(({ pauseMs }) => pauseMs === null).length;
  if (hanging === 0) return errors;
  const some = hanging === rounds.length ? "" : ` in ${hanging} of ${rounds.length} rounds`;
  return `${errors}; **still hangs after ${limitMs / 1000} s**${some}`;
}

function describeErrors(counts: readonly number[]): string {
  const [least, most] = [Math.min(...counts), Math.max(...counts)];
  if (least < most) return `${least} to ${most} errors`;
  return most === 1 ? "1 error" : `${most} errors`;
}
