/** Whether what a long run was seen to use grows. Pure. */
import { percentile, round } from "../lib/statistics.js";

export interface Point {
  readonly atMs: number;
  readonly value: number;
}

/** How much a value may rise within the judged time and count as flat: the larger of the two. */
export interface Bound {
  readonly part: number;
  readonly least: number;
}

export interface Trend {
  readonly median: number;
  readonly max: number;
  readonly perHour: number;
  /** Within the judged time, by its slope. */
  readonly rise: number;
  readonly mayRise: number;
  readonly flat: boolean;
}

/** The first half is the program's start into its work; the second one is judged. @throws Error when there are too few points */
export function trendOf(points: readonly Point[], { part, least }: Bound): Trend {
  const judged = points.slice(Math.floor(points.length / 2));
  const [first, last] = [judged[0], judged.at(-1)];
  if (first === undefined || last === undefined || judged.length < 3) {
    throw new Error(`${points.length} samples are too few to judge: run longer, or sample more often`);
  }
  const perMs = slope(judged);
  const median = percentile(
    judged.map(({ value }) => value),
    50,
  );
  const rise = perMs * (last.atMs - first.atMs);
  const mayRise = Math.max(part * median, least);
  return {
    median: round(median, 2),
    max: round(Math.max(...judged.map(({ value }) => value)), 2),
    perHour: round(perMs * 3_600_000, 2),
    rise: round(rise, 2),
    mayRise: round(mayRise, 2),
    flat: rise <= mayRise,
  };
}

/** Median of the slopes between all pairs of points (Theil and Sen): a garbage collection here and there does not turn it. */
export function slope(points: readonly Point[]): number {
  const slopes = points.flatMap((a, index) =>
    points
      .slice(index + 1)
      .filter((b) => b.atMs !== a.atMs)
      .map((b) => (b.value - a.value) / (b.atMs - a.atMs)),
  );
  return percentile(slopes, 50);
}
