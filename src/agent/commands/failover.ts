/** The `failover` command, which is a switchover if the primary is healthy. */
import * as v from "valibot";
import type { Token } from "../../control/values/token.js";
import type { NodeId } from "../../raft/types.js";
import { CommandError } from "../errors.js";
import { command } from "../requests/command.js";
import {
  accepted,
  type CommandContext,
  requireCandidate,
  requireNoConflict,
  requirePrimary,
  resolveTarget,
  targetName,
} from "../requests/context.js";
import { expectedPrimary, flag, nodeArg, stepArg } from "../requests/schemas.js";
import { requireSafeSwitchover } from "./preflight.js";
import { moveStandbyLeader, type StandbyNode } from "./standby.js";
import { drainArgs, startSwitchover } from "./switchover.js";
import { findUnloggedWarning } from "./unlogged.js";

const failoverArgs = v.object({
  target: nodeArg,
  from: expectedPrimary,
  /** True for a switchover, false for a failover, and absent if either will do. */
  planned: flag,
  allow_data_loss: flag,
  /** The caller has already warned of unlogged data. */
  warned: flag,
  /** Only a standby cluster heeds this; see dry-run.ts for the others. */
  dry_run: flag,
  step: stepArg,
  ...drainArgs,
});

export const failover = command({
  args: failoverArgs,
  result: v.string(),
  permission: "operate",
  grantable: true,
  hasDryRun: true,
  runsOn: "receiver",
  protocol: 1,
  run: (context, args, node: StandbyNode) => {
    if (args.planned === true) requireNoConflict(context, args.step);
    return context.state().standby ? moveStandbyLeader(node, context, args) : changePrimary(context, args);
  },
});

async function changePrimary(context: CommandContext, args: v.InferOutput<typeof failoverArgs>): Promise<string> {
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
    const chosen = args.planned === false ? target : await requireSafeSwitchover(context, target, args.force === true);
    const warning = args.planned === false || args.warned === true ? null : await findUnloggedWarning(context);
    await startSwitchover(context, current, chosen, args);
    return `switchover from ${holder?.name ?? "?"} to ${targetName(state, chosen)} started${warning === null ? "" : `; ${warning}`}`;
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
