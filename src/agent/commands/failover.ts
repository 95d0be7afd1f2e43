/** The `failover` command, which begins as a switchover if the primary is healthy. */
import * as v from "valibot";
import { onlyVotes } from "../../control/failover/presence.js";
import { quorumPolicy } from "../../control/failover/quorum/sync-set.js";
import { whySuccessorWouldWait } from "../../control/failover/succession.js";
import { whyNoCandidate } from "../../control/failover/switchover.js";
import { currentHolder, isMarked, nodeName } from "../../control/state/queries.js";
import type { Token } from "../../control/values/token.js";
import type { NodeId } from "../../raft/types.js";
import type { NodeContext } from "../context.js";
import { CommandError } from "../errors.js";
import { failOverIfSlow, switchoverLimitMs } from "../failover/deadline.js";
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
import { waitUntil } from "../runtime/clock.js";
import { requireSafeSwitchover, requireSuccessor } from "./preflight.js";
import { moveStandbyLeader, type StandbyNode } from "./standby.js";
import { drainArgs, startSwitchover } from "./switchover.js";
import { protectUnloggedRows } from "./unlogged.js";

type FailoverNode = Pick<NodeContext, "gossip" | "log">;

const failoverArgs = v.object({
  target: nodeArg,
  from: expectedPrimary,
  /** True for a switchover, false for a failover, and absent if either will do. */
  planned: flag,
  allow_data_loss: flag,
  /** The user accepts that a switchover empties unlogged tables. */
  warned: flag,
  /** Only a standby cluster reads this flag. See dry-run.ts for other clusters. */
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
  run: (context, args, node: StandbyNode & FailoverNode) => {
    if (args.planned === true) requireNoConflict(context, args.step);
    return context.state().standby
      ? moveStandbyLeader(node, context, args)
      : changePrimaryDespiteRaces(node, context, args);
  },
});

type FailoverArgs = v.InferOutput<typeof failoverArgs>;

/** A request with its target resolved. */
interface Request {
  readonly current: Token;
  readonly target: NodeId | null;
  readonly allowDataLoss: boolean;
}

/** The refusals of an entry whose token or phase was overtaken by another entry. */
const overtaken: ReadonlySet<string> = new Set(["stale-token", "wrong-phase", "handover-in-progress"]);
const attempts = 4;

/**
 * Runs the request, and evaluates it again if it names a candidate and the cluster's own failover overtakes it. That is
 * common, because a primary that an operator wants to replace is often about to be replaced anyway.
 */
async function changePrimaryDespiteRaces(
  node: FailoverNode,
  context: CommandContext,
  args: FailoverArgs,
): Promise<string> {
  const target = resolveTarget(context.state(), args.target);
  for (let attempt = 1, request = args; ; attempt++, request = { ...args, from: undefined }) {
    const before = context.state();
    try {
      return await changePrimary(node, context, request);
    } catch (error) {
      const isOvertaken = error instanceof CommandError && overtaken.has(error.code);
      if (!isOvertaken || args.planned !== false || target === null || attempt === attempts) throw error;
    }
    await waitUntil(context.clock, () => context.state() !== before, context.state().leaseMs);
    if (currentHolder(context.state()) === target) return `${targetName(before, target)} has already been chosen`;
  }
}

async function changePrimary(node: FailoverNode, context: CommandContext, args: FailoverArgs): Promise<string> {
  const state = context.state();
  const { current, phase } = state;
  const target = resolveTarget(state, args.target);
  if (current === null || phase.kind === "empty") {
    throw new CommandError("no-primary", "the cluster has not had a primary yet", "Wait until the first node is up.");
  }
  if (state.stop !== undefined) {
    const hint = 'Wait for it, or end it with "pg_replica operation cancel".';
    throw new CommandError("in-progress", `operation ${state.stop.operation} has stopped the cluster`, hint);
  }
  const request = { current, target, allowDataLoss: args.allow_data_loss === true };
  const holder = state.members.find((member) => member.id === state.lastGranted?.holder);
  // A switchover request assumes a healthy primary, so it must not redirect a running failover.
  if (phase.kind !== "steady" && (args.planned === true || !redirectsFailover(context, request))) {
    const hint = 'To have another node promoted, run "pg_replica failover --candidate NODE".';
    throw new CommandError("in-progress", "a failover is already in progress", hint);
  }
  if (state.handover !== null && !overridesSwitchover(context, args)) {
    const hint = 'Wait, run "pg_replica switchover --cancel", or end the wait with "pg_replica failover".';
    throw new CommandError("in-progress", "a switchover is already in progress", hint);
  }
  // Between the choice of a node and its grant, a caller may know either that node or its predecessor as the primary.
  if (phase.kind !== "promoted" || args.from !== nodeName(state, phase.holder)) requirePrimary(args.from, holder?.name);
  if (phase.kind === "recruit") return amendRecruit(context, request);
  if (phase.kind !== "steady")
    return target === phase.holder ? confirmChoice(context, request) : begin(context, request);
  return replaceOpenPrimary(node, context, args, request);
}

/**
 * Whether the request should change a failover that is in progress. A request without a candidate may only refer to the failure
 * that caused it, and choosing again would prolong the outage.
 */
function redirectsFailover({ state, isAlive }: CommandContext, { target, allowDataLoss }: Request): boolean {
  const { phase } = state();
  if (target !== null || allowDataLoss) return true;
  return phase.kind === "recruit" ? phase.target !== null : phase.kind === "granted" && !isAlive(phase.holder);
}

/**
 * Handles a request for the node that has already been chosen. In quorum mode, that node may be waiting for standbys that cannot
 * stream. An operator who accepts a loss lets it commit alone, and each standby enters the set again when it has caught up.
 */
async function confirmChoice(context: CommandContext, { current, target, allowDataLoss }: Request): Promise<string> {
  const state = context.state();
  const name = targetName(state, target);
  const { acks } = state.durability.target ?? state.durability;
  if (!allowDataLoss || target === null || acks === 0 || !isMarked(state)) return `${name} has already been chosen`;
  if (quorumPolicy(state) !== undefined) {
    const hint = 'Start or repair a standby, or change the rules with "pg_replica config".';
    throw new CommandError(
      "not-ready",
      `${name} has been chosen, but waits for the standbys that the quorum rules require`,
      hint,
    );
  }
  const text = `An operator accepted that node ${name} commits alone until a standby has caught up.`;
  const { version } = state.durability;
  accepted(
    context,
    await context.submit({ type: "beginSetChange", token: current, version, members: [target], acks: 0, text }),
  );
  return `${name} will commit alone until a standby has caught up`;
}

/**
 * True if the request may interrupt a running switchover. A switchover may never finish, so it must not block a
 * failover.
 */
function overridesSwitchover({ state, isAlive }: CommandContext, { planned, allow_data_loss }: FailoverArgs): boolean {
  if (planned !== undefined) return !planned;
  return allow_data_loss === true || !isAlive(state().lastGranted?.holder ?? 0);
}

async function replaceOpenPrimary(
  node: FailoverNode,
  context: CommandContext,
  args: FailoverArgs,
  request: Request,
): Promise<string> {
  const { current, target, allowDataLoss } = request;
  const { history, lastGranted } = context.state();
  const holder = lastGranted?.holder ?? 0;
  const limited = { from: current, target, sinceMs: context.clock.now(), sinceIndex: history.at(-1)?.index ?? 0 };
  // Accepting data loss always forces a failover, so there is no need to wait for the primary's health.
  const isAsked = args.planned === true || !allowDataLoss;
  const isHealthy = isAsked && (await context.primaryHealthy()) && !(await context.primaryStranded());
  const state = context.state();
  if (args.planned === true && !isHealthy) {
    throw new CommandError(
      "no-primary",
      "there is no healthy primary to switch over from",
      "Ask for a failover, or wait for the automatic one.",
    );
  }
  if (target === holder) {
    throw new CommandError(
      "is-primary",
      `${nodeName(state, holder)} is already the primary`,
      "Name another node.",
      "22023",
    );
  }
  if (!isHealthy || allowDataLoss) return begin(context, request);

  requireCandidate(state, holder, target);
  const started = (to: NodeId | null) =>
    `switchover from ${nodeName(state, holder)} to ${targetName(state, to)} started`;
  if (args.planned !== false) {
    const [chosen, protection] = await Promise.all([
      requireSafeSwitchover(context, target, args.force === true),
      protectUnloggedRows(context, args.warned === true),
    ]);
    await startSwitchover(context, current, chosen, args, protection);
    return started(chosen);
  }
  if (target === null) requireSuccessor(context, holder);
  const isPrimarySlow = node.gossip.get(holder)?.gossip.facts?.isSlow === true;
  if (needsCleanShutdown(node, context, target, isPrimarySlow)) {
    await startSwitchover(context, current, target, args);
    return started(target);
  }
  // An explicit failover may be an emergency even though the primary still holds its lease, so its switchover skips the
  // readiness checks and has a time limit. Fail over at once if a switchover is already running or the primary is slow.
  // A slow primary's checkpoint would not finish in time, and would only delay the last commits further.
  if (state.handover !== null || isPrimarySlow) {
    const why = whyNoCandidate({ now: context.clock.now(), state, gossip: node.gossip, lsn: "0/0" }, target);
    if (why !== null) throw new CommandError("not-ready", why, "Name another node.");
    return begin(context, request);
  }
  await startSwitchover(context, current, target, args);
  void failOverIfSlow({ ...context, gossip: node.gossip, log: node.log }, limited);
  return `${started(target)}; a failover takes its place after ${switchoverLimitMs / 1000} s`;
}

/**
 * True if the successor needs the former primary although all nodes are running, as in a cluster of two. A switchover then
 * brings that node back at once, whereas a failover would wait for its crash recovery.
 * @throws CommandError if stopping the working primary would only stop the writes
 */
function needsCleanShutdown(
  node: FailoverNode,
  context: CommandContext,
  target: NodeId | null,
  isPrimarySlow: boolean,
): boolean {
  const state = context.state();
  const why = whySuccessorWouldWait({ now: context.clock.now(), state, gossip: node.gossip }, context.voters(), target);
  if (why === null) return false;
  const areAllUp = state.members.every(({ id }) => context.isAlive(id) && !onlyVotes(node, id));
  if (areAllUp && !isPrimarySlow && state.handover === null) return true;
  const option = target === null ? "" : ` --candidate ${nodeName(state, target)}`;
  throw new CommandError(
    "not-ready",
    `the primary was not stopped, because ${why}`,
    `Start any node that is down, or run "pg_replica switchover${option}", which shuts the primary down cleanly. To go on at the risk of losing commits, run "pg_replica failover${option} --allow-data-loss".`,
  );
}

/** Begins an election. A primary that is still running is fenced, and stopped without a checkpoint. */
async function begin(context: CommandContext, { current, target, allowDataLoss }: Request): Promise<string> {
  const state = context.state();
  const replaced = currentHolder(state) ?? state.lastGranted?.holder ?? null;
  const change = `failover from ${replaced === null ? "?" : nodeName(state, replaced)} to ${targetName(state, target)}`;
  const text = `An operator asked for a ${change}${allowDataLoss ? ", accepting the loss of data" : ""}.`;
  accepted(
    context,
    await context.submit({
      type: "begin",
      from: current,
      reason: "operator",
      target,
      waitLsn: null,
      allowDataLoss,
      text,
    }),
  );
  return `${change} started`;
}

/** Changes the target or the data loss policy of a failover that is waiting for missing nodes. */
async function amendRecruit(context: CommandContext, { current, target, allowDataLoss }: Request): Promise<string> {
  const change = `to ${targetName(context.state(), target)}${allowDataLoss ? ", accepting the loss of data" : ""}`;
  const text = `An operator asked for the failover in progress to be redirected ${change}.`;
  accepted(context, await context.submit({ type: "amendRecruit", token: current, target, allowDataLoss, text }));
  return `the failover in progress was redirected ${change}`;
}
