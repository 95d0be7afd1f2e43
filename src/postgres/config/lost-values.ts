/**
 * Decides which values in force a repair must write down, because the rejected line or the unreadable file set them. A reload
 * or restart would otherwise reset them, and might turn off TLS or archiving, or select another pg_hba.conf. A value that the
 * operator removed on purpose must stay removed.
 */
import { existsSync } from "node:fs";
import { dirname } from "node:path";
import type { FileSetting } from "../access/types.js";
import { isAutoConf } from "../formats/config-file.js";
import type { ConfigLine, ConfigTree } from "./tree.js";

export interface Damage {
  /** The line to disable, or the directive that includes `unreadable`. */
  readonly line: ConfigLine;
  readonly isSyntaxError: boolean;
  /** The file or directory that the server cannot read. */
  readonly unreadable: string | null;
  /** The configuration without the line, or without what cannot be read. */
  readonly remaining: ConfigTree;
}

/** PostgreSQL overrides these with absolute paths at startup, and pg_settings then no longer names their file. */
export const locationSettings: readonly string[] = ["data_directory", "hba_file", "ident_file"];
const includeNames = ["include", "include_dir", "include_if_exists"];

export function lostValues(loaded: readonly FileSetting[], damage: Damage): FileSetting[] {
  return loaded.filter((setting) => setting.file !== "" && isLost(setting, damage));
}

function isLost({ name: spelled, file, line: number }: FileSetting, damage: Damage): boolean {
  const { line, unreadable, remaining, isSyntaxError } = damage;
  const name = spelled.toLowerCase();
  if (unreadable !== null && (file === unreadable || dirname(file) === unreadable)) return true;
  if (cutsOffFiles(damage) && !remaining.files.has(file) && existsSync(file)) return true;
  // The agent itself removes settings from postgresql.auto.conf.
  if (unreadable !== null || (isAutoConf(file) && file !== line.file)) return false;
  // An earlier line of the same file may set it too, as in a file with local changes appended to the defaults.
  if (file === line.file && line.directive?.name === name) return true;
  if (remaining.lines.some((other) => other.file === file && other.directive?.name === name)) {
    return file === line.file && number === line.number && mentions(line, name);
  }
  return mentions(line, name) || (isSyntaxError && file === line.file && number === line.number && !isAutoConf(file));
}

function cutsOffFiles({ line, unreadable }: Damage): boolean {
  return unreadable !== null || includeNames.some((name) => mentions(line, name));
}

/** True if the line begins with the name or a misspelling of it, or has the name further on, as two joined lines do. */
export function mentions({ text }: Pick<ConfigLine, "text">, name: string): boolean {
  const words = text.replace(/'[^']*'|#.*/g, " ").toLowerCase();
  const [first = "", ...others] = words.match(/[\w.]+/g) ?? [];
  const beforeValue = words.split("=")[0]?.trim() ?? "";
  // A shared prefix such as "pg_replica." must not make two names alike.
  const tolerance = Math.min(3, Math.ceil(name.replace(/^.*\./, "").length / 5));
  return others.includes(name) || [first, beforeValue].some((word) => isWithinEdits(word, name, tolerance));
}

/** An edit adds, drops or replaces a character, or swaps two neighbors. */
function isWithinEdits(a: string, b: string, edits: number): boolean {
  if (edits < 0 || Math.abs(a.length - b.length) > edits) return false;
  if (a === b) return true;
  let same = 0;
  while (a[same] === b[same]) same += 1;
  const after = (inA: number, inB: number) => isWithinEdits(a.slice(same + inA), b.slice(same + inB), edits - 1);
  const isSwap = a[same] === b[same + 1] && a[same + 1] === b[same];
  return after(1, 1) || after(1, 0) || after(0, 1) || (isSwap && after(2, 2));
}
