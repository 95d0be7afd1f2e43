/** Parses the time of a scheduled operation: ISO 8601, and the variants that psql, date and Python print. */
import { CommandError } from "../errors.js";

const example = "Use a date, a time and a UTC offset, as in 2030-01-31T03:00:00+01:00.";
const dateAndTime = /^(\d{4})[-/](\d\d?)[-/](\d\d?)(?:T|\s+)(\d\d?):(\d\d)(?::(\d\d)(?:[.,](\d+))?)?\s*(.*)$/i;

/** Returns milliseconds since 1970. @throws CommandError `bad-time`, `no-zone` */
export function parseTime(given: unknown): number {
  const text = String(given ?? "").trim();
  const quoted = `"${text.slice(0, 60)}"`;
  const invalid = new CommandError("bad-time", `invalid date or time: ${quoted}`, example, "22007");
  const match = dateAndTime.exec(text);
  if (match === null) throw invalid;
  const [year, month, day, hour, minute, second] = match.slice(1, 7).map((field = "") => field.padStart(2, "0"));
  const [fraction = "0", zone = ""] = match.slice(7);
  if (zone === "") throw new CommandError("no-zone", `${quoted} has no time zone`, example, "22007");
  const date = `${year}-${month}-${day}`;
  const ms = Date.parse(`${date}T${hour}:${minute}:${second}.${fraction}${utcOffset(zone)}`);
  // Date.parse accepts February 31 and rolls it over into March.
  if (Number.isNaN(ms) || !new Date(`${date}T00:00Z`).toISOString().startsWith(date)) throw invalid;
  return ms;
}

/** Names are rejected as ambiguous: CST and IST each denote several zones, and PostgreSQL reads UTC+1 as west of Greenwich. */
function utcOffset(zone: string): string {
  if (/^(?:Z|UTC|GMT)$/i.test(zone)) return "Z";
  const [, sign, hours = "", minutes = "00"] = /^([+-])(\d\d?)(?::?(\d\d))?$/.exec(zone) ?? [];
  if (sign !== undefined) return `${sign}${hours.padStart(2, "0")}:${minutes}`;
  throw new CommandError("bad-time", `time zone "${zone.slice(0, 40)}" is not a numeric UTC offset`, example, "22007");
}
