/** The `reinit` command, and the checks that it shares with the other commands on one member's server. */

import * as v from "valibot";
import { hasRepository } from "../../control/features.js";
import { cloneSourceHint, describeCloneSource, whyNotCloneSource } from "../../control/server/clone-source.js";
import { whyLeaderNotClonable } from "../../control/standby-cluster/upstream.js";
import type { ControlState } from "../../control/state/control-state.js";
import type { Member } from "../../control/state/member.js";
import { standbyLeaderOf } from "../../control/view/progress.js";
import { CommandError } from "../errors.js";
import { command } from "../requests/command.js";
import { type CommandContext, namedMember, primaryId, requireNoConflict } from "../requests/context.js";
import { checkedByHandler, nodeArg } from "../requests/schemas.js";
import { requireRestartable } from "./preflight.js";

const reinitArgs = v.object({ node: nodeArg, source: checkedByHandler<string>() });
type ReinitArgs = v.InferOutput<typeof reinitArgs>;

/** Re-clones a standby. */
export const reinit = command({
  args: reinitArgs,
  result: v.string(),
  permission: "operate",
  grantable: true,
  hasDryRun: true,
  runsOn: "namedNode",
  run: reinitNode,
});

async function reinitNode(context: CommandContext, args: ReinitArgs): Promise<string> {
  const member = namedMember(context, args.node);
  const state = context.state();
  if (member.kind === "witness") throw witness(member);
  requireNoConflict(context);
  const damaged = args.source === undefined ? await context.damagedSource?.() : null;
  if (damaged) {
    await context.acceptDamage?.();
    return `node "${member.name}" will be cloned from ${damaged}, including its damaged pages`;
  }
  if (state.standby !== undefined) return reinitInStandbyCluster(context, member, args);
  if (primaryId(state) === member.id) {
    throw new CommandError(
      "is-primary",
      `${member.name} is the primary and cannot be re-cloned`,
      "Switch over to another node first: pg_replica switchover.",
    );
  }
  requireSteady(state);
  requireServer(context, member);
  if (!(await context.primaryHealthy())) {
    throw new CommandError("no-primary", "there is no healthy primary to clone", "See pg_replica list.");
  }
  await requireRestartable(context, member);
  const source = args.source === undefined ? undefined : String(args.source);
  if (source !== undefined) await requireCloneSource(context, member.name, source);
  if (source === undefined || source === "primary" || source === context.view().primary) await requireClonable(context);
  context.recloneServer(source);
  const from = describeCloneSource(source, hasRepository(context.view()));
  return `node "${member.name}" is stopping and will be cloned from ${from}`;
}

/** The standby leader clones the upstream's primary, and any other node clones the leader. */
async function reinitInStandbyCluster(context: CommandContext, member: Member, args: ReinitArgs): Promise<string> {
  const { leader, upstream } = context.state().standby ?? {};
  if (args.source !== undefined) {
    throw new CommandError(
      "standby-cluster",
      "a standby cluster chooses the source of a re-clone itself",
      "Omit --source.",
      "22023",
    );
  }
  if (leader === member.id && upstream?.dsn === null) {
    const message = `${member.name} is the standby leader, and the upstream has no server to clone`;
    throw new CommandError("is-primary", message, "Switch over to another node first: pg_replica switchover.");
  }
  const { name = "", timeline = null, lsn = null } = standbyLeaderOf(context.view()) ?? {};
  if (leader !== member.id && timeline !== null && lsn !== null) {
    const refusal = whyLeaderNotClonable(context.state(), name, { timeline, lsn });
    if (refusal !== null) throw new CommandError("not-copyable", refusal, "Promote the other cluster first.");
  }
  requireServer(context, member);
  await requireRestartable(context, member);
  context.recloneServer();
  return `node "${member.name}" will be cloned from ${leader === member.id ? "the upstream" : "the standby leader"}`;
}

async function requireClonable(context: CommandContext): Promise<void> {
  const state = context.state();
  const primary = state.members.find(({ id }) => id === primaryId(state));
  const why = primary === undefined ? "the cluster has no primary" : await context.whyNotClonable(primary);
  if (why === null) return;
  const hint = "Nothing was changed. Correct this and try again.";
  throw new CommandError("not-copyable", `cannot clone the primary: ${why}`, hint);
}

function witness({ name }: Member): CommandError {
  return new CommandError("witness", `${name} is a witness: it has no server`, "Restart it as a service.");
}

export function requireServer(context: CommandContext, member: Member): void {
  const { name, kind } = member;
  if (kind === "witness") throw witness(member);
  if (!context.rejoining()) return;
  throw new CommandError(
    "no-server",
    `the server of ${name} is being rewound or re-cloned`,
    "Wait until pg_replica list shows it as streaming.",
  );
}

export function requireSteady(state: ControlState): void {
  if (state.phase.kind === "steady" && state.handover === null) return;
  throw new CommandError("in-progress", "a failover or switchover is in progress", "Try again when it has finished.");
}

// Checks the `source` argument of "reinit" before the server is stopped.

const noCommandSql = "SELECT 1 WHERE coalesce(current_setting('pg_replica.clone_command', true), '') = ''";

async function requireCloneSource(context: CommandContext, node: string, source: string): Promise<void> {
  const why = whyNotCloneSource(context.view(), node, source);
  if (why !== null) throw new CommandError("not-copyable", why, cloneSourceHint);
  const problem = await whyNoAnswer(context, node, source);
  if (problem !== null) {
    const message = `cannot clone from ${describeCloneSource(source, hasRepository(context.view()))}: ${problem}`;
    throw new CommandError("not-copyable", message, "Nothing was changed. Correct this, or choose another source.");
  }
  // Accept the source if the server is too damaged to answer. `prepare` then checks the setting.
  if (source !== "command" || (await context.inspect(noCommandSql).catch(() => [])).length === 0) return;
  const hint = "Set it and reload, or choose another source.";
  throw new CommandError("not-copyable", `pg_replica.clone_command is not set on node "${node}"`, hint);
}

/**
 * Returns why the source cannot be cloned, or null. The primary is not checked, because the caller does that. Nor is
 * the clone command, which cannot be tested without running it.
 */
async function whyNoAnswer(context: CommandContext, node: string, source: string): Promise<string | null> {
  const { members } = context.view();
  if (source === "primary" || source === "command") return null;
  if (source === "repository" && hasRepository(context.view())) return (await context.whyNoRepository?.()) ?? null;
  const isStreaming = (id: number) =>
    members.some((member) => member.id === id && member.role === "standby" && member.state === "streaming");
  const meant = context
    .state()
    .members.filter(({ id, name }) => name !== node && isStreaming(id) && ["standby", name].includes(source));
  const problems = await Promise.all(meant.map((member) => context.whyNotClonable(member)));
  return problems.includes(null) ? null : (problems[0] ?? null);
}
