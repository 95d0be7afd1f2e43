/** WAL positions in PostgreSQL's notation: two hexadecimal halves of a 64-bit byte position, "16/B374D848". */
import { ControlError } from "../errors.js";

/** A WAL position in PostgreSQL's notation, e.g. "0/3000148". Compare with `compareLsn`, never as text. */
export type Lsn = string;

/** Avoids BigInt, which is slow: every gossip message leads to several comparisons. */
function halves(text: Lsn): { high: number; low: number } {
  if (!/^[0-9A-Fa-f]{1,8}\/[0-9A-Fa-f]{1,8}$/.test(text)) {
    throw new ControlError("bad-lsn", `"${text}" is not a WAL position; expected two hex numbers, e.g. "0/3000148"`);
  }
  return { high: Number.parseInt(text, 16), low: Number.parseInt(text.slice(text.indexOf("/") + 1), 16) };
}

/** @throws ControlError `bad-lsn`. */
export function parseLsn(text: Lsn): bigint {
  const { high, low } = halves(text);
  return (BigInt(high) << 32n) | BigInt(low);
}

/** @throws ControlError `bad-lsn` when the position does not fit 64 bits. */
export function formatLsn(position: bigint): Lsn {
  if (position < 0n || position >= 1n << 64n) {
    throw new ControlError("bad-lsn", `${position} is not a WAL position: it does not fit 64 bits`);
  }
  return `${(position >> 32n).toString(16)}/${(position & 0xffffffffn).toString(16)}`.toUpperCase();
}

/** PostgreSQL 19 pads the second half with zeros. Positions that it prints pass through here, so that each has one spelling. */
export function normalizeLsn(text: Lsn): Lsn {
  return formatLsn(parseLsn(text));
}

/** Applies `normalizeLsn` to each field of a query's JSON result whose name ends in "lsn", at any depth. */
export function normalizeLsns<T extends object>(result: T): T {
  return JSON.parse(JSON.stringify(result), (key, value) =>
    typeof value === "string" && /lsn$/i.test(key) ? normalizeLsn(value) : value,
  );
}

/** Negative when `a` is before `b`. */
export function compareLsn(a: Lsn, b: Lsn): number {
  return Math.sign(lsnDifference(a, b));
}

export function laterLsn(a: Lsn, b: Lsn): Lsn {
  return compareLsn(a, b) >= 0 ? a : b;
}

/** `a - b` in bytes; exact up to 2^53 bytes (8 PB). */
export function lsnDifference(a: Lsn, b: Lsn): number {
  const first = halves(a);
  const second = a === b ? first : halves(b);
  return (first.high - second.high) * 2 ** 32 + (first.low - second.low);
}
