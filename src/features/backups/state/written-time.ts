/** Reads a time as logs and programs print it. */
// biome-ignore-all lint/style/noRestrictedGlobals: Date only converts between text and numbers here, and reads no clock

import type { Millis } from "../../../raft/types.js";
import { BackupError } from "./errors.js";

const months = "january february march april may june july august september october november december".split(" ");
const month = `(?<month>${months.flatMap((name) => [name, name.slice(0, 3)]).join("|")})`;
const weekday = /^(mon|tue|wed|thu|fri|sat|sun)([a-z]{0,3}day)?,? +/i;
const clock =
  "(?<hour>\\d\\d?):(?<minute>\\d\\d)(?::(?<second>\\d\\d)(?:[.,](?<fraction>\\d+))?)?(?: (?<half>[ap])m\\b)?";
/** ISO 8601, date(1), git, and mail or HTTP headers. */
const forms = [
  `(?<year>\\d{4})[-/](?<month>\\d\\d)[-/](?<day>\\d\\d)[T ]${clock} ?(?<zone>.*)`,
  `${month} (?<day>\\d\\d?) ${clock} (?<zone>\\S+) (?<year>\\d{4})`,
  `${month} (?<day>\\d\\d?) ${clock} (?<year>\\d{4}) (?<zone>.*)`,
  `(?<day>\\d\\d?) ${month} (?<year>\\d{4}) ${clock} (?<zone>.*)`,
];
const hint = 'Write the date, the time and the offset from UTC, as in "2030-01-31 14:05:00+01".';
const dayMs = 86_400_000;

export function looksLikeTime(text: string): boolean {
  const inWords = [`^\\d\\d?[ /-]${month}[ /-]\\d`, `^${month} +\\d\\d?,? +\\d`].map((form) => new RegExp(form, "i"));
  const inDigits = /^\d{1,4}[-/.]\d\d?[-/.]\d|^\d\d?:\d\d|^(now|today|yesterday)\b|\sago$/i;
  return [...inWords, inDigits].some((pattern) => pattern.test(text.replace(weekday, "")));
}

/** `fraction` has the digits after the whole second, down to PostgreSQL's microseconds. @throws BackupError */
export function readTime(text: string): { readonly wholeMs: Millis; readonly fraction: string } {
  const plain = text.replace(weekday, "").replace(/ +/g, " ");
  const parts = forms.map((form) => new RegExp(`^${form}$`, "i").exec(plain)?.groups).find(Boolean);
  const ambiguous = new BackupError("ambiguous-target", `the time "${text}" is ambiguous`, hint);
  if (parts === undefined) throw ambiguous;
  const { year, month: name = "", day, hour, minute, second = "00", fraction = "", half, zone = "" } = parts;
  const two = (value: unknown) => String(value).padStart(2, "0");
  const number = months.findIndex((month) => month.startsWith(name.toLowerCase())) + 1 || name;
  const hours = half === undefined ? hour : (Number(hour) % 12) + (/p/i.test(half) ? 12 : 0);
  const written = `${year}-${two(number)}-${two(day)}T${two(hours)}:${minute}:${second}`;
  const localMs = Date.parse(`${written}Z`);
  // Date.parse accepts February 30.
  const isDate = localMs >= dayMs && new Date(localMs).toISOString().startsWith(written);
  const offsets = isDate ? offsetsOf(zone, localMs) : [];
  if (offsets === null || offsets.length > 1) throw ambiguous;
  if (offsets[0] === undefined) throw new BackupError("bad-target", `the time "${text}" does not exist`, hint);
  return { wholeMs: localMs - offsets[0], fraction: fraction.slice(0, 6) };
}

/** A local time has two offsets when the clocks go back. Null for an abbreviation such as IST, which several zones use. */
function offsetsOf(zone: string, localMs: Millis): Millis[] | null {
  const fixed = fixedOffset(zone);
  if (fixed !== null) return [fixed];
  if (!zone.includes("/")) return null;
  let format: Intl.DateTimeFormat;
  try {
    format = new Intl.DateTimeFormat("en", { timeZone: zone, timeZoneName: "longOffset" });
  } catch {
    throw new BackupError("bad-target", `time zone "${zone}" is not recognized`, hint);
  }
  const offsetAt = (atMs: Millis) => fixedOffset(format.format(atMs).split("GMT")[1] || "Z");
  const nearby = new Set([localMs - dayMs, localMs + dayMs].flatMap((atMs) => offsetAt(atMs) ?? []));
  return [...nearby].filter((offset) => offsetAt(localMs - offset) === offset);
}

/** Go prints the zone's abbreviation after the offset. "UTC+1" is left out, because it is west of UTC in POSIX. */
function fixedOffset(zone: string): Millis | null {
  if (/^(Z|UTC|GMT)$/i.test(zone)) return 0;
  const [, sign, hours, minutes = "0"] =
    /^([+-])(0\d|1[0-5]|\d(?!\d))(?::?([0-5]\d))?(?: \(?[A-Z]{3,5}\)?)?$/.exec(zone) ?? [];
  return sign === undefined ? null : (sign === "-" ? -1 : 1) * (Number(hours) * 60 + Number(minutes)) * 60_000;
}
