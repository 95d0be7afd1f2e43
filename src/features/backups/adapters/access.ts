/** Implements `BackupAccess`. All but the configuration file and one query is done in tasks. */

import type { RunTask } from "../../../agent/adapters/tasks/protocol.js";
import type { AgentConfig } from "../../../control/config/agent-config.js";
import type { LocalServer } from "../../../postgres/types.js";
import type { BackupAccess, JobRun } from "../agent/access.js";
import { installNodeConfig } from "./config-file.js";

const archiverSql = `
SELECT CASE WHEN current_setting('archive_mode') = 'off' OR current_setting('archive_library', true) <> '' THEN ''
            ELSE current_setting('archive_command') END AS command,
       (extract(epoch FROM last_archived_time) * 1000)::float8 AS "archivedAtMs"
  FROM pg_stat_archiver`;

/** For the tasks that `backup setup` causes one after another. */
const inSeries = { isInSeries: true };

export function createBackupAccess(
  config: () => AgentConfig,
  server: Pick<LocalServer, "inspect">,
  runTask: RunTask,
): BackupAccess {
  const node = () => ({ server: config().server, dsn: config().advertiseDsn, stateDir: config().stateDir });
  const following = ({ signal, onPercent }: JobRun) => ({
    signal,
    onProgress: (percent: unknown) => onPercent(Number(percent)),
  });
  return {
    install: (settings) => installNodeConfig(settings, config().server),
    async archiver() {
      const [row] = await server.inspect<{ command: string; archivedAtMs: number | null }>(archiverSql);
      return row ?? { command: "", archivedAtMs: null };
    },
    check: (signal) => runTask("checkRepository", node(), { ...inSeries, signal }),
    sync: (request, signal, onRecorded) =>
      runTask("syncRepository", { ...node(), ...request }, { ...inSeries, signal, onProgress: onRecorded }),
    backup: (request, run) => runTask("takeBackup", { ...node(), ...request }, following(run)),
    verify: (request, run) => runTask("verifyBackup", { ...node(), ...request }, following(run)),
    queries: {
      inspect: () => runTask("inspectArchiving", node(), inSeries),
      probe: (probe) => runTask("probeRepository", { ...node(), ...probe }, inSeries),
      survey: (settings) => runTask("surveyRepository", { ...node(), settings }, inSeries),
      list: () => runTask("listBackups", node()),
      archiveNow: () => runTask("archiveNow", node()),
    },
  };
}
