/** The point to which a database is restored, as the operator writes it. */

import * as v from "valibot";
import { formatLsn, parseLsn } from "../../../control/values/lsn.js";
import * as s from "../../../control/values/schema.js";
import { BackupError } from "./errors.js";
import { formatTime } from "./time.js";
import { looksLikeTime, readTime } from "./written-time.js";

const stops = [
  s.object({ kind: v.literal("latest") }),
  /** `time` is in UTC and keeps the microseconds, which `atMs` lacks. */
  s.object({ kind: v.literal("time"), time: s.name, atMs: s.millis }),
  s.object({ kind: v.literal("lsn"), lsn: s.name }),
] as const;

/** Where recovery stops. A restore point or a backup has been replaced by its position. */
export const stopSchema = s.variant("kind", stops);
export type Stop = s.Infer<typeof stopSchema>;

export const targetSchema = s.variant("kind", [
  ...stops,
  /** The end of that backup. */
  s.object({ kind: v.literal("backup"), label: s.name }),
  s.object({ kind: v.literal("name"), name: s.name }),
]);
export type RestoreTarget = s.Infer<typeof targetSchema>;

/** What the operator asks of a restore. */
export interface Wish {
  readonly target: RestoreTarget;
  /** Follow this timeline, instead of the one that was the cluster's at the target. */
  readonly timeline?: number | undefined;
  /** Start from the backup with this label, instead of the last one before the target. */
  readonly backup?: string | undefined;
  /** Accept a backup of another architecture. */
  readonly allowOtherArchitecture?: boolean | undefined;
}

export type WishFlags = Omit<Wish, "target"> & { readonly to?: string | undefined };

/** @throws BackupError */
export function parseWish({ to = "latest", timeline, backup, allowOtherArchitecture }: WishFlags): Wish {
  return { target: parseTarget(to), timeline, backup, allowOtherArchitecture };
}

const maxNameBytes = 63;

/** A restore point whose name looks like another kind of target is written "name:NAME". @throws BackupError */
export function parseTarget(given: string): RestoreTarget {
  const text = given.trim();
  if (text.startsWith("name:")) return restorePoint(text.slice("name:".length));
  if (text.toLowerCase() === "latest") return { kind: "latest" };
  if (/^[0-9a-f]{1,8}\/[0-9a-f]{1,8}$/i.test(text)) return { kind: "lsn", lsn: formatLsn(parseLsn(text)) };
  if (/^\d{8}-\d{6}F(_\d{8}-\d{6}[DI])?$/.test(text)) return { kind: "backup", label: text };
  return looksLikeTime(text) ? time(text) : restorePoint(text);
}

function restorePoint(name: string): RestoreTarget {
  if (/^\P{Cc}+$/u.test(name) && new TextEncoder().encode(name).length <= maxNameBytes) return { kind: "name", name };
  const hint = `Specify a time, a WAL position, "latest", or the name of a restore point with 1 to ${maxNameBytes} bytes.`;
  throw new BackupError("bad-target", "invalid restore target", hint);
}

function time(text: string): RestoreTarget {
  const { wholeMs, fraction } = readTime(text);
  const atMs = wholeMs + Number(fraction.slice(0, 3).padEnd(3, "0"));
  return { kind: "time", time: formatTime(wholeMs).replace("+", `${fraction && `.${fraction}`}+`), atMs };
}

export function describeTarget(target: RestoreTarget): string {
  switch (target.kind) {
    case "latest":
      return "the end of the archive";
    case "time":
      return target.time;
    case "lsn":
      return `WAL position ${target.lsn}`;
    case "backup":
      return `the end of backup ${target.label}`;
    case "name":
      return `restore point "${target.name}"`;
  }
}
