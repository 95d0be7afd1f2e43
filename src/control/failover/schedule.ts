/** Scheduled switchovers. They are stored in the Raft log, so they survive the loss of any node. */

import type { ControlState } from "../state/control-state.js";
import type { CommandBody } from "../state/entries.js";
import {
  type Applied,
  accept,
  type CommandOf,
  note,
  type Place,
  refuse,
  refuseTarget,
  refuseToken,
} from "../state/outcome.js";
import type { Scheduled } from "../state/planned.js";
import { currentHolder, isElectable, memberById, nodeName, promotionOf } from "../state/queries.js";
import { tokensEqual } from "../values/token.js";

/** A scheduled operation that is overdue by more than this is dropped, because its maintenance window may have ended. */
export const latestStartMs = 60_000;

/**
 * Returns the command that starts a due switchover, or null. It waits for a running failover, which may replace the
 * primary.
 */
export function dueSwitchover({ scheduled, phase }: ControlState, wallMs: number): CommandBody | null {
  if (scheduled === undefined || wallMs < scheduled.dueMs || phase.kind !== "steady") return null;
  return { type: "startScheduled", from: scheduled.from, missed: wallMs - scheduled.dueMs > latestStartMs };
}

export function scheduleSwitchover(state: ControlState, command: CommandOf<"schedule">, place: Place): Applied {
  const { from, target, dueMs, due } = command;
  if (!tokensEqual(from, state.current)) return refuseToken(state, "schedule", from);
  if (state.scheduled !== undefined) {
    return refuse(state, "already-scheduled", `a switchover is already scheduled for ${state.scheduled.due}`);
  }
  const holder = currentHolder(state);
  if (target !== null && (target === holder || !isElectable(memberById(state, target))))
    return refuseTarget(state, target);
  const text = `Switchover to ${targetText(state, target)} was scheduled for ${due} by ${command.by}.`;
  const next: ControlState = { ...state, scheduled: { from, target, dueMs, due, ...optionsOf(command) } };
  return accept(note(next, command, place, from, holder === null ? null : nodeName(state, holder), text));
}

export function cancelSchedule(state: ControlState, command: CommandOf<"unschedule">, place: Place): Applied {
  const { scheduled } = state;
  if (scheduled === undefined) return refuse(state, "not-scheduled", "no switchover is scheduled");
  const text = `The switchover that was scheduled for ${scheduled.due} was canceled by ${command.by}.`;
  return accept(note(withoutSchedule(state), command, place, scheduled.from, null, text));
}

/** Removes the schedule, and starts the switchover if the primary is unchanged. */
export function startScheduled(
  state: ControlState,
  command: CommandOf<"startScheduled">,
  place: Place,
  handover: (state: ControlState, command: CommandOf<"handover">) => Applied,
): Applied {
  const { scheduled } = state;
  const { from, missed, atMs, by } = command;
  if (scheduled === undefined || !tokensEqual(scheduled.from, from)) {
    return refuse(state, "not-scheduled", "that switchover is no longer scheduled");
  }
  const cleared = withoutSchedule(state);
  const drop = (why: string) => {
    const text = `The switchover that was scheduled for ${scheduled.due} was dropped: ${why}.`;
    return accept(note(cleared, command, place, from, null, text));
  };
  // Drop an overdue switchover. Either there was no leader when it was due, or the nodes' clocks differ.
  if (missed) return drop(`by the clock of ${by}, which decides, that was more than a minute ago`);
  if (!tokensEqual(from, state.current)) return drop("a failover had begun");
  const started = handover(cleared, {
    type: "handover",
    from,
    target: scheduled.target,
    atMs,
    by,
    ...optionsOf(scheduled),
  });
  return started.outcome.ok ? started : drop(started.outcome.message);
}

/**
 * Keeps the schedule if the same node has opened under a new token, and drops it otherwise. `dropped` is the text for
 * history.
 */
export function followSchedule(state: ControlState): { readonly state: ControlState; readonly dropped: string } {
  const { scheduled, current } = state;
  if (scheduled === undefined || current === null || tokensEqual(scheduled.from, current))
    return { state, dropped: "" };
  if (promotionOf(state, scheduled.from)?.holder === currentHolder(state)) {
    return { state: { ...state, scheduled: { ...scheduled, from: current } }, dropped: "" };
  }
  const dropped = ` The switchover that was scheduled for ${scheduled.due} was dropped: it was to replace another primary.`;
  return { state: withoutSchedule(state), dropped };
}

function optionsOf({ drain, keepsUnloggedRows }: Scheduled): Pick<Scheduled, "drain" | "keepsUnloggedRows"> {
  return { ...(drain && { drain }), ...(keepsUnloggedRows && { keepsUnloggedRows }) };
}

function withoutSchedule({ scheduled: _, ...state }: ControlState): ControlState {
  return state;
}

function targetText(state: ControlState, target: number | null): string {
  return target === null ? "the most advanced standby" : nodeName(state, target);
}
