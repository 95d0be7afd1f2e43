/** Times as people and Patroni write them: 2030-01-31T03:00:00+01:00. */
import { CommandError } from "../errors.js";

const example = "Write it as in 2030-01-31T03:00:00+01:00.";

/** In milliseconds since 1970. @throws CommandError `bad-time`, `no-zone` */
export function parseTime(given: unknown): number {
  const text = typeof given === "string" ? given.trim() : "";
  const match = /^(\d{4}-\d\d-\d\d)[T ](\d\d:\d\d(?::\d\d(?:\.\d+)?)?) ?(Z|[+-]\d\d(?::?\d\d)?)?$/.exec(text);
  if (match === null) throw new CommandError("bad-time", `"${text.slice(0, 60)}" is no time`, example, "22007");
  const [, day = "", time = "", zone] = match;
  if (zone === undefined) throw new CommandError("no-zone", `"${text}" has no time zone`, example, "22007");
  const [, sign = "", hours = "", minutes = "00"] = /^([+-])(\d\d):?(\d\d)?$/.exec(zone) ?? [];
  const ms = Date.parse(`${day}T${time}${zone === "Z" ? "Z" : `${sign}${hours}:${minutes}`}`);
  // Date.parse takes the 31st of a shorter month for the first of the next.
  const isReal = !Number.isNaN(ms) && new Date(`${day}T00:00Z`).toISOString().startsWith(day);
  if (!isReal) throw new CommandError("bad-time", `"${text}" is no time that there is`, example, "22007");
  return ms;
}
