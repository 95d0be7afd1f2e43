/** Applies the commands that record slots and archive progress. */
import { type Applied, accept, type CommandOf, note, type Place, refuse, refuseToken } from "../outcome.js";
import { tokensEqual } from "../token.js";
import type { ControlState } from "../types.js";

/** The version check rejects a delayed proposal, whose catalog rows the primary may have released since. */
export function recordSlots(state: ControlState, command: CommandOf<"recordSlots">, place: Place): Applied {
  const { token, record, text } = command;
  if (!tokensEqual(state.current, token)) return refuseToken(state, command.type, token);
  if (record.version !== (state.slots?.version ?? 0) + 1) {
    return refuse(state, "stale-version", "the recorded replication slots have changed in the meantime");
  }
  const next = { ...state, slots: record };
  return accept(text === "" ? next : note(next, command, place, token, command.by, text));
}

export function recordArchive(state: ControlState, { type, token, record }: CommandOf<"recordArchive">): Applied {
  if (!tokensEqual(state.current, token)) return refuseToken(state, type, token);
  const { archive: _previous, ...rest } = state;
  return accept(record === null ? rest : { ...rest, archive: record });
}
