/**
 * The state machine that the Raft log is applied to. The agent uses the control state; the Raft benchmark has a smaller
 * one.
 */

import { decodeCommand, decodeState, encodeCommand, encodeState } from "../../control/consensus/codec.js";
import { applyCommand } from "../../control/consensus/state.js";
import type { ControlState } from "../../control/state/control-state.js";
import { emptyControlState } from "../../control/state/control-state.js";
import type { Command, Outcome } from "../../control/state/entries.js";
import type { LogIndex, Term } from "../../raft/types.js";

/** Pure: the same entries in the same order give the same state on every node. */
export interface StateMachine<State, Input> {
  readonly empty: State;
  /** @throws ControlError if `input` is not a valid command */
  encode(input: Input): Uint8Array;
  apply(
    state: State,
    data: Uint8Array,
    place: { readonly term: Term; readonly index: LogIndex },
  ): { readonly state: State; readonly outcome: Outcome };
  /** `save` and `load` convert the state to and from a snapshot. */
  save(state: State): Uint8Array;
  load(data: Uint8Array): State;
}

export const controlMachine: StateMachine<ControlState, Command> = {
  empty: emptyControlState(),
  encode: encodeCommand,
  apply: (state, data, place) => applyCommand(state, decodeCommand(data), place),
  save: encodeState,
  load: decodeState,
};
