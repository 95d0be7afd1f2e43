/** The local data directory, as a change of generation uses it. */

import { join } from "node:path";
import type { AgentConfig } from "../../control/config/agent-config.js";
import { cleanShutdownLsn, writeStartTicket } from "../../postgres/server/primary-start.js";
import { holdFile } from "../../postgres/start-orders.js";
import { removeFileDurably } from "../../storage/durable-file.js";
import type { DataDirectory } from "../environment.js";
import type { RunTask } from "./tasks/protocol.js";

export function localDataDirectory({ server, stateDir }: AgentConfig, runTask: RunTask): DataDirectory {
  const { pgdata, bindir } = server;
  return {
    useBinaries: async (major, named) =>
      void (await runTask("useBinaries", { pgdata, major, known: [...(named === undefined ? [] : [named]), bindir] })),
    swap: (endLsn) => runTask("swapData", { pgdata, stateDir, endLsn }),
    cleanUp: () => runTask("removeRemains", pgdata),
    cleanShutdownLsn: () => cleanShutdownLsn(pgdata),
    async release(asPrimary) {
      if (asPrimary) await writeStartTicket(pgdata, stateDir);
      removeFileDurably(join(stateDir, holdFile));
    },
  };
}
