/** A switchover that is to happen later: kept in the log, so that it survives whoever took the order. */
import { currentHolder, isElectable, memberById, nodeName, promotionOf } from "./membership.js";
import {
  type Applied,
  accept,
  type CommandOf,
  note,
  type Place,
  refuse,
  refuseTarget,
  refuseToken,
} from "./outcome.js";
import { formatToken, tokensEqual } from "./token.js";
import type { CommandBody, ControlState } from "./types.js";

/** One that is overdue by more than this was missed, for want of a leader: nobody wants it at another time. */
const latestMs = 60_000;

/**
 * What the leader proposes when the time has come; null: nothing is due. `wallMs` is its own wall clock. A failover that is
 * under way then is waited for: it tells whether the primary stays the one that the switchover was ordered from.
 */
export function dueSwitchover({ scheduled, phase }: ControlState, wallMs: number): CommandBody | null {
  if (scheduled === undefined || wallMs < scheduled.dueMs || phase.kind !== "steady") return null;
  return { type: "startScheduled", from: scheduled.from, missed: wallMs - scheduled.dueMs > latestMs };
}

export function scheduleSwitchover(state: ControlState, command: CommandOf<"schedule">, place: Place): Applied {
  const { from, target, dueMs, due, drain } = command;
  if (!tokensEqual(from, state.current)) return refuseToken(state, "schedule", from);
  if (state.scheduled !== undefined) {
    return refuse(state, "already-scheduled", `a switchover is scheduled already, for ${state.scheduled.due}`);
  }
  const holder = currentHolder(state);
  if (target !== null && (target === holder || !isElectable(memberById(state, target))))
    return refuseTarget(state, target);
  const text = `Switchover to ${targetText(state, target)} was scheduled for ${due} by ${command.by}.`;
  const next: ControlState = { ...state, scheduled: { from, target, dueMs, due, ...(drain && { drain }) } };
  return accept(note(next, command, place, from, holder === null ? null : nodeName(state, holder), text));
}

export function cancelSchedule(state: ControlState, command: CommandOf<"unschedule">, place: Place): Applied {
  const { scheduled } = state;
  if (scheduled === undefined) return refuse(state, "not-scheduled", "no switchover is scheduled");
  const text = `The switchover that was scheduled for ${scheduled.due} was taken back by ${command.by}.`;
  return accept(note(withoutSchedule(state), command, place, scheduled.from, null, text));
}

/** The schedule goes in any case; `handover` is tried when the primary is still the one it was made for. */
export function startScheduled(
  state: ControlState,
  command: CommandOf<"startScheduled">,
  place: Place,
  handover: (state: ControlState, command: CommandOf<"handover">) => Applied,
): Applied {
  const { scheduled } = state;
  const { from, missed, atMs, by } = command;
  if (scheduled === undefined || !tokensEqual(scheduled.from, from)) {
    return refuse(state, "not-scheduled", `no switchover from ${formatToken(from)} is scheduled`);
  }
  const cleared = withoutSchedule(state);
  const drop = (why: string) => {
    const text = `The switchover that was scheduled for ${scheduled.due} was dropped: ${why}.`;
    return accept(note(cleared, command, place, from, null, text));
  };
  // Nobody could decide then, or the clocks of the nodes differ.
  if (missed) return drop(`by the clock of ${by}, which decides, that was more than a minute ago`);
  if (!tokensEqual(from, state.current)) return drop("a failover had begun");
  const { target, drain } = scheduled;
  const started = handover(cleared, { type: "handover", from, target, atMs, by, ...(drain && { drain }) });
  if (started.outcome.ok) return started;
  if (started.outcome.code !== "not-electable" || scheduled.target === null) return drop(started.outcome.message);
  // History is replicated state, so this text must match what a 0.1.0 node derives from the same entry.
  return drop(
    `${nodeName(state, scheduled.target)} can not be promoted: it is no member, holds no data, is tagged nofailover, in maintenance or the primary`,
  );
}

/**
 * A primary has opened. The order holds when it is the one that it was for, back under a new token; else nobody could carry
 * it out any more, and it would only be in the way of the next one. `dropped` says so, for history.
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

function withoutSchedule({ scheduled: _, ...state }: ControlState): ControlState {
  return state;
}

function targetText(state: ControlState, target: number | null): string {
  return target === null ? "the most advanced standby" : nodeName(state, target);
}
