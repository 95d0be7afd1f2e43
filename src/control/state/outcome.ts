/** The outcome of applying a command: accepted with a history entry, or refused without any change. */

import type { LogIndex, NodeId, Term } from "../../raft/types.js";
import type { Token } from "../values/token.js";
import type { ControlState } from "./control-state.js";
import type { Command, Outcome } from "./entries.js";
import { withFact } from "./older-formats.js";
import type { Loss } from "./promotion.js";
import { memberById, showToken, whyNotElectable } from "./queries.js";

const historyKept = 200;

/** The command's position in the log. */
export interface Place {
  readonly term: Term;
  readonly index: LogIndex;
}

export interface Applied {
  readonly state: ControlState;
  readonly outcome: Outcome;
}

export type CommandOf<K extends Command["type"]> = Extract<Command, { type: K }>;
export type Refusal = Extract<Outcome, { ok: false }>;

export function note(
  state: ControlState,
  command: Command,
  place: Place,
  token: Token | null,
  node: string | null,
  text: string,
): ControlState {
  const fact = "fact" in command && { fact: command.fact };
  const entry = withFact({ index: place.index, atMs: command.atMs, kind: command.type, token, node, text, ...fact });
  return { ...state, history: [...state.history, entry].slice(-historyKept) };
}

/** Like `note`, but attaches `loss`, if any, to the history entry. */
export function noteLoss(
  state: ControlState,
  command: CommandOf<"promote" | "loss">,
  place: Place,
  node: string | null,
  text: string,
  loss: Loss | undefined,
): ControlState {
  const noted = note(state, command, place, command.token, node, text);
  const last = noted.history.at(-1);
  if (loss === undefined || last === undefined) return noted;
  return { ...noted, history: [...noted.history.slice(0, -1), { ...last, loss }] };
}

export function accept(state: ControlState, outcome: Outcome = { ok: true }): Applied {
  return { state, outcome };
}

export function refusal(code: string, message: string): Refusal {
  return { ok: false, code, message };
}

export function refuse(state: ControlState, code: string, message: string): Applied {
  return { state, outcome: refusal(code, message) };
}

export function refuseToken(state: ControlState, what: string, token: Token | null): Applied {
  return { state, outcome: staleToken(state, what, token) };
}

export function staleToken(state: ControlState, what: string, token: Token | null): Refusal {
  const message = `${what} names token ${showToken(token)}, but the current token is ${showToken(state.current)}`;
  return refusal("stale-token", message);
}

export function refusePhase(state: ControlState, what: Command["type"]): Applied {
  return { state, outcome: wrongPhase(state, what) };
}

export function wrongPhase(state: ControlState, what: Command["type"]): Refusal {
  const needs: Partial<Record<Command["type"], string>> = {
    promote: "recruit",
    grant: "promoted",
    marked: "granted",
    opened: "granted",
    amendRecruit: "recruit",
    beginSetChange: "granted or steady",
    settleSetChange: "granted or steady",
    handover: "steady",
    demoteCluster: "steady",
  };
  return refusal("wrong-phase", `${what} needs phase ${needs[what]}, but the phase is ${state.phase.kind}`);
}

export function refuseUnknown(state: ControlState, id: NodeId): Applied {
  return refuse(state, "unknown-member", `no member has id ${id}`);
}

export function refuseTarget(state: ControlState, id: NodeId): Applied {
  const member = memberById(state, id);
  const name = member === undefined ? id : `"${member.name}"`;
  const cause = whyNotElectable(member) ?? "is already the primary";
  return refuse(state, "not-electable", `cannot promote node ${name}: it ${cause}`);
}

export function refuseLease(state: ControlState, leaseMs: number, minimumLeaseMs: number): Applied {
  return refuse(state, "bad-lease", `a lease of ${leaseMs} ms is too short; the minimum is ${minimumLeaseMs} ms`);
}
