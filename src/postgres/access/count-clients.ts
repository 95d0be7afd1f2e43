/** Counts the client sessions of the local server. */
import { applicationName } from "./session-settings.js";
import type { Session } from "./types.js";

export async function countClients(session: Session): Promise<number> {
  const [row] = await session.query<{ clients: number }>(
    "SELECT count(*)::int AS clients FROM pg_stat_activity WHERE backend_type = 'client backend' AND application_name <> $1",
    [applicationName],
  );
  return row?.clients ?? 0;
}
