/** The volume checks that touch the real file systems. */
import { stat } from "node:fs/promises";
import { join } from "node:path";
import type { AgentConfig } from "../../control/config/agent-config.js";
import { observeFixedVolumes, observeTablespaces } from "../../postgres/volumes/observe.js";
import { readTablespaceRecords, writeTablespaceRecords } from "../../postgres/volumes/records.js";
import type { VolumeProbes } from "../environment.js";
import { serverMajor } from "../membership/bootstrap.js";
import { modeOf } from "../runtime/mode.js";

export function createVolumeProbes(config: AgentConfig): VolumeProbes | undefined {
  if (!modeOf(config).hasData) return undefined;
  const { server, stateDir } = config;
  const { pgdata, versionNum } = server;
  return {
    observe: async () => ({
      fixed: await observeFixedVolumes(pgdata),
      tablespaces: await observeTablespaces(pgdata, serverMajor(versionNum)),
    }),
    // The postmaster writes this file before it starts recovery.
    serverStartMs: () =>
      stat(join(pgdata, "postmaster.opts")).then(
        ({ mtimeMs }) => mtimeMs,
        () => 0,
      ),
    readRecords: () => readTablespaceRecords(stateDir),
    writeRecords: (records) => writeTablespaceRecords(stateDir, records),
  };
}
