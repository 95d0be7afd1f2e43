/** Starts a switchover with its drain options, cancels it, and waits for its outcome. */
import * as v from "valibot";
import type { ControlState } from "../../control/state/control-state.js";
import { canceledByOperator } from "../../control/state/history-texts.js";
import type { StepId } from "../../control/state/operations/record.js";
import type { DrainOptions } from "../../control/state/planned.js";
import { currentHolder, isReleased, memberById, nodeName } from "../../control/state/queries.js";
import type { Token } from "../../control/values/token.js";
import type { NodeId } from "../../raft/types.js";
import { CommandError } from "../errors.js";
import { command } from "../requests/command.js";
import { accepted, type CommandContext, resolveTarget } from "../requests/context.js";
import { checkedByHandler, flag, nodeArg, stepArg } from "../requests/schemas.js";
import { waitUntil } from "../runtime/clock.js";

const maxDrainSeconds = 3600;
/** One call waits this long, well below the timeouts of the agent's socket. */
const outcomePollMs = 1000;

/** The arguments of every command that may drain the primary. The timeout is in seconds. */
export const drainArgs = { drain_timeout: checkedByHandler<number | null>(), force: flag };
export type DrainArgs = v.InferOutput<v.ObjectSchema<typeof drainArgs, undefined>>;

export const cancelSwitchover = command({
  /** With `step`, only the switchover that this step has requested is canceled. */
  args: v.object({ step: stepArg }),
  result: v.string(),
  permission: "operate",
  runsOn: "receiver",
  run: (context, { step }) => cancel(context, step),
});

export const awaitSwitchover = command({
  args: v.object({ target: nodeArg }),
  result: v.boolean(),
  permission: "read",
  runsOn: "receiver",
  run: (context, { target }) => awaitOutcome(context, resolveTarget(context.state(), target)),
});

/** Returns the drain options of a log entry, which are omitted unless given. */
export function drainOptions({ drain_timeout: seconds = null, force }: DrainArgs): { drain?: DrainOptions } {
  if (seconds === null) return force === true ? { drain: { timeoutMs: null, force } } : {};
  if (typeof seconds !== "number" || !(seconds >= 0 && seconds <= maxDrainSeconds)) {
    const hint = `Use 0 to ${maxDrainSeconds} seconds.`;
    throw new CommandError("bad-timeout", `invalid drain timeout: ${JSON.stringify(seconds)}`, hint, "22023");
  }
  return { drain: { timeoutMs: Math.ceil(seconds * 1000), force: force === true } };
}

export async function startSwitchover(
  context: CommandContext,
  from: Token,
  target: NodeId | null,
  args: DrainArgs & { readonly planned?: boolean | undefined; readonly step?: StepId | undefined },
  protection: { readonly keepsUnloggedRows?: true } = {},
): Promise<void> {
  // Force an explicit failover, which may be an emergency that no session or hook should cancel.
  const drain = drainOptions(args.planned === false ? { ...args, force: true } : args);
  const step = args.step && { step: args.step };
  accepted(context, await context.submit({ type: "handover", from, target, ...step, ...drain, ...protection }));
}

async function cancel(context: CommandContext, step: StepId | undefined): Promise<string> {
  const { handover } = context.state();
  if (handover === null || (step !== undefined && handover.step?.operation !== step.operation)) {
    const hint = "To delete a scheduled switchover, use pg_replica flush.";
    throw new CommandError("no-switchover", "no switchover is in progress", hint);
  }
  const fact = { kind: "canceledByOperator" } as const;
  const entry = { type: "cancelHandover", from: handover.from, text: canceledByOperator, fact } as const;
  accepted(context, await context.submit(entry));
  return "switchover canceled";
}

/**
 * Returns true if the latest change of primary has succeeded, or false if the caller should ask again.
 * @throws CommandError if it was canceled, or a node other than `target` is the primary
 */
async function awaitOutcome(context: CommandContext, target: NodeId | null): Promise<boolean> {
  const commit = await leaderCommit(context);
  const isLeaving = () => context.state().handover !== null && currentHolder(context.state()) === context.selfId;
  const isOver = () => isSettled(context.state()) && commit !== null && context.view().applied >= commit;
  if (!(await waitUntil(context.clock, () => isLeaving() || isOver(), outcomePollMs))) return false;
  if (isLeaving()) {
    const hint = "The switchover continues, and will end this session. Wait on a standby.";
    throw new CommandError("is-primary", "cannot wait for a switchover on the primary", hint);
  }
  const state = context.state();
  const primary = currentHolder(state) ?? state.standby?.leader ?? 0;
  if (primary === target) return true;
  const last = state.history.findLast(({ kind }) => kind === "opened" || kind === "cancelHandover");
  if (last?.kind === "cancelHandover") throw new CommandError("other-primary", last.text);
  if (target === null) return true;
  const message = `the primary is node "${nodeName(state, primary)}", not "${nodeName(state, target)}"`;
  throw new CommandError("other-primary", message, "See pg_replica.history().");
}

function isSettled(state: ControlState): boolean {
  return state.phase.kind === "steady" && state.handover === null && !isReleased(state);
}

/**
 * Returns the leader's commit index, or null if the leader does not answer. The local index is not enough, because a
 * request can be acknowledged before this node has applied it.
 */
async function leaderCommit(context: CommandContext): Promise<number | null> {
  const { members, commit } = context.view();
  const leader = memberById(context.state(), members.find(({ raftRole }) => raftRole === "leader")?.id ?? 0);
  if (leader === undefined) return null;
  if (leader.id === context.selfId) return commit;
  return context.askMember(leader, "view", {}).then(
    (view) => (view as { readonly commit: number }).commit,
    () => null,
  );
}
