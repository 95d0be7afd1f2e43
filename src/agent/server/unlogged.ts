/**
 * Decides whether a change of primary would empty unlogged tables. Every restart asks here, and keeps the primary on its node
 * if it would.
 */
import { type Clock, withTimeout } from "../runtime/clock.js";

/** Enough for about a million files, and shorter than the timeout of a request between agents. */
export const scanTimeoutMs = 5000;

/**
 * Returns a warning, or null if the tables are known to be empty. A measurement that fails or comes late counts as rows,
 * because a needless restart in place only takes longer.
 * @param measured the size of the unlogged tables on the primary, `node`
 */
export async function unloggedLoss(clock: Clock, node: string, measured: Promise<unknown>): Promise<string | null> {
  const bytes = await withTimeout(
    clock,
    scanTimeoutMs,
    measured.catch(() => null),
  );
  if (bytes === 0) return null;
  const tables = `unlogged tables and sequences on node "${node}"`;
  if (typeof bytes !== "number") return `warning: could not measure the ${tables}, whose data is lost in a switchover`;
  const size = bytes < 10 * 2 ** 20 ? `${Math.ceil(bytes / 1024)} kB` : `${Math.round(bytes / 2 ** 20)} MB`;
  return `warning: ${tables} hold ${size} of data, which is lost in a switchover`;
}
