/** Joins backups to the replicated state. */

import { ConfigError } from "../../../control/config/input.js";
import type { StateFeature } from "../../../control/features.js";
import { applyBackupCommand as apply } from "./apply.js";
import { backupCause, backupFindings } from "./findings.js";
import { withBackupSettings } from "./kept-settings.js";
import type { BackupPolicy } from "./policy.js";
import { policySection } from "./policy.js";
import type { BackupCommand, BackupState } from "./record.js";
import { backupEntries, backupStateSchema } from "./record.js";
import { endsArchiving } from "./shell-commands.js";
import { backupsView } from "./view.js";
import type { BackupGossip, BackupsView } from "./view-types.js";

declare module "../../../control/state/entries.js" {
  interface Entries {
    readonly backups: BackupCommand;
  }
}

declare module "../../../control/state/control-state.js" {
  interface ControlState {
    /** Absent until backups are first set up. */
    readonly backups?: BackupState;
  }
}

declare module "../../../control/peers/gossip.js" {
  interface Gossip {
    /** Absent unless backups are set up. */
    readonly backup?: BackupGossip;
  }
}

declare module "../../../control/view/node-view.js" {
  interface NodeView {
    /** Absent unless backups are set up. */
    readonly backups?: BackupsView;
  }
}

declare module "../../../control/state/config.js" {
  interface ConfigDocument {
    readonly backup?: BackupPolicy;
  }
}

export const backupsState: StateFeature = {
  entries: {
    setRepository: { fields: backupEntries.setRepository, apply },
    startBackupJob: { fields: backupEntries.startBackupJob, apply },
    finishBackupJob: { fields: backupEntries.finishBackupJob, apply },
    failBackupJob: { fields: backupEntries.failBackupJob, apply },
    recordBackupRange: { fields: backupEntries.recordBackupRange, apply },
  },
  field: { name: "backups", after: "archive", schema: backupStateSchema },
  gossipField: "backup",
  configSection: policySection,
  completeConfig: ({ backups, config }, document) =>
    backups?.repository ? withBackupSettings(config?.document ?? {}, document) : document,
  checkConfig({ backups, config }, document) {
    if (!backups?.repository || !endsArchiving(config?.document ?? {}, document)) return;
    const hint = 'Keep archive_mode and archive_command as they are, or run "pg_replica backup disable".';
    throw new ConfigError(["postgresql", "parameters"], "this would end the archiving that backups need", hint);
  },
  view: backupsView,
  findings: backupFindings,
  causeOf: backupCause,
  hasRepository: ({ backups }) => backups !== undefined,
};
