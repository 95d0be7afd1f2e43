/**
 * Encodes commands and the replicated state as JSON. Both directions are validated, because an entry that cannot be
 * decoded would halt every node that applies it.
 */

import * as v from "valibot";
import { ControlError, describeError } from "../errors.js";
import { featureEntries, stateFeatures } from "../features.js";
import { type ControlState, coreStateSchema } from "../state/control-state.js";
import { type Command, coreEntries } from "../state/entries.js";
import { withFact, withStorableFacts } from "../state/older-formats.js";
import * as s from "../values/schema.js";

/** @throws ControlError `bad-command` if the command does not match its type */
export function encodeCommand(command: Command): Uint8Array {
  return toBytes(checked(commandSchema, command, "bad-command"));
}

/** @throws ControlError `bad-command`. */
export function decodeCommand(data: Uint8Array): Command {
  return checked(commandSchema, fromBytes(data, "bad-command"), "bad-command");
}

/** Reads only the type of a command, without checking the rest. @throws ControlError `bad-command`. */
export function decodeCommandType(data: Uint8Array): string {
  return String((fromBytes(data, "bad-command") as { readonly type?: unknown } | null)?.type);
}

/** The state for a Raft snapshot; equal states give equal bytes. @throws ControlError `bad-state`. */
export function encodeState(state: ControlState): Uint8Array {
  return toBytes(checked(stateSchema, withStorableFacts(state), "bad-state"));
}

/** @throws ControlError `bad-state`. */
export function decodeState(data: Uint8Array): ControlState {
  const state = checked(stateSchema, fromBytes(data, "bad-state"), "bad-state");
  return { ...state, history: state.history.map(withFact) };
}

export const commandSchema = v.lazy(
  stateFeatures.derive(() => {
    const added = Object.entries(featureEntries()).map(([type, { fields }]) => [type, fields] as const);
    const commands = [...Object.entries(coreEntries), ...added].map(([type, fields]) =>
      s.object({ atMs: s.millis, by: s.text, type: v.literal(type), ...fields }),
    );
    return s.variant("type", commands) as s.Schema<Command>;
  }),
);

const stateSchema = v.lazy(
  stateFeatures.derive(() => {
    const addedAfter = (name: string) =>
      stateFeatures.parts.flatMap(({ field }) =>
        field?.after === name ? [[field.name, s.optional(field.schema)]] : [],
      );
    const fields = Object.entries(coreStateSchema.entries).flatMap((field) => [field, ...addedAfter(field[0])]);
    return s.object(Object.fromEntries(fields)) as unknown as s.Schema<ControlState>;
  }),
);

function checked<T>(schema: s.Schema<T>, value: unknown, code: "bad-command" | "bad-state"): T {
  try {
    return s.parse(schema, value);
  } catch (error) {
    if (!(error instanceof s.Mismatch)) throw error;
    throw new ControlError(code, `${code === "bad-command" ? "command" : "cluster state"}: ${error.message}`);
  }
}

function toBytes(value: unknown): Uint8Array {
  return new TextEncoder().encode(JSON.stringify(value));
}

const utf8 = new TextDecoder("utf-8", { fatal: true });

function fromBytes(data: Uint8Array, code: "bad-command" | "bad-state"): unknown {
  try {
    return JSON.parse(utf8.decode(data));
  } catch (error) {
    const why = describeError(error);
    throw new ControlError(code, `${data.length} bytes are not JSON: ${why}`);
  }
}
