/** Every command of the agent, under its name on the wire. See docs/contributing/commands.md. */

import type * as v from "valibot";
import {
  archiveNow,
  cancelBackup,
  getRepository,
  inspectArchiving,
  listBackups,
  probeRepository,
  setRepository,
  startBackup,
  surveyRepository,
} from "../../features/backups/agent/commands.js";
import {
  admitPooler,
  configurePooler,
  hasPoolerLookup,
  pooler,
  poolerLookups,
  revokePooler,
} from "../../features/pooler/agent/commands.js";
import { archiveWal, ownRoles, planRestore } from "../../features/restore/agent/commands.js";
import {
  confirmRotation,
  dismissRotation,
  newCredentials,
  roleVerifiers,
  rotationStatus,
  rotationStep,
  secretInUse,
} from "../../features/rotation/agent/commands.js";
import { checkUpgrade, upgradeParcel } from "../../features/upgrade/agent/commands.js";
import type { Components } from "../components.js";
import {
  awaitConfig,
  configChange,
  configGet,
  configValidate,
  profile,
  publicConfig,
  revisions,
} from "../config/commands.js";
import { demoteCluster, promoteCluster, setUpstream } from "../standby/commands.js";
import { clusterRole } from "../standby/role-report.js";
import { add } from "./add.js";
import { cancelOperation } from "./cancel-operation.js";
import { dryRunOf } from "./dry-run.js";
import { failover } from "./failover.js";
import { join } from "./join.js";
import { maintenance } from "./maintenance.js";
import { reinit } from "./node.js";
import { pause, resume } from "./pause.js";
import { check, preflight } from "./preflight.js";
import {
  createToken,
  enroll,
  inheritedConfig,
  listTokens,
  renewCertificate,
  revokeToken,
  signCertificate,
} from "./provisioning.js";
import { reload } from "./reload.js";
import { remove } from "./remove.js";
import { pendingRestart, previewRestart, restart, scheduleRestart, unscheduleRestart } from "./restart.js";
import { runTask } from "./run-task.js";
import { schedule, unschedule } from "./schedule.js";
import { startOperation } from "./start-operation.js";
import { history, members, nodeView, readiness, status, view } from "./status.js";
import { awaitSwitchover, cancelSwitchover } from "./switchover.js";
import { checkSpace, lookAtSpace } from "./tablespace.js";
import { unloggedBytes, unloggedWarning } from "./unlogged.js";

const clusterCommands = {
  // Status
  status,
  members,
  view,
  nodeView,
  history,
  readiness,
  check,
  preflight,

  // Changes of the primary
  failover,
  cancelSwitchover,
  awaitSwitchover,
  schedule,
  unschedule,
  pause,
  resume,
  unloggedBytes,
  unloggedWarning,

  // Membership
  add,
  remove,
  maintenance,

  // One node's server
  reload,
  reinit,
  restart,
  previewRestart,
  pendingRestart,
  scheduleRestart,
  unscheduleRestart,
  checkSpace,
  lookAtSpace,

  // Operations
  startOperation,
  cancelOperation,
  runTask,
  checkUpgrade,
  upgradeParcel,
  planRestore,
  archiveWal,
  ownRoles,

  // The cluster configuration
  configGet,
  configChange,
  configValidate,
  awaitConfig,
  publicConfig,
  revisions,
  profile,

  // Backups
  inspectArchiving,
  probeRepository,
  surveyRepository,
  setRepository,
  getRepository,
  startBackup,
  cancelBackup,
  listBackups,
  archiveNow,

  // Standby clusters
  clusterRole,
  demoteCluster,
  promoteCluster,
  setUpstream,

  // Poolers
  pooler,
  admitPooler,
  configurePooler,
  revokePooler,
  hasPoolerLookup,
  poolerLookups,

  // Nodes that `setup` created
  createToken,
  listTokens,
  revokeToken,
  enroll,
  signCertificate,
  renewCertificate,
  inheritedConfig,

  // The rotation of the credentials
  rotationStatus,
  rotationStep,
  confirmRotation,
  dismissRotation,
  newCredentials,
  secretInUse,
  roleVerifiers,
};

export const commands = { ...clusterCommands, dryRun: dryRunOf<Components>(clusterCommands), join };

export type CommandName = keyof typeof commands;
export type ArgsOf<N extends CommandName> = v.InferInput<(typeof commands)[N]["args"]>;
export type ResultOf<N extends CommandName> = v.InferOutput<(typeof commands)[N]["result"]>;
