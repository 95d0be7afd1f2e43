/** Keeps planned work from flashing alarms. Pure. */
import type { PageState } from "../http/page-model.js";
import { memberTone, pill, readinessTone } from "./layout.js";

/** As long as the nodes excuse a restart. */
const patienceMs = 30_000;

/** True if the node that sent this last state was about to restart, so that its silence is no alarm yet. */
export function isExpectedSilence({ node, primary, planned, switchover, members }: PageState, ageMs: number): boolean {
  const isLeaving = node === primary && (planned ?? switchover) !== undefined;
  const isRestarting = members.some((member) => member.name === node && member.planned !== undefined);
  return (isLeaving || isRestarting) && ageMs < patienceMs;
}

function isPlanned({ planned, switchover, members }: PageState): boolean {
  return (planned ?? switchover) !== undefined || members.some((member) => member.planned !== undefined);
}

function isAlarming(state: PageState): boolean {
  return [pill(state).tone, readinessTone(state.readiness), ...state.members.map(memberTone)].includes("bad");
}

/**
 * Around a switchover or a restart, each node briefly knows too little: the Raft leadership moves, and an agent that has just
 * started has heard from nobody. Such states look like failures, so a new alarm is then shown only once it has lasted for a lease.
 */
export class AlarmDelay {
  #plannedAtMs = Number.NEGATIVE_INFINITY;
  #alarmSinceMs: number | null = null;

  /** Call for each state. Returns true if the page should keep showing the previous one. */
  holdsBack(state: PageState, nowMs: number): boolean {
    if (isAlarming(state)) {
      this.#alarmSinceMs ??= nowMs;
      const isNearPlan = nowMs - this.#plannedAtMs < patienceMs;
      // A pause is no passing state, and whoever has asked for it waits to see it.
      return isNearPlan && !state.paused && nowMs - this.#alarmSinceMs < state.leaseMs;
    }
    this.#alarmSinceMs = null;
    if (isPlanned(state)) this.#plannedAtMs = nowMs;
    return false;
  }
}
