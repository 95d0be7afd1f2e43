/** The steps of a rolling restart. `plan.ts` puts them in order. */

import { describeUnfinishedSwitchover, switchoverTimeline } from "../../../control/diagnosis/switchover-timeline.js";
import type { HistoryEntry } from "../../../control/state/control-state.js";
import type { RestartBaseline, RestartPlan, RestartStep } from "../../../control/state/operations/rolling-restart.js";
import { compareLsn } from "../../../control/values/lsn.js";
import type { NodeView } from "../../../control/view/node-view.js";
import {
  cancellationAfter,
  cancellationHint,
  healthyPrimary,
  isRoleChangeAdvancing,
} from "../../../control/view/progress.js";
import type { PendingRestart } from "../../../postgres/observation.js";
import {
  codeOf,
  isNotYet,
  type Kind,
  notYet,
  OperationError,
  poll,
  refusalOf,
  type StepContext,
  StepRequest,
} from "../../steps/step.js";
import {
  awaitAllUp,
  awaitReturn,
  isPausedForRestart,
  nodeView,
  otherPrimary,
  ownView,
  requireAllUp,
  requireAsPlanned,
  restartReport,
} from "./servers.js";

/** The wait for replay on a standby that may be delayed on purpose. */
const delayedReplayMs = 5000;
const readSettingsMs = 5000;
const timelineLinesKept = 20;

const steps: Kind<RestartPlan, RestartBaseline>["steps"] = {
  /** A cancellation needs no work: a drain ends by itself, and a server that has begun to stop comes back. */
  restart: {
    prepare: awaitAllUp,
    async run(context, { node }, plan, baseline) {
      const inPlace = node === plan.primary;
      const request = new StepRequest(context);
      const args = { node, inPlace, timeoutMs: plan.timeoutMs, ...drainArgs(plan) };
      const ask = () => request.send("restart", args, () => requireAllUp(context, node, plan));
      const limitMs = plan.timeoutMs + (inPlace ? (plan.drain?.timeoutMs ?? 0) : 0);
      return restartReport(await awaitReturn(context, node, baseline, limitMs, ask), baseline, inPlace);
    },
  },

  /** A standby accepts a lower limit only after it has replayed the record that the primary wrote at its start. */
  awaitReplay: {
    async observe(context, { node }, plan) {
      const { primary, timeoutMs } = plan;
      const delayedUntilMs = context.clock.now() + Math.min(delayedReplayMs, timeoutMs);
      let target: string | null = null;
      let replayed: string | null = null;
      const seen = await poll(context, { ms: timeoutMs, progress: () => replayed }, async () => {
        requireAsPlanned(await ownView(context), node, plan);
        target ??= (await nodeView(context, primary ?? node)).self.flushLsn ?? "0/0";
        const view = await nodeView(context, node);
        const { self } = view;
        replayed = self.replayLsn;
        if (replayed !== null && compareLsn(replayed, target) >= 0) return self;
        // PostgreSQL pauses replay at that record if another limit has risen, and only the restart resumes it.
        if (isPausedForRestart(view)) return self;
        const mayBeDelayed = self.tags.nofailover && context.clock.now() >= delayedUntilMs;
        return mayBeDelayed ? self : notYet(`it is at ${replayed ?? "an unknown position"}`);
      });
      if (!isNotYet(seen)) return { messages: [], warnings: [] };
      throw new OperationError(
        "timeout",
        `node "${node}" did not replay the primary's restart at ${target}, and made no progress for ${timeoutMs} ms: ${seen.why}`,
        'When it has caught up, run "pg_replica restart --rolling --pending".',
      );
    },
  },

  /** The old primary restarts in order to become a standby. */
  switchover: {
    async prepare(context, step, plan) {
      const baseline = await awaitAllUp(context, step, plan);
      // Only a failed check refuses the step. An unreachable agent does not.
      await context.call("preflight", { restart: step.node }).catch((error: unknown) => {
        if (codeOf(error) === "not-ready") throw refusalOf(error);
      });
      return baseline;
    },
    async run(context, step, plan, baseline) {
      const view = await switchOver(context, step, plan, baseline.historyIndex);
      const restarted = restartReport(await awaitReturn(context, step.node, baseline, plan.timeoutMs), baseline, false);
      const promoted = `${view.primary} is the primary`;
      const timeline = switchoverTimeline(view, baseline.historyIndex).slice(0, timelineLinesKept);
      return { ...restarted, messages: [...timeline, promoted, ...restarted.messages] };
    },
    /** Once the primary has shut down, the switchover completes. */
    async cancel(context, _step, { timeoutMs }) {
      await poll(context, { ms: timeoutMs }, async () => {
        await context.call("cancelSwitchover", { step: context.id }).catch((error: unknown) => {
          if (!["no-switchover", "wrong-phase", "stale-token"].includes(codeOf(error))) throw error;
        });
        return {};
      });
    },
  },

  checkLimits: {
    async observe(context, { node }) {
      const read = async () => (await context.call("pendingRestart", { node })) as PendingRestart;
      const pending = await poll(context, { ms: readSettingsMs }, read);
      if (isNotYet(pending))
        return { messages: [], warnings: [`the limits of node "${node}" were not checked: ${pending.why}`] };
      const warnings = pending.limits.map(
        ({ name, running, configured }) =>
          `node "${node}" still runs with ${name} = ${running} instead of ${configured}; the primary must be restarted in place with the lower value first`,
      );
      return { messages: [], warnings };
    },
  },
};

export const rollingRestart: Kind<RestartPlan, RestartBaseline> = { steps };

async function switchOver(
  context: StepContext,
  { node: from, to }: RestartStep & { readonly action: "switchover" },
  plan: RestartPlan,
  afterIndex: number,
): Promise<NodeView> {
  // With `from`, a repeated request cannot move the role a second time.
  const request = new StepRequest(context, true);
  const args = { target: to, from, planned: true, warned: true, allow_data_loss: false, ...drainArgs(plan) };
  let advancedAtMs: string | null = null;
  const seen = await poll(context, { ms: plan.timeoutMs, progress: () => advancedAtMs }, async () => {
    const view = await ownView(context);
    requireNotAbandoned(context, view, afterIndex);
    if (isRoleChangeAdvancing(view)) advancedAtMs = String(context.clock.now());
    const since = view.history.filter(({ index }) => index > afterIndex);
    if (!since.some(({ kind }) => kind === "handover")) {
      await request.send("failover", args, () => requireAllUp(context, from, plan));
    } else if (lastSwitchoverEvent(since)?.kind === "begin" && view.phase === "steady" && healthyPrimary(view)) {
      return view;
    }
    return notYet(describeUnfinishedSwitchover(view));
  });
  if (!isNotYet(seen)) return seen;
  throw new OperationError(
    "timeout",
    `no new primary accepted writes within ${plan.timeoutMs} ms; last seen: ${seen.why}`,
    "It may still be in progress. See pg_replica list and pg_replica history.",
  );
}

/** @throws OperationError if the switchover has ended, and no new primary will follow from it */
function requireNotAbandoned({ leader }: StepContext, view: NodeView, afterIndex: number): void {
  const canceled = cancellationAfter(view, afterIndex);
  if (canceled !== undefined) throw new OperationError("cancelled", canceled.text, cancellationHint(canceled));
  if (view.standbyCluster !== undefined) throw otherPrimary("this has become a standby cluster");
  // Some entries, such as the removal of the candidate, drop the request without recording a cancellation.
  const state = leader?.state();
  const last = state?.handover === null ? lastSwitchoverEvent(state.history) : undefined;
  if (last?.kind === "handover" && last.index > afterIndex)
    throw new OperationError(
      "cancelled",
      "another change of the cluster ended the switchover",
      "See pg_replica history.",
    );
}

/** The order matters, because a failover just before the request may have kept the same primary. */
function lastSwitchoverEvent(history: readonly HistoryEntry[]): HistoryEntry | undefined {
  return history.findLast(({ kind }) => kind === "handover" || kind === "cancelHandover" || kind === "begin");
}

function drainArgs({ drain }: RestartPlan): object {
  if (drain === undefined) return {};
  return { drain_timeout: drain.timeoutMs === null ? null : drain.timeoutMs / 1000, force: drain.force };
}
