/** The steps of a restore of the whole cluster. The work on the nodes' files is done by tasks. */

import {
  awaitHeld,
  awaitOpen,
  commitGeneration,
  gossipOf,
  nextTimeline,
  stopCluster,
} from "../../../agent/generation/steps.js";
import { onNode } from "../../../agent/steps/on-node.js";
import { type Kind, leaderOf, Obsolete, OperationError, type RunContext } from "../../../agent/steps/step.js";
import { describeError } from "../../../control/errors.js";
import { finalLsn } from "../../../control/generation/rules.js";
import { factsOf } from "../../../control/operations/progress.js";
import type { ControlState } from "../../../control/state/control-state.js";
import type { StepReport } from "../../../control/state/operations/record.js";
import { currentHolder, isElectable, memberById, whyNotElectable } from "../../../control/state/queries.js";
import { parseLsn } from "../../../control/values/lsn.js";
import { formatToken } from "../../../control/values/token.js";
import type { RejoinIntent } from "../../../lifecycle/order.js";
import type { ClusterRestorePlan } from "../state/operation.js";
import type { OwnRole, Restored } from "../tasks/types.js";

const quiet: StepReport = { messages: [], warnings: [] };
/** How long the last primary may take to stop, or be silent, before the restore goes on without its last WAL. */
const archiveWaitMs = 15_000;
/**
 * The smallest possible segment size. An archive that ends less than this before the primary's WAL counts as complete:
 * a server that archives begins a new segment for its shutdown checkpoint, and only that segment is not archived.
 */
const leastSegmentBytes = 1n << 20n;

export const restore: Kind<ClusterRestorePlan> = {
  steps: {
    check: { observe: (context, _, plan) => check(context, plan) },
    stage: { observe: (context, _, plan) => stage(context, plan) },
    stop: {
      async observe(context) {
        await stopCluster(context, { drain: { timeoutMs: null, force: true }, awaitsReplay: false, mayForce: true });
        return quiet;
      },
    },
    archive: { observe: (context, _, plan) => archive(context, plan) },
    commit: { observe: (context, _, plan) => commit(context, plan) },
    open: {
      async observe(context) {
        return { messages: [`${await awaitOpen(context)} is the primary of the restored database`], warnings: [] };
      },
    },
  },
  async rollback(context, { primary }) {
    if (primary !== null) await awaitOpen(context);
  },
};

async function check(context: RunContext, { node, source, overwrites }: ClusterRestorePlan): Promise<StepReport> {
  const state = leaderOf(context).state();
  const member = state.members.findLast(({ name }) => name === node);
  const refuse = (code: string, message: string) => new OperationError(code, message, "", true);
  if (state.standby !== undefined) throw refuse("standby-cluster", "a standby cluster cannot be restored");
  if (source.systemIdentifier !== state.systemIdentifier)
    throw refuse("bad-request", "the backup is of another database");
  if (!isElectable(member)) throw refuse("not-electable", `node "${node}" ${whyNotElectable(member)}`);
  if (overwrites) recloneOf(state, node);
  const roles = await readOwnRoles(context);
  await onNode(context, { node, name: "check", input: { roles } });
  if (roles !== null) return quiet;
  const poolers = state.poolerKeys ? ", and a proxy that was set up after it must be set up again" : "";
  const [, rotatedSuperuser] = state.credentials?.rotatedRoles ?? [];
  const password = rotatedSuperuser === undefined ? "that it had at the target" : "in the nodes' password file";
  const warning = `no server could be asked for the roles, so the superuser gets the password ${password}${poolers}`;
  return { messages: [], warnings: [warning] };
}

/** Asks the primary first. Returns null if no server answers. */
async function readOwnRoles(context: RunContext): Promise<OwnRole[] | null> {
  const roleOf = (name: string) => gossipOf(context, name)?.role;
  const names = leaderOf(context)
    .state()
    .members.map(({ name }) => name);
  for (const node of ["primary", "standby"].flatMap((role) => names.filter((name) => roleOf(name) === role))) {
    const roles = await context.call("ownRoles", { node }).catch(() => null);
    if (roles !== null) return roles as OwnRole[];
  }
  return null;
}

/** How `node` gets data again if a restore over its own fails. @throws OperationError unless it is a standby */
function recloneOf(state: ControlState, node: string): RejoinIntent {
  const { members, current, lastGranted, clusterId, systemIdentifier } = state;
  const isPrimary = [lastGranted?.holder, currentHolder(state)].some((id) => memberById(state, id ?? 0)?.name === node);
  const [source, ...candidates] = members.flatMap(({ kind, name, dsn }) =>
    kind === "data" && name !== node ? [{ node: name, dsn }] : [],
  );
  if (isPrimary || source === undefined || current === null)
    throw new OperationError(
      "is-primary",
      `cannot overwrite node "${node}": it has the primary's data`,
      "Name a standby.",
      true,
    );
  return {
    format: 1,
    method: "rebuild",
    token: formatToken(current),
    timeline: 1,
    source,
    candidates,
    node,
    clusterId,
    systemIdentifier,
    why: "a restore overwrote this node's data, and was not committed",
  };
}

async function stage(
  context: RunContext,
  { node, primary, overwrites, timeoutMs }: ClusterRestorePlan,
): Promise<StepReport> {
  const state = leaderOf(context).state();
  const { stop, members, credentials } = state;
  if (overwrites && primary !== null && finalLsn(state) === null)
    throw new OperationError(
      "no-primary",
      `the primary has not stopped cleanly, so node "${node}" keeps its data`,
      "Run the restore again.",
    );
  if (stop !== undefined) await requireHeld(context, node, timeoutMs);
  const input = {
    aboveTimeline: nextTimeline(context) - 1,
    dsn: members.findLast(({ name }) => name === node)?.dsn,
    rotatedRoles: credentials?.rotatedRoles ?? [],
    ...(overwrites && { reclone: recloneOf(state, node) }),
  };
  const facts = await onNode<Restored>(context, { node, name: "stage", input }).catch((error: unknown) => {
    if (!(error instanceof OperationError) || error.code !== "unreachable-target") throw error;
    throw new OperationError(error.code, error.message, error.hint, true);
  });
  const last = facts.lastCommitAt === null ? "" : `, after the commit at ${facts.lastCommitAt}`;
  return { messages: [`recovery ended at ${facts.forkLsn}${last}`], warnings: facts.warnings, facts };
}

function discards(why: string): OperationError {
  const hint = "The old database stays. Run the restore again to see what it would discard now.";
  return new OperationError("would-discard", `the restore would discard commits after all, because ${why}`, hint);
}

/**
 * Archives the last primary's remaining WAL, because a later restore can return only to what is in the archive. A
 * failure is only a warning, unless the plan promises to keep all commits: a restore is needed most when something has
 * failed.
 */
async function archive(context: RunContext, { source, keepsAllCommits }: ClusterRestorePlan): Promise<StepReport> {
  const state = leaderOf(context).state();
  const node = memberById(state, state.lastGranted?.holder ?? 0)?.name;
  if (node === undefined) return quiet;
  // Check that the timeline has not changed. The plan is older than the operator's confirmation, and recovery follows
  // only the plan's timeline.
  const timeline = state.promotions.findLast(({ hasOpened }) => hasOpened)?.timeline ?? source.timeline;
  if (keepsAllCommits && timeline !== source.timeline)
    throw discards(`the cluster has moved on from timeline ${source.timeline} to ${timeline}`);
  const problem = await archiveOn(context, node, finalLsn(state) !== null);
  if (problem === null) return quiet;
  const warning = `the archive may lack the last commits of "${node}": ${problem}`;
  if (keepsAllCommits) throw discards(warning);
  return { messages: [], warnings: [warning] };
}

/** Returns why the archive may lack some WAL of the last primary, or null. */
async function archiveOn(context: RunContext, node: string, isClean: boolean): Promise<string | null> {
  if (!isClean && gossipOf(context, node) === undefined) return "that node is unreachable";
  try {
    if (!(await awaitHeld(context, node, archiveWaitMs))) return "that node has not stopped";
    const { problem } = await onNode<{ problem: string | null }>(context, {
      node,
      name: "archive",
      silenceMs: archiveWaitMs,
    });
    return problem ?? (isClean ? null : "it did not shut down cleanly as the primary");
  } catch (error) {
    if (error instanceof Obsolete) throw error;
    return describeError(error);
  }
}

async function commit(context: RunContext, plan: ClusterRestorePlan): Promise<never> {
  const { node, source, timeoutMs } = plan;
  const restored = factsOf<Restored>(context.operation, "stage");
  if (restored === undefined) throw new Error("the plan has no step that restores the backup");
  const { timeline, forkLsn, endLsn } = restored;
  const last = finalLsn(leaderOf(context).state()) ?? forkLsn;
  if (plan.keepsAllCommits && parseLsn(last) - parseLsn(forkLsn) >= leastSegmentBytes)
    throw discards(`the archive ends at ${forkLsn}, and the primary's WAL at ${last}`);
  await requireHeld(context, node, timeoutMs);
  await onNode(context, { node, name: "verify", input: { endLsn } });
  return commitGeneration(context, {
    opener: node,
    holders: [node],
    keptSlots: [],
    timeline,
    forkLsn,
    endLsn,
    systemIdentifier: source.systemIdentifier,
    serverMajor: source.major,
    text: `The database was restored to ${forkLsn} on timeline ${source.timeline}, and continues on timeline ${timeline}.`,
  });
}

async function requireHeld(context: RunContext, node: string, ms: number): Promise<void> {
  if (await awaitHeld(context, node, ms)) return;
  const hint = "Check that its service is running, or choose another node with --node.";
  throw new OperationError("timeout", `node "${node}" did not stop its server and report back within ${ms} ms`, hint);
}
