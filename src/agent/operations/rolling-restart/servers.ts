/** What the steps of a rolling restart need to know about the servers. Gossip can be late, so each node is asked. */

import { completeView } from "../../../control/diagnosis/older-releases.js";
import { activeOperation, nextOperationId } from "../../../control/operations/progress.js";
import { isAutomatic } from "../../../control/server/updates.js";
import type { StepReport } from "../../../control/state/operations/record.js";
import type { RestartBaseline, RestartPlan, RestartStep } from "../../../control/state/operations/rolling-restart.js";
import type { MemberView, NodeView } from "../../../control/view/node-view.js";
import { lastIndex, streamsWithoutConnections, withoutConnectionsText } from "../../../control/view/progress.js";
import { ServerProgress } from "../../../control/view/server-progress.js";
import { isNotYet, notYet, OperationError, poll, type StepContext } from "../../steps/step.js";

export async function ownView({ call }: StepContext): Promise<NodeView> {
  return (await call("view", {})) as NodeView;
}

export async function nodeView({ call }: StepContext, node: string): Promise<NodeView> {
  return completeView((await call("nodeView", { node })) as NodeView);
}

/** Returns the members that a rolling restart covers. */
export function serversInService(view: NodeView): MemberView[] {
  return view.members.filter(({ role, maintenance }) => role !== "witness" && maintenance === undefined);
}

/** A delayed standby, which is tagged nofailover, does not stream until it has replayed the WAL that it already has. */
export function isFollowing({ state, tags }: Pick<MemberView, "state" | "tags">): boolean {
  return state === "streaming" || (state === "in recovery" && tags.nofailover);
}

/** A standby leader need not stream, because it may only have an archive to read. */
function isUp({ self, standbyCluster }: NodeView): boolean {
  if (self.state === "in recovery" && standbyCluster?.leader === self.name) return true;
  return isFollowing(self) || (self.writable && self.state !== "stopping");
}

export function awaitsTransaction({ self, members }: NodeView): boolean {
  return members.some((member) => member.id === self.id && streamsWithoutConnections(member));
}

/** PostgreSQL pauses replay if the primary has a higher limit, and only a restart resumes replay then. */
export function isPausedForRestart({ self }: NodeView): boolean {
  return self.replayPaused && self.pendingRestart;
}

/**
 * Paused replay starts no WAL receiver, and a standby does not restart by itself during an operation. The operation must
 * therefore end, or each would wait for the other.
 * @throws OperationError if an operation would wait in vain for this server to stream
 */
function requireAbleToStream({ id }: StepContext, view: NodeView): void {
  if (id === undefined || isUp(view) || view.self.state !== "in recovery" || !isPausedForRestart(view)) return;
  throw new OperationError(
    "not-streaming",
    `node "${view.self.name}" cannot stream, because its replay is paused`,
    "No further node was restarted. If the primary has a higher limit, that node now restarts by itself; otherwise resume its replay. Try again when it streams.",
  );
}

export function baselineOf(view: NodeView): RestartBaseline {
  return { startedAt: view.self.postmasterStartTime, timeline: view.self.timeline, historyIndex: lastIndex(view) };
}

/**
 * Every wait that precedes the restart of `node` checks this first, so that it ends once the plan no longer fits the cluster.
 * @throws OperationError in that case, or another error while a failover leaves it open
 */
export function requireAsPlanned(view: NodeView, node: string, { primary }: RestartPlan): void {
  const active = activeOperation(view);
  if (view.paused && active !== undefined && isAutomatic(active))
    throw new OperationError("not-ready", "the cluster was paused", 'The restart follows "pg_replica resume".', true);
  if (view.phase !== "steady") throw new Error("a failover is in progress");
  const actual = view.standbyCluster === undefined ? view.primary : null;
  if (actual !== primary) {
    throw otherPrimary(
      actual === null ? "this has become a standby cluster" : `node "${actual}" has become the primary`,
    );
  }
  if (serversInService(view).some(({ name }) => name === node)) return;
  const message = `node "${node}" has been put in maintenance or removed`;
  throw new OperationError("not-ready", message, "No further node was restarted.");
}

/**
 * The precondition for stopping a server: the plan fits the cluster, and every server is up. Returns the view of `node`.
 * @throws OperationError if it will not hold again, or another error if it may
 */
export async function requireAllUp(context: StepContext, node: string, plan: RestartPlan): Promise<NodeView> {
  const view = await ownView(context);
  requireAsPlanned(view, node, plan);
  const names = new Set(serversNeeded(view, node, plan).map(({ name }) => name));
  const views = await Promise.all([...names].map((name) => nodeView(context, name)));
  for (const other of views) requireAbleToStream(context, other);
  for (const other of views) {
    const { name, state } = other.self;
    if (awaitsTransaction(other)) throw new Error(`${name} ${withoutConnectionsText}`);
    if (!isUp(other))
      throw new Error(`${name} is ${name === plan.primary ? "not writable" : "not streaming"} (${state})`);
    // Until it has applied the start of this operation, a node could still obey a late request from the last one.
    if (context.id !== undefined && nextOperationId(other) <= context.id.operation)
      throw new Error(`${name} has not learned of this operation`);
  }
  const own = views.find(({ self }) => self.name === node);
  if (own === undefined) throw new Error(`another node answers at the address of ${node}`);
  return own;
}

/**
 * After an update, the primary restarts in place although standbys are down, because that changes no node's role.
 * This is the exception in invariant step-acts-once.
 */
function serversNeeded(view: NodeView, node: string, { primary, steps }: RestartPlan): MemberView[] {
  const active = activeOperation(view);
  const isInPlace = node === primary && steps.every(({ action }) => action === "restart");
  const skipsAbsent = isInPlace && active !== undefined && isAutomatic(active);
  return serversInService(view).filter((member) => !skipsAbsent || member.name === node || isFollowing(member));
}

/** No time counts while a standby waits for a transaction. To go on regardless could leave no standby for readers. */
export async function awaitAllUp(
  context: StepContext,
  { node }: RestartStep,
  plan: RestartPlan,
): Promise<RestartBaseline> {
  let excusedAtMs: number | null = null;
  const seen = await poll(context, { ms: plan.timeoutMs, progress: () => excusedAtMs }, async () => {
    if (serversInService(await ownView(context)).some(streamsWithoutConnections)) excusedAtMs = context.clock.now();
    return requireAllUp(context, node, plan);
  });
  if (!isNotYet(seen)) return baselineOf(seen);
  throw new OperationError(
    "not-streaming",
    `could not restart node "${node}" within ${plan.timeoutMs} ms: ${seen.why}`,
    "No further node was restarted. Bring every node back, or put it in maintenance.",
  );
}

/**
 * Waits until the server has a new start time and is up, or only awaits a transaction. Returns that node's view.
 * @param timeoutMs counts only time without progress
 * @param ask called whenever the server is seen running with its old start time
 */
export async function awaitReturn(
  context: StepContext,
  node: string,
  { startedAt, historyIndex }: Pick<RestartBaseline, "startedAt" | "historyIndex">,
  timeoutMs: number,
  ask?: () => Promise<void>,
): Promise<NodeView> {
  const progress = new ServerProgress(() => context.clock.now());
  const seen = await poll(context, { ms: timeoutMs, node, progress: progress.advancedAtMs }, async () => {
    const view = await nodeView(context, node);
    progress.note(view);
    const { state, postmasterStartTime } = view.self;
    if (postmasterStartTime !== null && postmasterStartTime !== startedAt) {
      requireAbleToStream(context, view);
      return isUp(view) || awaitsTransaction(view) ? view : notYet(`it has started and is ${state}`);
    }
    const canceled = view.history.find(
      ({ index, fact }) => index > historyIndex && fact?.kind === "canceledRestart" && fact.node === node,
    );
    if (canceled !== undefined)
      throw new OperationError("not-ready", canceled.text, "Try again with a longer --drain-timeout, or with --force.");
    if (postmasterStartTime !== null && state !== "stopping") await ask?.();
    return notYet(`it is ${state}, not restarted yet`);
  });
  if (!isNotYet(seen)) return seen;
  throw new OperationError(
    "timeout",
    `${node} did not return within ${timeoutMs} ms: ${seen.why}`,
    "No further node was restarted. Check that its service manager restarts it (Restart=always), and see its log.",
  );
}

/** @throws OperationError if the server has come back with other settings or in another role than it should */
export function restartReport(view: NodeView, before: RestartBaseline, inPlace: boolean): StepReport {
  const { self, members, primary } = view;
  if (members.find(({ id }) => id === self.id)?.config?.failed === true) {
    throw new OperationError(
      "not-ready",
      `node "${self.name}" could not start with the new settings and has returned to the last ones that worked`,
      'No further node was restarted. See that node\'s log, then correct the settings or run "pg_replica config rollback".',
    );
  }
  if (inPlace && primary !== self.name)
    throw otherPrimary(`node "${primary}" was promoted while node "${self.name}" was restarting`);
  const hasRecovered = inPlace && self.timeline !== before.timeline;
  return {
    messages: [`${self.name} was restarted${awaitsTransaction(view) ? ` and ${withoutConnectionsText}` : ""}`],
    warnings: hasRecovered
      ? [`node "${self.name}" went through recovery, which empties unlogged tables; see its log`]
      : [],
  };
}

export function otherPrimary(message: string): OperationError {
  return new OperationError("other-primary", message, "No further node was restarted. See pg_replica history.");
}
