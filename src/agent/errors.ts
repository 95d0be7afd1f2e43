import { describeError } from "../control/errors.js";

/** An error that prevents the agent from starting or continuing. It states the problem, its location and the remedy. */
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

/** The failure of a command from SQL, the CLI or a peer. It is shown to the caller. */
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

/** Returns the error's hint, or "" if it has none. */
export function hintOf(error: unknown): string {
  const hint = error !== null && typeof error === "object" && "hint" in error ? error.hint : "";
  return typeof hint === "string" ? hint : "";
}

/** Appends the hint unless the message already contains it. */
export function describeWithHint(error: unknown): string {
  const [message, hint] = [describeError(error), hintOf(error)];
  return message.includes(hint) ? message : `${message}. ${hint}`;
}
