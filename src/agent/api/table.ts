/** Every command of the agent's core, under its name on the wire. See docs/contributing/commands.md. */

import type * as v from "valibot";
import { add } from "../commands/add.js";
import { dryRunOf } from "../commands/dry-run.js";
import { failover } from "../commands/failover.js";
import { join } from "../commands/join.js";
import { maintenance } from "../commands/maintenance.js";
import { reinit } from "../commands/node.js";
import { cancelOperation, runTask, startOperation } from "../commands/operations.js";
import { pause, resume } from "../commands/pause.js";
import { check, preflight } from "../commands/preflight.js";
import {
  createToken,
  enroll,
  inheritedConfig,
  listTokens,
  renewCertificate,
  revokeToken,
  signCertificate,
} from "../commands/provisioning.js";
import { reload } from "../commands/reload.js";
import { remove } from "../commands/remove.js";
import { pendingRestart, previewRestart, restart, scheduleRestart, unscheduleRestart } from "../commands/restart.js";
import { schedule, unschedule } from "../commands/schedule.js";
import { demoteCluster, promoteCluster, type StandbyNode, setUpstream } from "../commands/standby.js";
import { history, members, nodeView, readiness, status, view } from "../commands/status.js";
import { awaitSwitchover, cancelSwitchover } from "../commands/switchover.js";
import { checkSpace, lookAtSpace } from "../commands/tablespace.js";
import { unloggedBytes, unloggedWarning } from "../commands/unlogged.js";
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
import type { StartupWaitOptions } from "../peers/startup-wait.js";
import type { Host } from "../requests/host.js";
import type { RunningFeatures } from "../running-features.js";
import { clusterRole } from "../standby-cluster/role-report.js";
import type { NodeTasks } from "../steps/node-tasks.js";

/** What the handlers ask for in their third parameter. */
export type CommandNode = Parameters<typeof configChange.run>[2] &
  StandbyNode &
  StartupWaitOptions & { readonly host: Host; readonly tasks: NodeTasks; readonly features: RunningFeatures };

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

export const commands = { ...clusterCommands, dryRun: dryRunOf<CommandNode>(clusterCommands), join };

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
