/** Errors that reject an HTTP request. */

/** An invalid query parameter (400). Ignoring it would change the meaning of a health check. */
export class QueryError extends Error {
  override readonly name = "QueryError";
  readonly code = "bad-parameter";
  constructor(
    readonly parameter: string,
    message: string,
  ) {
    super(message);
  }
}

/** A rejected request body. `status` is the HTTP status of the response. */
export class BodyError extends Error {
  override readonly name = "BodyError";
  readonly code = "bad-body";
  constructor(
    readonly status: 400 | 408 | 412 | 413,
    message: string,
  ) {
    super(message);
  }
}
