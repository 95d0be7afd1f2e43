/** The part of `prepare` that falls back to the last cluster settings that worked. */
import { join } from "node:path";
import { StartFallback } from "../../postgres/cluster-config/fallback.js";
import { isServerRunning } from "../../postgres/server/postmaster.js";
import { describeError } from "../errors.js";

/** Never throws, because the server may start regardless, for example on a full disk. */
export async function chooseStartSettings(
  pgdata: string,
  configFile: string | undefined,
  warn: (text: string) => void,
): Promise<void> {
  try {
    if (isServerRunning(pgdata)) return;
    const reverted = await new StartFallback(configFile ?? join(pgdata, "postgresql.conf")).starting();
    if (reverted.length === 0) return;
    warn(
      `the server did not start with the cluster configuration; using the last working values of ${reverted.join(", ")}`,
    );
  } catch (error) {
    warn(`could not prepare the fallback to the last working settings: ${describeError(error)}`);
  }
}
