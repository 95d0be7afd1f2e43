/** The state directory on disk. */

import { join } from "node:path";
import type { AgentConfig } from "../../control/config/agent-config.js";
import * as storage from "../../storage/index.js";
import { loadLifecycle, updateLifecycle } from "../../storage/lifecycle-file.js";
import { readText } from "../../storage/limited-read.js";
import { isNotedAsRemoved, noteRemoval } from "../../storage/removal.js";
import type { OnCall } from "../../storage/state-dir-lock.js";
import { compactEvery } from "../consensus/raft-settings.js";
import type { StateStore } from "../environment.js";
import { AgentError } from "../errors.js";
import { refuseOtherMachine } from "./location.js";
import { saveVoteOnlyConfig } from "./vote-only-config.js";

export function systemStore(config: AgentConfig, onCall?: OnCall): StateStore {
  const { stateDir, server } = config;
  return {
    compactEvery,
    async lock(waitMs) {
      // A copied directory contains its original's lock file.
      await storage.refuseCopy(stateDir);
      await refuseOtherMachine(config);
      const lock = await storage.lockStateDir(stateDir, waitMs, onCall);
      await refuseSuperseded(stateDir, server.pgdata);
      await storage.migrateLocked({ stateDir, pgdata: server.pgdata, configFile: server.configFile });
      return lock;
    },
    markSuperseded: (why) => storage.writeSuperseded(stateDir, why),
    removal: { isNoted: () => isNotedAsRemoved(stateDir), note: (isRemoved) => noteRemoval(stateDir, isRemoved) },
    readMeta: () => storage.refuseCopy(stateDir).then(() => storage.readMeta(stateDir)),
    format: (meta) => storage.formatStateDir(stateDir, meta),
    writeMeta: (meta) => storage.writeMeta(stateDir, meta),
    async openLog() {
      const log = await storage.openRaftStorage(stateDir);
      // Reserves space for compaction, unless the volume is already full.
      await storage.keepSpare(stateDir).catch(() => undefined);
      return log;
    },
    readNodeState: () => storage.readNodeState(stateDir),
    writeNodeState: (state) => storage.writeNodeState(stateDir, state),
    readLifecycle: () => loadLifecycle(stateDir),
    updateLifecycle: (change) => updateLifecycle(stateDir, change),
    readFile: (name) =>
      readText(join(stateDir, name)).catch((error: NodeJS.ErrnoException) =>
        error.code === "ENOENT" ? null : Promise.reject(error),
      ),
    writeFile: (name, text) => storage.writeFileAtomically(join(stateDir, name), text, 0o600),
    saveVoteOnlyConfig: saveVoteOnlyConfig,
    probeWrite: () => storage.probeWrite(stateDir),
    bootId: storage.bootId,
  };
}

async function refuseSuperseded(stateDir: string, pgdata: string): Promise<void> {
  if (await storage.isHalfRefounded(stateDir)) {
    throw new AgentError(
      "half-refounded",
      `force-quorum was interrupted while updating ${stateDir}`,
      `Stop the server and run it again: pg_replica force-quorum -D ${pgdata}`,
    );
  }
  const why = await storage.readSuperseded(stateDir);
  if (why === null) return;
  throw new AgentError(
    "superseded",
    `${why}. This node is no longer a member of either cluster`,
    `Stop its server and run pg_replica join on its data directory (a standby is adopted in place) or on an empty one. Alternatively, move ${stateDir} aside, list a node of the surviving cluster in pg_replica.peers, and start the server.`,
  );
}
