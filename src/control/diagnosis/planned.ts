/**
 * Tells planned work from a failure: a restart, a switchover, `reinit`, a join, a restore and a major upgrade. Work that fails or
 * stops advancing is no longer excused, and is reported like any other failure. The result is only shown; nothing decides on it.
 */

import type { Millis } from "../../raft/types.js";
import { activeOperation, currentStep, describeStatus, isPastReturn, operationName } from "../operations/progress.js";
import { operationFindings, operationsView } from "../operations/view.js";
import type { HeardGossip } from "../peers/heard.js";
import type { ControlState, HistoryEntry } from "../state/control-state.js";
import { definitionOf } from "../state/operations/kinds.js";
import type { Operation } from "../state/operations/record.js";
import type { MemberView, NodeView } from "../view/node-view.js";
import { healthyPrimary } from "../view/progress.js";

interface PlannedInput {
  readonly state: ControlState;
  readonly gossip: HeardGossip;
  readonly nowMs: Millis;
  readonly wallMs: Millis;
}

/** How long planned work may go without a sign of progress. One percent of a large re-clone takes longer. */
const patienceMs: Millis = 30_000;
const clonePatienceMs: Millis = 600_000;
/** The time for a standby to connect to a primary that has just opened. */
const reconnectMs: Millis = 10_000;

const stopTexts = {
  restart: "is restarting",
  switchover: "is restarting as a standby for a switchover",
  reinit: "is being re-cloned on request",
} as const;

/** Adds `planned` to the view and to its members. */
export function withPlannedWork(view: NodeView, input: PlannedInput): NodeView {
  if (healthyPrimary(view) !== undefined && view.members.every(isUp)) return view;
  const operation = advancingOperation(input);
  const members = view.members.map((member) => {
    const planned = isUp(member) ? null : plannedOn(member, operation, input);
    return planned === null ? member : { ...member, planned };
  });
  const planned = healthyPrimary(view) === undefined ? whyNoPrimary({ ...view, members }, operation, input) : null;
  return { ...view, members, ...(planned !== null && { planned }) };
}

function isUp({ role, state }: MemberView): boolean {
  return role === "primary" || state === "streaming" || (role === "witness" && state === "running");
}

function advancingOperation({ state, wallMs }: PlannedInput): Operation | undefined {
  const operation = activeOperation(state);
  const isSound = operation?.failure === undefined && operationFindings(operationsView(state, wallMs)).length === 0;
  return isSound ? operation : undefined;
}

function plannedOn(member: MemberView, operation: Operation | undefined, input: PlannedInput): string | null {
  const { state, gossip, nowMs, wallMs } = input;
  const isSilent = (member.lastSeenMs ?? Infinity) > state.leaseMs;
  const isRejoining = member.state === "rejoining";
  if (operation !== undefined && replacesDatabase(operation, state) && !isSilent) {
    if (isClusterDown(input) || isRejoining || member.held !== undefined || member.state === "starting")
      return `is down for ${operationName(operation)}`;
  }
  const stop = gossip.get(member.id)?.plannedStop;
  if (stop !== undefined && nowMs - stop.advancedAtMs < (isRejoining ? clonePatienceMs : patienceMs))
    return stopTexts[stop.purpose];
  // The restarted node itself has only the operation to go by.
  const step = operation?.plan.kind === "rollingRestart" && operation.baseline ? currentStep(operation) : undefined;
  if (step?.node === member.name && (step.action === "restart" || step.action === "switchover"))
    return stopTexts[step.action];

  const isRecent = (entry: HistoryEntry | undefined, limitMs: Millis) => wallMs - (entry?.atMs ?? -Infinity) < limitMs;
  const isComing = member.lastSeenMs === null || member.state === "starting" || member.state === "in recovery";
  const joined = state.history.findLast(({ kind, node }) => kind === "addMember" && node === member.name);
  if (member.raftRole === "learner" && isComing && isRecent(joined, patienceMs)) return "is joining the cluster";
  const change = lastChange(state);
  // The former primary's next agent does not know why its server was stopped.
  const hasHandedOver = isSwitchover(change) && change[0]?.node === member.name;
  if (hasHandedOver && member.state === "starting" && isRecent(change.at(-1), patienceMs)) return stopTexts.switchover;
  const isAfterPlan = isSwitchover(change) || change.at(-1)?.kind === "claimRestart";
  const reconnects = member.state === "in recovery" && state.phase.kind === "steady" && isAfterPlan;
  return reconnects && isRecent(change.at(-1), reconnectMs) ? "is reconnecting to the primary" : null;
}

function whyNoPrimary(view: NodeView, operation: Operation | undefined, input: PlannedInput): string | null {
  const { state, wallMs } = input;
  if (operation !== undefined && replacesDatabase(operation, state) && isClusterDown(input))
    return `${operationName(operation)} ${describeStatus(operation)}`;
  const change = lastChange(state);
  const isAdvancing = view.promotionAdvances || wallMs - (change.at(-1)?.atMs ?? 0) < patienceMs;
  if (state.phase.kind !== "steady") return isSwitchover(change) && isAdvancing ? switchoverText : null;
  const leader = view.members.findLast(({ name }) => name === (view.standbyCluster?.leader ?? view.primary));
  if (leader?.planned === undefined || leader.role === "standby") {
    // The new primary's gossip can arrive a moment after the entry that says that it has opened.
    const hasJustOpened = leader?.role === "promoting" && isSwitchover(change) && isAdvancing;
    return hasJustOpened ? switchoverText : null;
  }
  return state.handover === null ? `${leader.name} ${leader.planned}` : switchoverText;
}

const switchoverText = "a switchover is in progress";

/** True for a restore or a major upgrade, from the moment at which it stops the cluster. */
function replacesDatabase(operation: Operation, { stop }: ControlState): boolean {
  return definitionOf(operation.plan).stagesData === true && (stop !== undefined || isPastReturn(operation));
}

/** The cluster is down from its stop until a moment after the primary has started on the new database. */
function isClusterDown({ state, wallMs }: PlannedInput): boolean {
  const [first, next] = lastChange(state);
  const isOpening = next === undefined || (next.kind === "claimRestart" && wallMs - next.atMs < patienceMs);
  return state.stop !== undefined || (first?.kind === "commitGeneration" && isOpening);
}

const firstKinds = ["handover", "cancelHandover", "permitRestart", "commitGeneration"];
const laterKinds = ["release", "begin", "promote", "grant", "marked", "opened", "claimRestart"];

/** The entries of the newest change or restart of the primary, which may be unfinished. */
function lastChange({ history }: ControlState): HistoryEntry[] {
  const entries = history.filter(({ kind }) => firstKinds.includes(kind) || laterKinds.includes(kind));
  const isOver = (entry?: HistoryEntry) => entry?.kind === "opened" || entry?.kind === "claimRestart";
  const start = entries.findLastIndex(({ kind }, at) => firstKinds.includes(kind) || isOver(entries[at - 1]));
  return entries.slice(Math.max(0, start));
}

/** A switchover becomes a failover if the primary fails before it steps down, or if a second election is needed. */
function isSwitchover(change: readonly HistoryEntry[]): boolean {
  const kinds = change.map(({ kind }) => kind);
  return kinds[0] === "handover" && kinds[1] === "release" && kinds.indexOf("begin") === kinds.lastIndexOf("begin");
}
