/** Parses durations and sizes, with PostgreSQL's units and their common spellings. */

type Units = ReadonlyArray<readonly [spelling: RegExp, factor: number]>;

const timeUnits: Units = [
  [/^(?:ms|msecs?|milliseconds?)$/i, 1],
  [/^(?:s|secs?|seconds?)$/i, 1000],
  [/^(?:m|mins?|minutes?)$/i, 60_000],
  [/^(?:h|hrs?|hours?)$/i, 3_600_000],
  [/^(?:d|days?)$/i, 86_400_000],
];

const sizeUnits: Units = [
  [/^(?:b|bytes?)$/i, 1],
  [/^k(?:i?b)?$/i, 2 ** 10],
  [/^m(?:i?b)?$/i, 2 ** 20],
  [/^g(?:i?b)?$/i, 2 ** 30],
  [/^t(?:i?b)?$/i, 2 ** 40],
];

/** Returns the milliseconds in a duration such as "3s" or "1.5 min", or null if the text is not a duration. */
export function parseDurationMs(text: string, defaultUnit: "ms" | "s"): number | null {
  return parseQuantity(text, defaultUnit, timeUnits);
}

/** Returns the bytes in a size such as "16MB" or "50M", or null. As in PostgreSQL, the multiplier is always 1024. */
export function parseBytes(text: string, defaultUnit: "B" | "kB"): number | null {
  return parseQuantity(text, defaultUnit, sizeUnits);
}

function parseQuantity(text: string, defaultUnit: string, units: Units): number | null {
  const [, amount, unit] = /^(\d{1,16}(?:\.\d+)?|\.\d+)\s*([a-z]*)$/i.exec(text.trim()) ?? [];
  const [, factor] = units.find(([spelling]) => spelling.test(unit || defaultUnit)) ?? [];
  return amount === undefined || factor === undefined ? null : Math.round(Number(amount) * factor);
}
