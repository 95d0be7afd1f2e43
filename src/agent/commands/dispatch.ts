/** Dispatches commands from SQL, the CLI and remote clients. They are answered locally or forwarded to the leader. */

import { diagnose } from "../../control/api/diagnosis.js";
import { healthyPrimary } from "../../control/api/progress.js";
import type { NodeView, Token } from "../../control/types.js";
import { formatToken } from "../../control/values/token.js";
import type { NodeId } from "../../raft/types.js";
import { historyRow } from "../api/history-row.js";
import { CommandError } from "../errors.js";
import { reportRole } from "../standby/role-report.js";
import { privilegedCommands } from "./authority.js";
import {
  type Args,
  accepted,
  type CommandContext,
  requireCandidate,
  requirePrimary,
  resolveTarget,
  targetName,
} from "./context.js";
import { dryRun } from "./dry-run.js";
import { setMaintenance } from "./maintenance.js";
import { nodeView, reinitNode } from "./node.js";
import { hasPoolerLookup, poolerLookups, revokePooler } from "./pooler.js";
import { checkNode, preflight, requireSafeSwitchover } from "./preflight.js";
import { reloadNode } from "./reload.js";
import { removeNode } from "./remove.js";
import { pendingRestart, previewRestart, restartNode, scheduleRestart, unscheduleRestart } from "./restart.js";
import { schedule, unschedule } from "./schedule.js";
import { awaitSwitchover, cancelSwitchover, startSwitchover } from "./switchover.js";
import { unloggedBytes, unloggedWarning } from "./unlogged.js";

/** Commands that change the cluster or probe arbitrary paths. Remote callers must be authenticated. */
export const changingCommands: ReadonlySet<string> = new Set([
  ...privilegedCommands,
  "cancelSwitchover",
  ...["failover", "pause", "resume", "maintenance", "add", "remove", "join", "restart"],
  ...["scheduleRestart", "unscheduleRestart"],
  ...["reload", "reinit", "schedule", "unschedule", "checkSpace", "lookAtSpace", "dryRun"],
]);

/** @throws CommandError with an SQLSTATE and a hint. */
export async function handleCommand(context: CommandContext, command: string, args: Args): Promise<unknown> {
  switch (command) {
    case "status":
      return statusRow(context.view());
    case "members":
      return memberRows(context.view(), context.clock.wallMs());
    case "view":
      return context.view();
    case "clusterRole":
      return reportRole(context);
    case "history":
      return context.view().history.map(historyRow);
    case "readiness":
      return diagnose(context.view());
    case "check":
      return checkNode(context, args);
    case "dryRun":
      return dryRun(context, args, handleCommand);
    case "preflight":
      return preflight(context, args);
    case "failover":
      return failover(context, args);
    case "cancelSwitchover":
      return cancelSwitchover(context);
    case "awaitSwitchover":
      return awaitSwitchover(context, args);
    case "hasPoolerLookup":
      return hasPoolerLookup(context);
    case "poolerLookups":
      return poolerLookups(context);
    case "revokePooler":
      return revokePooler(context, args);
    case "pause":
      return pause(context, true);
    case "resume":
      return pause(context, false);
    case "maintenance":
      return setMaintenance(context, args);
    case "remove":
      return removeNode(context, args);
    case "restart":
      return restartNode(context, args);
    case "previewRestart":
      return previewRestart(context, args);
    case "pendingRestart":
      return pendingRestart(context, args);
    case "scheduleRestart":
      return scheduleRestart(context, args);
    case "unscheduleRestart":
      return unscheduleRestart(context, args);
    case "unloggedBytes":
      return unloggedBytes(context);
    case "unloggedWarning":
      return unloggedWarning(context);
    case "reload":
      return reloadNode(context, args);
    case "reinit":
      return reinitNode(context, args);
    case "schedule":
      return schedule(context, args);
    case "unschedule":
      return unschedule(context);
    case "nodeView":
      return nodeView(context, args);
    default:
      throw new CommandError("unknown-command", `unknown command "${command.slice(0, 60)}"`, "", "22023");
  }
}

function statusRow(view: NodeView): Record<string, unknown> {
  const { self } = view;
  return {
    node_id: self.name,
    // Use the member view, in which a primary with an expired lease is not shown as primary.
    role: view.members.find(({ id }) => id === self.id)?.role ?? self.role,
    raft_role: self.raftRole,
    term: self.term,
    leader: view.leader,
    primary: healthyPrimary(view)?.name ?? null,
    token: view.token === null ? null : formatToken(view.token),
    timeline: self.timeline,
    receive_lsn: self.receiveLsn,
    replay_lsn: self.replayLsn,
    flush_lsn: self.flushLsn,
    lag_bytes: self.lagBytes,
    lag_seconds: self.lagSeconds,
    lease_remaining_ms: self.leaseRemainingMs,
    synchronous: view.synchronous,
    paused: view.paused,
    waiting_for: view.waitingFor,
    version: view.version,
  };
}

function memberRows(view: NodeView, wallMs: number): Array<Record<string, unknown>> {
  return view.members.map((member) => ({
    node_id: member.name,
    host: member.host,
    port: member.port,
    role: member.role,
    raft_role: member.raftRole,
    state: member.state,
    timeline: member.timeline,
    lsn: member.lsn,
    lag_bytes: member.lagBytes,
    sync_state: member.syncState,
    tags: member.tags,
    pending_restart: member.pendingSettings,
    problem: member.problem,
    version: member.version,
    maintenance_since: member.maintenance === undefined ? null : new Date(member.maintenance.sinceMs).toISOString(),
    last_seen: member.lastSeenMs === null ? null : new Date(wallMs - member.lastSeenMs).toISOString(),
  }));
}

async function failover(context: CommandContext, args: Args): Promise<string> {
  const state = context.state();
  const { current } = state;
  const target = resolveTarget(state, args.target);
  const allowDataLoss = args.allow_data_loss === true;
  if (current === null || state.phase.kind === "empty") {
    throw new CommandError("no-primary", "the cluster has not had a primary yet", "Wait until the first node is up.");
  }
  // A switchover whose primary has failed may never finish, so it must not block the operator.
  const overridesSwitchover =
    args.planned !== true && (allowDataLoss || !context.isAlive(state.lastGranted?.holder ?? 0));
  if (state.handover !== null && !overridesSwitchover) {
    throw new CommandError(
      "in-progress",
      "a switchover is already in progress",
      "Wait, or run pg_replica switchover --cancel.",
    );
  }
  const holder = state.members.find((member) => member.id === state.lastGranted?.holder);
  // A switchover request assumes a healthy primary, so it must not redirect a running failover.
  if (state.phase.kind === "recruit" && args.planned !== true && (target !== null || allowDataLoss)) {
    requirePrimary(args.from, holder?.name);
    return amendRecruit(context, { current, target, allowDataLoss });
  }
  if (state.phase.kind === "recruit" || isOpening(context, target !== null, allowDataLoss)) {
    throw new CommandError("in-progress", "a failover is already in progress", "See pg_replica.history().");
  }
  requirePrimary(args.from, holder?.name);
  // Accepting data loss always forces a failover, so there is no need to wait for the primary's health.
  const isAsked = args.planned === true || !allowDataLoss;
  const isHealthy = isAsked && (await context.primaryHealthy()) && !(await context.primaryStranded());
  if (args.planned === true && !isHealthy) {
    throw new CommandError(
      "no-primary",
      "there is no healthy primary to switch over from",
      "Ask for a failover, or wait for the automatic one.",
    );
  }
  if (target !== null && target === holder?.id) {
    throw new CommandError("is-primary", `${holder.name} is already the primary`, "Name another node.", "22023");
  }
  if (isHealthy && !allowDataLoss) {
    requireCandidate(state, state.lastGranted?.holder ?? null, target);
    // An explicit failover may be an emergency even though the primary still holds its lease.
    if (args.planned !== false) await requireSafeSwitchover(context, target, args.force === true);
    const warning = args.planned === false || args.warned === true ? null : await unloggedWarning(context);
    await startSwitchover(context, current, target, args);
    return `switchover from ${holder?.name ?? "?"} to ${targetName(state, target)} started${warning === null ? "" : `; ${warning}`}`;
  }
  accepted(
    context,
    await context.submit({
      type: "begin",
      from: current,
      reason: "operator",
      target,
      waitLsn: null,
      allowDataLoss,
      text: `An operator asked for a failover from ${holder?.name ?? "?"} to ${targetName(state, target)}${allowDataLoss ? ", accepting the loss of data" : ""}.`,
    }),
  );
  return `failover from ${holder?.name ?? "?"} to ${targetName(state, target)} started`;
}

/**
 * True if a chosen node is about to accept writes. A request arriving now refers to the previous primary and would abort
 * a nearly complete failover. The operator can override the choice by accepting data loss or, while automatic failover
 * is paused, by naming another node.
 */
function isOpening({ state, isAlive }: CommandContext, isNamed: boolean, allowDataLoss: boolean): boolean {
  const { phase, paused } = state();
  if (phase.kind !== "granted") return phase.kind === "promoted";
  return !allowDataLoss && !(paused && isNamed) && isAlive(phase.holder);
}

/** Changes the target or the data loss policy of a failover that is waiting for missing nodes. */
async function amendRecruit(
  context: CommandContext,
  { current, target, allowDataLoss }: { current: Token; target: NodeId | null; allowDataLoss: boolean },
): Promise<string> {
  const wish = `to ${targetName(context.state(), target)}${allowDataLoss ? ", accepting the loss of data" : ""}`;
  const text = `An operator asked for the failover in progress to be redirected ${wish}.`;
  accepted(context, await context.submit({ type: "amendRecruit", token: current, target, allowDataLoss, text }));
  return `the failover in progress was redirected ${wish}`;
}

async function pause(context: CommandContext, paused: boolean): Promise<string> {
  accepted(context, await context.submit({ type: "pause", paused }));
  // The leader can answer before this node has applied the entry, and the caller's next command depends on it.
  await context.confirmState?.();
  return paused ? "automatic failover is paused" : "automatic failover is on";
}
