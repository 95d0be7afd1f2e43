/**
 * Validates peer input. It either becomes a well-formed {@link Message}, or is rejected with the name of the invalid
 * field (R53, R61). The result consists of new objects, and shares only payload bytes with the input.
 */
import * as v from "valibot";
import { configurationProblem, freezeConfiguration } from "./configuration.js";
import { MalformedMessageError } from "./errors.js";
import { messages } from "./shapes.js";
import type { Entry, Message, Snapshot } from "./types.js";

/** The type is looked up, because `v.variant` builds an error for each case that it passes. */
const byType = new Map<unknown, v.GenericSchema<unknown, Message>>(Object.entries(messages));
const unknownType = v.object({ type: v.never() }) as unknown as v.GenericSchema<unknown, never>;
const anyMessage = v.lazy((value) => byType.get((value as { type?: unknown } | null)?.type) ?? unknownType);

/**
 * Checks that `value` is a message of the protocol and gives it back as one. Its entries and snapshot are frozen.
 *
 * @param value What the transport decoded; payloads must be `Uint8Array`s already.
 * @throws MalformedMessageError naming the first field that is wrong.
 */
export function validateMessage(value: unknown): Message {
  const result = v.safeParse(anyMessage, value, { abortEarly: true });
  // Valibot's message quotes the value, with which a peer could flood the log.
  if (!result.success) throw new MalformedMessageError(v.getDotPath(result.issues[0]) ?? "", "is missing or invalid");
  const message = result.output;
  if (message.from === message.to) throw new MalformedMessageError("to", `is the sender, node ${message.from}, itself`);
  if (message.type === "AppendEntries") return { ...message, entries: entriesOf(message) };
  if (message.type !== "InstallSnapshot") return message;
  if (message.snapshot.term > message.term)
    throw new MalformedMessageError("snapshot.term", "is past the message's term");
  return { ...message, snapshot: frozen(message.snapshot, "snapshot") };
}

function entriesOf({ term, prevIndex, prevTerm, entries }: Extract<Message, { type: "AppendEntries" }>): Entry[] {
  if (prevTerm > term) throw new MalformedMessageError("prevTerm", `${prevTerm} is past the message's term`);
  return entries.map((entry, i) => {
    const at = `entries.${i}`;
    const [index, lastTerm] = [prevIndex + 1 + i, entries[i - 1]?.term ?? prevTerm];
    if (entry.index !== index)
      throw new MalformedMessageError(`${at}.index`, `is ${entry.index}, but ${index} follows`);
    if (entry.term < lastTerm || entry.term > term)
      throw new MalformedMessageError(`${at}.term`, `is ${entry.term}, not within ${lastTerm}..${term}`);
    return frozen(entry, at);
  });
}

function frozen<T extends Entry | Snapshot>(value: T, at: string): T {
  if (!("config" in value)) return Object.freeze<object>(value) as T;
  const problem = configurationProblem(value.config);
  if (problem !== null) throw new MalformedMessageError(`${at}.config`, problem);
  return Object.freeze<object>({ ...value, config: freezeConfiguration(value.config) }) as T;
}
