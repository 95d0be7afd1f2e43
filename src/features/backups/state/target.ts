/** The point to which a database is restored, as the operator writes it. */

import * as c from "../../../control/values/check.js";
import { formatLsn, parseLsn } from "../../../control/values/lsn.js";
import type { Millis } from "../../../raft/types.js";
import { BackupError } from "./errors.js";
import { formatTime } from "./time.js";
import { looksLikeTime, readTime } from "./written-time.js";

export type RestoreTarget =
  | { readonly kind: "latest" }
  /** `time` is in UTC and keeps the microseconds, which `atMs` lacks. */
  | { readonly kind: "time"; readonly time: string; readonly atMs: Millis }
  | { readonly kind: "lsn"; readonly lsn: string }
  /** The end of that backup. */
  | { readonly kind: "backup"; readonly label: string }
  | { readonly kind: "name"; readonly name: string };

/** What the operator asks of a restore. */
export interface Wish {
  readonly target: RestoreTarget;
  /** Follow this timeline, instead of the one that was the cluster's at the target. */
  readonly timeline?: number | undefined;
  /** Start from the backup with this label, instead of the last one before the target. */
  readonly backup?: string | undefined;
}

export type WishFlags = Omit<Wish, "target"> & { readonly to?: string | undefined };

/** @throws BackupError */
export function parseWish({ to = "latest", timeline, backup }: WishFlags): Wish {
  return { target: parseTarget(to), timeline, backup };
}

type TargetOf<K> = Extract<RestoreTarget, { kind: K }>;

export const checkTarget = c.tagged<RestoreTarget>("kind", {
  latest: c.object<TargetOf<"latest">>({ kind: c.oneOf("latest") }),
  time: c.object<TargetOf<"time">>({ kind: c.oneOf("time"), time: c.name, atMs: c.millis }),
  lsn: c.object<TargetOf<"lsn">>({ kind: c.oneOf("lsn"), lsn: c.name }),
  backup: c.object<TargetOf<"backup">>({ kind: c.oneOf("backup"), label: c.name }),
  name: c.object<TargetOf<"name">>({ kind: c.oneOf("name"), name: c.name }),
});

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
