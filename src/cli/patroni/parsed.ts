/** Reads a typed value from Patroni's configuration. */
import type { Entry } from "./source.js";

/** Returns null if the entry is absent, or invalid and therefore unmapped. */
export function parsed<T>(entry: Entry, parse: (text: string) => T | null): T | null {
  const text = entry.text();
  const value = text === undefined ? null : parse(text);
  if (text !== undefined && value === null) entry.reject("invalid value");
  return value;
}

export function wholeNumber(text: string): number | null {
  return /^-?\d{1,9}$/.test(text) ? Number(text) : null;
}
