/** Summary statistics for small samples. */
export interface Summary {
  readonly median: number;
  readonly min: number;
  readonly max: number;
  readonly values: readonly number[];
}

/** @throws Error when there are no values */
export function summarize(values: readonly number[]): Summary {
  return { median: percentile(values, 50), min: percentile(values, 0), max: percentile(values, 100), values };
}

/** Interpolates linearly between neighboring values. @throws Error if there are no values */
export function percentile(values: readonly number[], percent: number): number {
  if (values.length === 0) throw new Error("there is nothing to summarize");
  const sorted = [...values].sort((a, b) => a - b);
  const place = ((sorted.length - 1) * percent) / 100;
  const below = sorted[Math.floor(place)] as number;
  const above = sorted[Math.ceil(place)] as number;
  return below + (above - below) * (place - Math.floor(place));
}

export function round(value: number, digits = 1): number {
  return Number(value.toFixed(digits));
}

const resamples = 2000;

/**
 * Returns the 95% confidence interval of the median (percentile bootstrap). The result is deterministic.
 * @throws Error if there are no values
 */
export function medianInterval(values: readonly number[]): readonly [number, number] {
  const random = generator(2_463_534_242);
  const medians = Array.from({ length: resamples }, () =>
    percentile(
      values.map(() => values[Math.floor(random() * values.length)] as number),
      50,
    ),
  );
  return [percentile(medians, 2.5), percentile(medians, 97.5)];
}

/** Uniform in [0, 1) (xorshift, 32 bits). */
function generator(seed: number): () => number {
  let state = seed;
  return () => {
    state ^= state << 13;
    state ^= state >>> 17;
    state ^= state << 5;
    return (state >>> 0) / 2 ** 32;
  };
}

/** The least and the greatest value, as whole numbers. */
export function describeRange(values: readonly number[]): string {
  return `${Math.min(...values).toFixed(0)} to ${Math.max(...values).toFixed(0)}`;
}
