/** Every command of the agent's core, under its name on the wire. See docs/contributing/commands.md. */

import type * as v from "valibot";
import type { Components } from "../components.js";
import {
  awaitConfig,
  configChange,
  configGet,
  configInherited,
  configValidate,
  profile,
  publicConfig,
  revisions,
} from "../config/commands.js";
import { featureWithCommand } from "../features.js";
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

  // The cluster configuration
  configGet,
  configChange,
  configValidate,
  configInherited,
  awaitConfig,
  publicConfig,
  revisions,
  profile,

  // Standby clusters
  clusterRole,
  demoteCluster,
  promoteCluster,
  setUpstream,

  // Nodes that `setup` created
  createToken,
  listTokens,
  revokeToken,
  enroll,
  signCertificate,
  renewCertificate,
  inheritedConfig,
};

export const commands = { ...clusterCommands, dryRun: dryRunOf<Components>(clusterCommands), join };

type CoreCommands = typeof commands;

/** Each feature adds its own. */
export interface Commands extends CoreCommands {}

export type CommandName = keyof Commands;
export type ArgsOf<N extends CommandName> = v.InferInput<Commands[N]["args"]>;
export type ResultOf<N extends CommandName> = v.InferOutput<Commands[N]["result"]>;

/** Loads the command's feature, if it belongs to one. */
export async function commandNamed(name: CommandName): Promise<Commands[CommandName]> {
  const table: object = (await featureWithCommand(name)?.load())?.commands ?? commands;
  return (table as Commands)[name];
}
