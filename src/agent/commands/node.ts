/** What an operator asks of one member's server, whichever node is asked: its own agent does it. */

import { describeCloneSource } from "../../control/clone-source.js";
import { isElectable } from "../../control/index.js";
import type { ControlState, Member, NodeView } from "../../control/types.js";
import { CommandError } from "../errors.js";
import { requireCloneSource } from "./clone-source.js";
import { type Args, type CommandContext, namedMember, primaryId } from "./context.js";
import { requireRestartable } from "./preflight.js";

/** The view of one member, as its own agent has it. */
export async function nodeView(context: CommandContext, args: Args): Promise<NodeView> {
  const member = namedMember(context, args.node);
  if (member.id === context.selfId) return context.view();
  return (await context.askMember(member, "nodeView", { node: member.name })) as NodeView;
}

export async function restartNode(context: CommandContext, args: Args): Promise<unknown> {
  const member = namedMember(context, args.node);
  if (member.id !== context.selfId) return context.askMember(member, "restart", { node: member.name });
  checkRestart(context.state(), member);
  requireServer(context, member);
  await requireRestartable(context, member);
  // A failover may have begun while the checks ran.
  checkRestart(context.state(), member);
  context.restartServer();
  return `the server of ${member.name} stops, and is started again by its service manager`;
}

export async function reloadNode(context: CommandContext, args: Args): Promise<unknown> {
  const member = namedMember(context, args.node);
  if (member.id !== context.selfId) return context.askMember(member, "reload", { node: member.name });
  if (member.kind === "witness") throw witness(member);
  requireServer(context, member);
  if (!(await context.reloadServer())) {
    throw new CommandError("no-server", `the server of ${member.name} does not run`, "See its log.");
  }
  return `the server of ${member.name} reads its configuration again`;
}

/** A full copy of the primary, whatever the node has. */
export async function reinitNode(context: CommandContext, args: Args): Promise<unknown> {
  const member = namedMember(context, args.node);
  if (member.id !== context.selfId) return context.askMember(member, "reinit", { ...args, node: member.name });
  const state = context.state();
  if (member.kind === "witness") throw witness(member);
  if (primaryId(state) === member.id) {
    throw new CommandError(
      "is-primary",
      `${member.name} is the primary: the others are copied from it`,
      "Switch over to another node first: pg_replica switchover.",
    );
  }
  requireSteady(state);
  requireServer(context, member);
  if (!(await context.primaryHealthy())) {
    throw new CommandError("no-primary", "there is no healthy primary to copy from", "See pg_replica list.");
  }
  await requireRestartable(context, member);
  const source = args.source === undefined ? undefined : String(args.source);
  if (source !== undefined) await requireCloneSource(context, member.name, source);
  if (source === undefined || source === "primary") await requireCopyable(context);
  context.rebuildServer(source);
  return `node "${member.name}" is stopping and will be cloned from ${describeCloneSource(source)}`;
}

async function requireCopyable(context: CommandContext): Promise<void> {
  const state = context.state();
  const primary = state.members.find(({ id }) => id === primaryId(state));
  const why = primary === undefined ? "there is none" : await context.whyNotCopyable(primary);
  if (why === null) return;
  const hint = "Nothing was changed. Fix this on the primary and try again.";
  throw new CommandError("not-copyable", `cannot copy the primary: ${why}`, hint);
}

function witness({ name }: Member): CommandError {
  return new CommandError("witness", `${name} is a witness: it has no server`, "Restart it as a service.");
}

function requireServer(context: CommandContext, { name }: Member): void {
  if (!context.rejoining()) return;
  throw new CommandError(
    "no-server",
    `the server of ${name} is being rewound or copied`,
    "Wait until pg_replica list shows it as streaming.",
  );
}

function requireSteady(state: ControlState): void {
  if (state.phase.kind === "steady" && state.handover === null) return;
  throw new CommandError("in-progress", "a failover or switchover is in progress", "Try again when it is over.");
}

function checkRestart(state: ControlState, member: Member): void {
  if (member.kind === "witness") throw witness(member);
  requireSteady(state);
  if (primaryId(state) !== member.id || state.paused) return;
  const others = state.members.filter((other) => other.id !== member.id && isElectable(other));
  if (others.length === 0) return;
  throw new CommandError(
    "is-primary",
    `${member.name} is the primary: its restart would be a failover`,
    "Use pg_replica restart --rolling, switch over first, or pause automatic failover.",
  );
}
