/** An invalid control-plane value. `code` is stable; the message says what is wrong and where. */
export class ControlError extends Error {
  readonly code: "bad-token" | "bad-lsn" | "bad-command" | "bad-state";

  constructor(code: ControlError["code"], message: string) {
    super(message);
    this.name = "ControlError";
    this.code = code;
  }
}

/** The message of anything that was thrown. A failed connection to several addresses has only its inner errors. */
export function describeError(error: unknown): string {
  if (!(error instanceof Error)) return String(error);
  if (error.message === "" && error instanceof AggregateError) return error.errors.map(describeError).join("; ");
  return error.message || error.name;
}
