/** How fast a copy may go: `--max-rate` and `pg_replica.rebuild_max_rate`. */
import { CliError } from "../errors.js";

export const rateAdvice = "0 (no limit) or 32kB to 1GB a second, as in 50MB";

const kilobytes: Readonly<Record<string, number>> = { B: 1 / 1024, kB: 1, MB: 1024, GB: 1024 * 1024 };

/** Kilobytes a second, as pg_basebackup takes them; null when it is none. Units and the unit left away as PostgreSQL reads them. */
export function parseRate(text: string): number | null {
  const match = /^\s*(\d{1,12}(?:\.\d{1,6})?)\s*(B|kB|MB|GB)?\s*$/.exec(text);
  if (match === null) return null;
  const rate = Math.round(Number(match[1]) * (kilobytes[match[2] ?? "kB"] ?? 1));
  return rate === 0 || (rate >= 32 && rate <= 1_048_576) ? rate : null;
}

/** @throws CliError naming the setting */
export function configuredRate(text: string): number {
  const rate = text === "" ? 0 : parseRate(text);
  if (rate !== null) return rate;
  throw new CliError("bad-setting", `pg_replica.rebuild_max_rate is "${text}"`, `Set ${rateAdvice}.`);
}
