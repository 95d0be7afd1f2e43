/** The production implementation of `RestartProbes`. */
import { pendingOnStandby, readPendingRestart } from "../../postgres/observe/pending-restart.js";
import { unloggedBytes } from "../../postgres/server/unlogged.js";
import type { LocalServer, RestartProbes } from "../../postgres/types.js";

export function createRestartProbes(pgdata: string, server: Pick<LocalServer, "inspect">): RestartProbes {
  return {
    async pending() {
      const pending = await readPendingRestart(server.inspect);
      const [row] = await server.inspect<{ standby: boolean }>("SELECT pg_is_in_recovery() AS standby");
      return row?.standby ? { ...pending, settings: pendingOnStandby(pending, pgdata) } : pending;
    },
    async loadTime() {
      const [row] = await server.inspect<{ time: string }>(
        "SELECT extract(epoch FROM pg_conf_load_time())::text AS time",
      );
      return row?.time ?? "";
    },
    unloggedBytes: () => unloggedBytes(pgdata),
  };
}
