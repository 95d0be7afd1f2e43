/** Why a request is not answered. */

/** A query parameter that is not understood (400): ignoring it would give a health check another meaning. */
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

/** A request's body that is not taken; `status` is the answer's code. */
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
