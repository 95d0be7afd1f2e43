import { describeError } from "../control/errors.js";

/** Why the agent can not start or go on; the message says what was wrong, where, and what to do. */
export class AgentError extends Error {
  override readonly name = "AgentError";
  constructor(
    readonly code: string,
    message: string,
    readonly hint: string = "",
    options?: { readonly cause?: unknown },
  ) {
    super(message, options);
  }
}

/** A command that came in by SQL, CLI or a peer and can not be carried out; shown to whoever asked. */
export class CommandError extends Error {
  override readonly name = "CommandError";
  constructor(
    readonly code: string,
    message: string,
    readonly hint: string = "",
    /** SQLSTATE for the SQL functions: 55000 object not in prerequisite state, 22023 invalid parameter value. */
    readonly sqlstate: string = "55000",
  ) {
    super(message);
  }
}

/** What to do about it, if the error says so. */
export function hintOf(error: unknown): string {
  const hint = error !== null && typeof error === "object" && "hint" in error ? error.hint : "";
  return typeof hint === "string" ? hint : "";
}

/** Some errors have their hint at the end of the message already. */
export function describeWithHint(error: unknown): string {
  const [message, hint] = [describeError(error), hintOf(error)];
  return message.includes(hint) ? message : `${message}. ${hint}`;
}
