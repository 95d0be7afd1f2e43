/** The point to which a database is restored, as the operator writes it. */
// biome-ignore-all lint/style/noRestrictedGlobals: Date only converts between text and numbers here, and reads no clock

import type { Millis } from "../../raft/types.js";
import * as c from "../values/check.js";
import { formatLsn, parseLsn } from "../values/lsn.js";
import { BackupError } from "./errors.js";
import { formatTime } from "./time.js";

export type RestoreTarget =
  | { readonly kind: "latest" }
  /** `time` is in UTC and keeps the microseconds, which `atMs` lacks. */
  | { readonly kind: "time"; readonly time: string; readonly atMs: Millis }
  | { readonly kind: "lsn"; readonly lsn: string }
  | { readonly kind: "name"; readonly name: string };

type TargetOf<K> = Extract<RestoreTarget, { kind: K }>;

export const checkTarget = c.tagged<RestoreTarget>("kind", {
  latest: c.object<TargetOf<"latest">>({ kind: c.oneOf("latest") }),
  time: c.object<TargetOf<"time">>({ kind: c.oneOf("time"), time: c.name, atMs: c.millis }),
  lsn: c.object<TargetOf<"lsn">>({ kind: c.oneOf("lsn"), lsn: c.name }),
  name: c.object<TargetOf<"name">>({ kind: c.oneOf("name"), name: c.name }),
});

const timePattern = /^(\d{4}-\d\d-\d\d)[T ]+(\d\d:\d\d)(?:(:\d\d)(\.\d{1,6})?)? *(.*)$/i;
const timeHint = 'Write the date, the time and the offset from UTC, as in "2030-01-31 14:05:00+01".';
const maxNameBytes = 63;

/** A restore point whose name looks like another kind of target is written "name:NAME". @throws BackupError */
export function parseTarget(given: string): RestoreTarget {
  const text = given.trim();
  if (text.startsWith("name:")) return restorePoint(text.slice("name:".length));
  if (text.toLowerCase() === "latest") return { kind: "latest" };
  if (/^[0-9a-f]{1,8}\/[0-9a-f]{1,8}$/i.test(text)) return { kind: "lsn", lsn: formatLsn(parseLsn(text)) };
  const looksLikeTime = /^\d{1,4}[-/.]\d\d?[-/.]\d|^\d\d?:\d\d|^(now|today|yesterday)\b|\sago$/i.test(text);
  return looksLikeTime ? time(text) : restorePoint(text);
}

function restorePoint(name: string): RestoreTarget {
  if (/^\P{Cc}+$/u.test(name) && new TextEncoder().encode(name).length <= maxNameBytes) return { kind: "name", name };
  const hint = `Specify a time, a WAL position, "latest", or the name of a restore point with 1 to ${maxNameBytes} bytes.`;
  throw new BackupError("bad-target", "invalid restore target", hint);
}

function time(text: string): RestoreTarget {
  const [, day, minute, second = ":00", fraction = "", zone = ""] = timePattern.exec(text) ?? [];
  const offset = /^(?:Z|UTC|([+-])(0\d|1[0-5])(?::?([0-5]\d))?)$/i.exec(zone);
  // An abbreviation such as IST, or a local time when the clocks go back, can mean several instants.
  if (offset === null) throw new BackupError("ambiguous-target", `the time "${text}" is ambiguous`, timeHint);
  const written = `${day}T${minute}${second}`;
  const localMs = Date.parse(`${written}Z`);
  // Date.parse accepts February 30.
  if (!(localMs >= 86_400_000) || !new Date(localMs).toISOString().startsWith(written)) {
    throw new BackupError("bad-target", `the time "${text}" does not exist`, timeHint);
  }
  const [, sign, hours = "0", minutes = "0"] = offset;
  const wholeMs = localMs - (sign === "-" ? -1 : 1) * (Number(hours) * 60 + Number(minutes)) * 60_000;
  const atMs = wholeMs + Number(fraction.slice(1, 4).padEnd(3, "0"));
  return { kind: "time", time: formatTime(wholeMs).replace("+", `${fraction}+`), atMs };
}

export function describeTarget(target: RestoreTarget): string {
  switch (target.kind) {
    case "latest":
      return "the end of the archive";
    case "time":
      return target.time;
    case "lsn":
      return `WAL position ${target.lsn}`;
    case "name":
      return `restore point "${target.name}"`;
  }
}
