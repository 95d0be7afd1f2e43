/** Scheduled backups with pgBackRest (docs/internals/backups.md). */

import * as v from "valibot";
import { describeError } from "../../control/errors.js";
import { counter } from "../../control/values/schema.js";
import { dateMs } from "../../transport/fields.js";
import type { Feature } from "../feature.js";
import { backupsAgent } from "./agent/feature.js";
import { anonymousBackups } from "./http/anonymous.js";
import { backupMetrics } from "./http/metrics.js";
import { backupsState } from "./state/feature.js";

export const backups: Feature = {
  state: backupsState,
  agent: backupsAgent,
  adapter: ({ agent: { config, hasServer }, server, runTask }) => ({
    backups: hasServer
      ? async () => (await import("./adapters/access.js")).createBackupAccess(config, server, runTask)
      : undefined,
    whyNoRepository: () => runTask("whyNoRepository", config().server.pgdata).catch(describeError),
  }),
  gossip: {
    backup: v.exactOptional(v.object({ archivedAtMs: v.exactOptional(dateMs), percent: v.exactOptional(counter) })),
  },
  http: {
    metrics: backupMetrics,
    cards: ({ backups }) => (backups ? { backups } : {}),
    anonymous: { backups: anonymousBackups },
  },
  tasks: () => import("./tasks/table.js"),
  cli: () => import("./cli/program.js"),
};
