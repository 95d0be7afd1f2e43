/** The local server, as backups use it. */

import { setTimeout as sleep } from "node:timers/promises";
import type { AgentConfig } from "../../../control/config/agent-config.js";
import { formatLsn } from "../../../control/values/lsn.js";
import { roleOf } from "../../../postgres/access/session-settings.js";
import { databaseOf, findPassword, withParameters } from "../../../postgres/client/conninfo.js";
import { Deadline } from "../../../postgres/deadline.js";
import { historyForks } from "../../../postgres/formats/wal-chain.js";
import { chosenTimeline } from "../../../postgres/wal/chosen-timeline.js";
import { withoutUnreached } from "../../../postgres/wal/timeline-history.js";
import { readMeta } from "../../../storage/index.js";
import type { History } from "../state/contents.js";
import { BackupError } from "../state/errors.js";

export interface BackupNode {
  readonly server: AgentConfig["server"];
  /** `pg_replica.advertise_dsn`, which names a superuser. */
  readonly dsn: string;
  readonly stateDir: string;
}

export async function clusterIdOf({ stateDir }: Pick<BackupNode, "stateDir">): Promise<string | undefined> {
  return (await readMeta(stateDir))?.clusterId;
}

/** pgBackRest connects only through the Unix socket. */
export function localDsn({ server, dsn }: BackupNode): string {
  return withParameters("", {
    host: server.socketDirectory,
    port: String(server.port),
    user: roleOf(dsn),
    dbname: databaseOf(dsn),
    password: findPassword(dsn) ?? null,
  });
}

/** The same login for pgBackRest. Its session is idle for as long as the backup takes. */
export function loginEnvironment({ server, dsn }: BackupNode): Record<string, string | undefined> {
  const limits = [
    "statement_timeout",
    "lock_timeout",
    ...(server.versionNum >= 140_000 ? ["idle_session_timeout"] : []),
    ...(server.versionNum >= 170_000 ? ["transaction_timeout"] : []),
  ];
  return {
    PGBACKREST_PG1_USER: roleOf(dsn),
    PGBACKREST_PG1_DATABASE: databaseOf(dsn),
    PGAPPNAME: "pg_replica backup",
    PGPASSWORD: findPassword(dsn),
    PGOPTIONS: ["role=none", ...limits.map((name) => `${name}=0`)].map((setting) => `-c ${setting}`).join(" "),
  };
}

export const timelineSql = "('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int";

/** Longer than one question to an archive that hangs. */
const permitMs = 90_000;

/** Like the archiver, writes nothing under a timeline's name until the agent permits it. @throws BackupError */
export async function awaitChosen({ server }: BackupNode, timeline: number, signal: AbortSignal): Promise<void> {
  for (const deadline = new Deadline(permitMs); chosenTimeline(server.pgdata) < timeline;) {
    if (deadline.passed) {
      const hint = 'Run "pg_replica doctor" for the cause.';
      throw new BackupError("backup-failed", `this server may not archive timeline ${timeline} yet`, hint);
    }
    await sleep(100, undefined, { signal });
  }
}

/** @param history the content of a timeline's history file */
export function forksOf(history: string): History["forks"] {
  return historyForks(withoutUnreached(history)).map(({ timeline, lsn }) => ({ timeline, lsn: formatLsn(lsn) }));
}
