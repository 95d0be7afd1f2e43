/** The steps of a major upgrade (docs/internals/major-upgrade.md). The work on the nodes' files is done by tasks. */

import { awaitHeld, awaitOpen, commitGeneration, nextTimeline, stopCluster } from "../../../agent/generation/steps.js";
import { withTimeout } from "../../../agent/runtime/clock.js";
import { onNode } from "../../../agent/steps/on-node.js";
import { type Kind, leaderOf, Obsolete, OperationError, type RunContext } from "../../../agent/steps/step.js";
import { describeError } from "../../../control/errors.js";
import { factsOf } from "../../../control/operations/progress.js";
import type { ControlState } from "../../../control/state/control-state.js";
import type { StepReport } from "../../../control/state/operations/record.js";
import { currentHolder, memberById, nodeName, whyNotElectable } from "../../../control/state/queries.js";
import type { UpgradePlan } from "../state/operation.js";
import type { Chores, Converted } from "../tasks/types.js";

/** `pausedMs` adds up the steps since the stop, each by the clock of the leader that completed it. */
type ConvertFacts = Converted & { readonly pausedMs: number };
type DistributeFacts = { readonly staged: readonly string[] };

/** How long a node may be silent while the servers are down, or take to stop. */
const silenceMs = 10_000;
/** How long the statistics may keep clients waiting. */
const sampleMs = 2000;

const quiet: StepReport = { messages: [], warnings: [] };

export const majorUpgrade: Kind<UpgradePlan> = {
  steps: {
    prepare: { observe: (context, _, plan) => prepare(context, plan) },
    stop: { observe: (context, _, plan) => stop(context, plan) },
    convert: { observe: (context, _, plan) => convert(context, plan) },
    distribute: { observe: (context, _, plan) => distribute(context, plan) },
    commit: { observe: (context, _, plan) => commit(context, plan) },
    open: {
      async observe(context, _, { to }) {
        return { messages: [`PostgreSQL ${to} accepts writes on ${await awaitOpen(context)}`], warnings: [] };
      },
    },
    sample: { observe: sample },
    extensions: { observe: (context) => runMaintenance(context, "extensions") },
    statistics: { observe: (context) => runMaintenance(context, "statistics") },
  },
  async rollback(context) {
    await awaitOpen(context);
  },
};

function requireAsPlanned(state: ControlState, { from, to, primary }: UpgradePlan): void {
  const refuse = (code: string, message: string) => new OperationError(code, message, "See pg_replica list.", true);
  if (state.standby !== undefined) throw refuse("standby-cluster", "a standby cluster cannot be upgraded");
  if (state.serverMajor !== from || to <= from)
    throw refuse(
      "bad-request",
      `the cluster runs PostgreSQL ${state.serverMajor}, and cannot go from ${from} to ${to}`,
    );
  if (nodeName(state, currentHolder(state) ?? 0) !== primary)
    throw refuse("other-primary", `node "${primary}" is no longer the primary`);
  const why = whyNotElectable(memberById(state, currentHolder(state) ?? 0));
  if (why !== null) throw refuse("not-electable", `node "${primary}" cannot be the new version's primary: it ${why}`);
}

function primaryAddress(context: RunContext, { primary }: UpgradePlan): string | undefined {
  return leaderOf(context)
    .state()
    .members.findLast(({ name }) => name === primary)?.address;
}

async function prepare(context: RunContext, plan: UpgradePlan): Promise<StepReport> {
  requireAsPlanned(leaderOf(context).state(), plan);
  const input = { address: primaryAddress(context, plan) };
  const on = (node: string) => onNode(context, { node, name: "prepare", input });
  // Prepare the primary first, because a standby can flush its buffers only after replaying a new checkpoint.
  await on(plan.primary);
  await Promise.all(plan.standbys.map(on));
  return quiet;
}

async function stop(context: RunContext, plan: UpgradePlan): Promise<StepReport> {
  const state = leaderOf(context).state();
  if (state.stop === undefined) requireAsPlanned(state, plan);
  const stopped = await stopCluster(context, {
    ...(plan.drain && { drain: plan.drain }),
    awaitsReplay: true,
    mayForce: false,
  });
  if (stopped.primary === plan.primary && stopped.shutdownLsn !== null) return quiet;
  throw new OperationError("no-primary", `node "${plan.primary}" did not shut down cleanly`, "See its log.");
}

class PauseTooLong extends OperationError {
  constructor({ pauseLimitMs }: UpgradePlan) {
    const message = `the pause has reached its limit of ${pauseLimitMs / 1000} s`;
    super("timeout", message, "Allow a longer one with --max-pause.");
  }
}

/** Fails when the pause has reached its limit. The task ends with the step. */
async function inTime<T>(context: RunContext, plan: UpgradePlan, pausedMs: number, work: Promise<T>): Promise<T> {
  const done = await withTimeout(
    context.clock,
    Math.max(0, plan.pauseLimitMs - pausedMs),
    work.then((result) => ({ result })),
  );
  if (done === undefined) throw new PauseTooLong(plan);
  return done.result;
}

async function onHeldNode<T extends Converted>(
  context: RunContext,
  node: string,
  name: string,
  input: object,
): Promise<T> {
  if (!(await awaitHeld(context, node, silenceMs + context.operation.plan.timeoutMs)))
    throw new OperationError("timeout", `node "${node}" has not stopped`, "See its log.");
  return onNode<T>(context, { node, name, input: { ...input }, silenceMs });
}

async function convert(context: RunContext, plan: UpgradePlan): Promise<StepReport> {
  const startedMs = context.clock.now();
  const work = onHeldNode(context, plan.primary, "convert", { timeline: nextTimeline(context) });
  const converted = await inTime(context, plan, 0, work);
  const facts: ConvertFacts = { ...converted, pausedMs: Math.round(context.clock.now() - startedMs) };
  return { ...quiet, facts };
}

function convertFacts({ operation }: RunContext): ConvertFacts {
  const facts = factsOf<ConvertFacts>(operation, "convert");
  if (facts === undefined) throw new Error("the plan has no step that runs pg_upgrade");
  return facts;
}

/**
 * Stages the upgraded data on the standbys. One that fails or is late is left out if the operator allows that, unless
 * the primary would then have the only copy.
 */
async function distribute(context: RunContext, plan: UpgradePlan): Promise<StepReport> {
  const { systemIdentifier, carriedSlots, pausedMs } = convertFacts(context);
  const input = { systemIdentifier, carriedSlots, address: primaryAddress(context, plan) };
  let isLate = false;
  const stage = async (node: string) => {
    try {
      if (!(await inTime(context, plan, pausedMs, awaitHeld(context, node, silenceMs)))) return "it has not stopped";
      await inTime(context, plan, pausedMs, onNode(context, { node, name: "stage", input, silenceMs }));
      return null;
    } catch (error) {
      if (error instanceof Obsolete) throw error;
      isLate ||= error instanceof PauseTooLong;
      return describeError(error).replace(`node "${node}": `, "");
    }
  };
  const problems = await Promise.all(plan.standbys.map(stage));
  const facts: DistributeFacts = { staged: plan.standbys.filter((_, at) => problems[at] === null) };
  if (facts.staged.length === 0) {
    if (isLate) throw new PauseTooLong(plan);
    const causes = plan.standbys.map((node, at) => `node "${node}": ${problems[at]}`).join("; ");
    const hint = "Correct that. To go on with a single copy, stop the standbys and add --allow-reclone.";
    throw new OperationError("not-ready", `no standby could be upgraded: ${causes}`, hint);
  }
  const failed = problems.findIndex((problem) => problem !== null);
  if (plan.needsAllStandbys && failed >= 0) {
    if (isLate) throw new PauseTooLong(plan);
    const message = `node "${plan.standbys[failed]}" could not be upgraded: ${problems[failed]}`;
    throw new OperationError("not-ready", message, "Correct that, or add --allow-reclone.");
  }
  const warnings = plan.standbys.flatMap((node, at) =>
    problems[at] === null ? [] : [`node "${node}" will be cloned again: ${problems[at]}`],
  );
  return { messages: [], warnings, facts };
}

/** Refuses if too few synchronous standbys were upgraded, because every commit would then wait for a re-clone. */
function requireDurable(state: ControlState, staged: readonly string[]): void {
  const { members, acks } = state.durability;
  const ready = members.filter((id) => staged.includes(nodeName(state, id))).length;
  if (ready >= acks) return;
  const message = `commits need ${acks} of the synchronous standbys, but ${ready} could be upgraded`;
  throw new OperationError("not-ready", message, "See the warnings in pg_replica operation show.");
}

async function commit(context: RunContext, plan: UpgradePlan): Promise<StepReport> {
  const { systemIdentifier, timeline, forkLsn, endLsn, carriedSlots } = convertFacts(context);
  const { staged = [] } = factsOf<DistributeFacts>(context.operation, "distribute") ?? {};
  requireDurable(leaderOf(context).state(), staged);
  // Check that the primary is still there. Its loss also makes the standbys fail, and
  // its copy would then be the only one.
  await context.call("nodeView", { node: plan.primary }).catch((error: unknown) => {
    throw new OperationError("no-primary", `the primary was lost: ${describeError(error)}`, "See its log.");
  });
  await commitGeneration(context, {
    opener: plan.primary,
    holders: [plan.primary, ...staged],
    keptSlots: carriedSlots,
    systemIdentifier,
    serverMajor: plan.to,
    timeline,
    forkLsn,
    endLsn,
    text: `The cluster was upgraded from PostgreSQL ${plan.from} to ${plan.to}.`,
  });
  return quiet;
}

/**
 * Gathers quick statistics within a time limit. Clients are waiting, so a failure is not retried. The last step covers
 * it.
 */
async function sample(context: RunContext): Promise<StepReport> {
  const state = leaderOf(context).state();
  const order = { node: nodeName(state, currentHolder(state) ?? 0), name: "sample", input: { limitMs: sampleMs } };
  const work = onNode(context, { ...order, silenceMs: sampleMs }).catch(() => undefined);
  await withTimeout(context.clock, 2 * sampleMs, work);
  return quiet;
}

/** Runs a maintenance task on the current primary. After a failover, the retry runs on the new one. */
async function runMaintenance(context: RunContext, name: "extensions" | "statistics"): Promise<StepReport> {
  return onNode<Chores>(context, { node: await awaitOpen(context), name, silenceMs });
}
