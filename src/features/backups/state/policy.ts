/** The section "backup" of the cluster configuration. */

import { ConfigError, fields, matching, type Path, text } from "../../../control/config/input.js";
import type { ConfigSection } from "../../../control/state/config.js";
import { parseDurationMs } from "../../../control/values/quantity.js";
import * as s from "../../../control/values/schema.js";
import type { Millis } from "../../../raft/types.js";

/** As the operator wrote it. */
const policySchema = s.object({
  full_every: s.optional(s.text),
  incremental_every: s.optional(s.text),
  verify_every: s.optional(s.text),
  /** One instant of the schedule in UTC, such as "sun 02:00". The intervals count from there. */
  at: s.optional(s.text),
  /** A number of full backups, or of days. */
  keep: s.optional(s.text),
  /** Where verifications restore to. */
  scratch_directory: s.optional(s.text),
});
export type BackupPolicy = s.Infer<typeof policySchema>;

export const defaultPolicy = {
  full_every: "7d",
  incremental_every: "1d",
  verify_every: "off",
  at: "sun 00:00",
  keep: "2",
} as const;

/** While `keep` is not set, these days stay restorable too, however many backups are taken in them. */
export const defaultDays: Keep = { amount: 7, unit: "days" };

export const policySection: ConfigSection = {
  name: "backup",
  keys: Object.keys(policySchema.entries),
  schema: policySchema,
  parse: backupPolicy,
};

function backupPolicy(value: unknown, path: Path): BackupPolicy | undefined {
  const parsedBy = (parse: (written: string) => unknown, expected: string) => (item: unknown, at: Path) => {
    const written = text(item, at).trim();
    if (parse(written) === null) throw new ConfigError(at, `expected ${expected}`);
    return written;
  };
  const interval = parsedBy(parseInterval, 'an interval such as "12h" or "7d", or "off"');
  return fields<BackupPolicy>(value, path, {
    full_every: interval,
    incremental_every: interval,
    verify_every: interval,
    at: parsedBy(parseAnchor, 'a time in UTC such as "02:30" or "sat 02:30"'),
    keep: parsedBy(parseKeep, 'a number of full backups, or of days such as "14d"'),
    scratch_directory: (item, at) => matching(item, at, /^\/\P{Cc}*$/u, "expected an absolute path"),
  });
}

/** Returns infinity for "off", and null for invalid text. A number needs a unit. */
function parseInterval(text: string): Millis | null {
  if (text.toLowerCase() === "off") return Number.POSITIVE_INFINITY;
  const ms = /[a-z]\s*$/i.test(text) ? parseDurationMs(text, "s") : null;
  return ms !== null && ms >= 1000 ? ms : null;
}

/** The epoch was a Thursday. */
const weekdays = ["thu", "fri", "sat", "sun", "mon", "tue", "wed"];

/** Returns the first such instant after the epoch, or null. */
function parseAnchor(text: string): Millis | null {
  const [, day = "sun", hour, minute] = /^(?:([a-z]{3}) +)?([01]?\d|2[0-3]):([0-5]\d)$/.exec(text.toLowerCase()) ?? [];
  if (hour === undefined || !weekdays.includes(day)) return null;
  return ((weekdays.indexOf(day) * 24 + Number(hour)) * 60 + Number(minute)) * 60_000;
}

export interface Keep {
  readonly amount: number;
  readonly unit: "backups" | "days";
}

function parseKeep(text: string): Keep | null {
  const [, amount, days] = /^([1-9]\d{0,4}) *(d|days?)?$/i.exec(text) ?? [];
  return amount === undefined ? null : { amount: Number(amount), unit: days === undefined ? "backups" : "days" };
}

export interface Schedule {
  readonly fullMs: Millis;
  readonly incrementalMs: Millis;
  readonly verifyMs: Millis;
  readonly anchorMs: Millis;
  readonly keep: Keep;
}

/** A value that only a later release understands turns its job off, or keeps every backup. */
export function scheduleOf(policy: BackupPolicy | undefined): Schedule {
  const { full_every, incremental_every, verify_every, at, keep } = { ...defaultPolicy, ...policy };
  const interval = (text: string) => parseInterval(text) ?? Number.POSITIVE_INFINITY;
  return {
    fullMs: interval(full_every),
    incrementalMs: interval(incremental_every),
    verifyMs: interval(verify_every),
    anchorMs: parseAnchor(at) ?? 0,
    keep: parseKeep(keep) ?? { amount: 99_999, unit: "backups" },
  };
}
