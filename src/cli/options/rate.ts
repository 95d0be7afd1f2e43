/** Parses transfer rates: `--max-rate` and `pg_replica.rebuild_max_rate`. */
import { parseBytes } from "../../control/values/quantity.js";
import { CliError } from "../errors.js";

export const rateAdvice = "0 (no limit) or a rate from 32kB to 1GB per second, such as 50MB";

/** Returns kilobytes per second, or null if the text is not a rate in pg_basebackup's range. */
export function parseRate(text: string): number | null {
  // "Mb/s" usually means megabits, so it is not accepted.
  const bytes = parseBytes(text.trim().replace(/(?<!b)\/s$/, ""), "kB");
  if (bytes === null) return null;
  const rate = Math.round(bytes / 1024);
  return bytes === 0 || (rate >= 32 && rate <= 1_048_576) ? rate : null;
}

/** @throws CliError naming the setting */
export function configuredRate(text: string): number {
  const rate = text === "" ? 0 : parseRate(text);
  if (rate !== null) return rate;
  throw new CliError(
    "bad-setting",
    `invalid value for parameter "pg_replica.rebuild_max_rate": "${text}"`,
    `Use ${rateAdvice}.`,
  );
}
