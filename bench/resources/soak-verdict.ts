/** Decides whether resource use grew during a long run. Pure. */
import { percentile, round } from "../lib/statistics.js";

export interface Point {
  readonly atMs: number;
  readonly value: number;
}

/** A value counts as flat if it grows by less than the larger of these two limits. */
export interface Bound {
  readonly part: number;
  readonly least: number;
}

export interface Trend {
  readonly median: number;
  readonly max: number;
  readonly perHour: number;
  /** The growth over the evaluated period, computed from the slope. */
  readonly rise: number;
  readonly mayRise: number;
  readonly flat: boolean;
}

/** Evaluates the second half of the samples. The first half is warm-up. @throws Error if there are too few samples */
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

/**
 * Returns the median slope between all pairs of points (Theil-Sen), which occasional garbage collections do not
 * distort.
 */
export function slope(points: readonly Point[]): number {
  const slopes = points.flatMap((a, index) =>
    points
      .slice(index + 1)
      .filter((b) => b.atMs !== a.atMs)
      .map((b) => (b.value - a.value) / (b.atMs - a.atMs)),
  );
  return percentile(slopes, 50);
}
