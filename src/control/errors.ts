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
  if (error.name === "ValiError" && "issues" in error) return describeIssues(error.issues as readonly SchemaIssue[]);
  if (error.message === "" && error instanceof AggregateError) return error.errors.map(describeError).join("; ");
  return error.message || error.name;
}

/** The part of a valibot issue that locates it. */
interface SchemaIssue {
  readonly path?: ReadonlyArray<{ readonly key: unknown }> | undefined;
}

/** Names the first invalid field. The validator's own message would quote the value, which can be a secret. */
export function describeIssues([issue]: readonly SchemaIssue[]): string {
  const path = issue?.path?.map(({ key }) => String(key)).join(".");
  return path ? `field "${path.slice(0, 100)}" is missing or invalid` : "it has an unexpected structure";
}
