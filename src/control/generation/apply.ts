/** The log entries that stop the cluster and commit a new generation. */
import type { NodeId } from "../../raft/types.js";
import { promotedIn } from "../durability/rules.js";
import { recordStep } from "../operations/apply.js";
import { staleStep } from "../operations/conflict.js";
import { activeOperation, currentStep, isAtStep, isPastReturn, operationName } from "../operations/progress.js";
import type { ControlState } from "../state/control-state.js";
import { tokenAt } from "../state/control-state.js";
import type { Durability } from "../state/durability.js";
import type { Command } from "../state/entries.js";
import { definitionOf } from "../state/operations/kinds.js";
import type { Operation, StepId } from "../state/operations/record.js";
import { type Applied, accept, type CommandOf, note, type Place, refuse, refuseTarget } from "../state/outcome.js";
import { isElectable, memberById, nodeName, promotionsKept } from "../state/queries.js";
import type { SlotRecord } from "../state/retention.js";
import { hasStoppedWriting } from "./rules.js";

/**
 * The commands that are refused while the cluster is stopped. Each could start a primary, or change what the staged
 * data was prepared for.
 */
const needsRunningCluster: ReadonlySet<Command["type"]> = new Set([
  ...(["begin", "promote", "grant", "claimRestart", "handover", "startScheduled"] as const),
  ...(["demoteCluster", "setUpstream", "beginSetChange", "removeMember", "maintenance", "configure"] as const),
]);

/** Returns null unless the command must wait until the stop has ended. */
export function refuseWhileStopped(state: ControlState, { type }: Command): Applied | null {
  if (state.stop === undefined || !needsRunningCluster.has(type)) return null;
  return refuse(state, "in-progress", `operation ${state.stop.operation} has stopped the cluster`);
}

/** The operation of `step`, if that is running and has yet to commit its data. */
function stagingOperation(state: ControlState, step: StepId): Operation | undefined {
  const active = activeOperation(state);
  if (active?.status !== "running" || !isAtStep(active, step)) return undefined;
  return definitionOf(active.plan).stagesData && !isPastReturn(active) ? active : undefined;
}

export function stopCluster(state: ControlState, command: CommandOf<"stopCluster">, place: Place): Applied {
  const { step, drain, awaitsReplay, isForced } = command;
  const operation = stagingOperation(state, step);
  if (operation === undefined) return { state, outcome: staleStep(step) };
  if (state.stop !== undefined) {
    return accept(isForced && !state.stop.isForced ? { ...state, stop: { ...state.stop, isForced } } : state);
  }
  const stop = { operation: operation.id, ...(drain && { drain }), awaitsReplay, isForced, hasLeaseEnded: false };
  const text = `The cluster stops for ${operationName(operation)}.`;
  return accept(note({ ...state, stop, handover: null }, command, place, null, null, text));
}

export function leaseEnded(state: ControlState, { operation }: CommandOf<"leaseEnded">): Applied {
  const { stop } = state;
  if (stop?.operation !== operation || !stop.isForced) {
    return refuse(state, "wrong-phase", `operation ${operation} is not waiting for a lease to end`);
  }
  return accept({ ...state, stop: { ...stop, hasLeaseEnded: true } });
}

/**
 * The point of no return. The resulting state is that of a cluster whose primary, the opener, has shut down cleanly for a
 * restart in place, so the ordinary rules start it or elect another holder. Enforces invariant old-generation-is-dead.
 */
export function commitGeneration(state: ControlState, command: CommandOf<"commitGeneration">, place: Place): Applied {
  const { step, opener, holders, systemIdentifier, serverMajor, timeline, forkLsn, endLsn, text } = command;
  const operation = stagingOperation(state, step);
  if (operation === undefined || currentStep(operation)?.action !== definitionOf(operation.plan).pointOfNoReturn) {
    return { state, outcome: staleStep(step) };
  }
  if (!hasStoppedWriting(state)) return refuse(state, "wrong-phase", "the last primary may still accept writes");
  if (!holders.includes(opener) || !isElectable(memberById(state, opener))) return refuseTarget(state, opener);
  if (state.promotions.some((promotion) => (promotion.timeline ?? 0) >= timeline)) {
    return refuse(state, "bad-request", `timeline ${timeline} is not above those that the cluster has had`);
  }
  const token = tokenAt(state, place);
  const first = { token, parent: null, holder: opener, timeline, forkLsn, hasOpened: true };
  const { stop: _stop, scheduled: _scheduled, collations: _collations, archive, slots, durability, ...kept } = state;
  const next: ControlState = {
    ...kept,
    systemIdentifier,
    serverMajor,
    generation: { number: (state.generation?.number ?? 1) + 1, token, operation: operation.id, holders, endLsn },
    phase: { kind: "steady" },
    current: token,
    promotions: [...state.promotions, first].slice(-promotionsKept),
    lastGranted: { token, holder: opener },
    leaseCeilingMs: state.leaseMs,
    restartPermit: { token, shutdownLsn: endLsn, claim: null },
    // The guarantee is suspended only if the opener has to enter the set.
    durability: onlyHolders(
      promotedIn(durability, opener, !durability.members.includes(opener)) ?? durability,
      holders,
    ),
    leaving: state.leaving.filter((id) => id !== opener),
    // Start archiving at the new timeline. The lower ones are in the archive already, and this data has only
    // placeholders for some of their histories.
    ...(archive && {
      archive: { fromLsn: systemIdentifier === state.systemIdentifier ? forkLsn : endLsn, fromTimeline: timeline },
    }),
    ...(slots && { slots: withoutPositions(slots, command.keptSlots) }),
  };
  const noted = note(next, command, place, token, nodeName(state, opener), text);
  const { atMs, by } = command;
  return recordStep(noted, { type: "completeStep", step, report: { messages: [], warnings: [] }, atMs, by }, place);
}

/**
 * Reduces the synchronous set to the nodes that have the new data, if they can supply the acknowledgements. Any other
 * member reports no position, so an election could not do without the opener. The set may shrink at once, because
 * nothing has been acknowledged in the new generation.
 */
function onlyHolders(durability: Durability, holders: readonly NodeId[]): Durability {
  const { members, acks, target, version } = durability;
  const kept = members.filter((id) => holders.includes(id));
  if (target !== null || kept.length <= acks || kept.length === members.length) return durability;
  return { ...durability, version: version + 1, members: kept };
}

/**
 * Clears the recorded slots, whose positions mean nothing in the new data, and lists the logical ones that were not
 * kept as lost. The new primary records the slots that it has.
 */
function withoutPositions({ version, slots, native, lost }: SlotRecord, kept: readonly string[]): SlotRecord {
  const logical = [...slots.flatMap(({ name, logical }) => (logical === undefined ? [] : [name])), ...native];
  const gone = logical.filter((name) => !kept.includes(name));
  return { version: version + 1, slots: [], native: [], lost: [...new Set([...lost, ...gone])] };
}
