/** An error from the local server. The codes are stable. */
export type ServerErrorCode =
  /** The connection was refused, hung or rejected. */
  | "SERVER_UNREACHABLE"
  /** The server did not answer in time; the connection was destroyed. */
  | "SERVER_DEADLINE"
  /** The server refused a statement; `sqlState` says why. */
  | "SERVER_STATEMENT"
  /** The server is not in the state that the call needs. */
  | "SERVER_STATE"
  /** The standby was not pointed at that primary, because it cannot follow it yet or must be evaluated again. */
  | "NOT_POINTED"
  /** It could not be verified in time that streaming had stopped. */
  | "PLEDGE_NOT_PROVEN"
  /** Still in recovery when the deadline passed. */
  | "PROMOTION_NOT_DONE"
  /** A list of synchronous standbys was set, but is not known to have taken effect. */
  | "SYNC_LIST_NOT_PROVEN"
  /** The data already carry a newer token. */
  | "MARKER_OUTDATED"
  /** postmaster.pid or pg_control has unexpected content. */
  | "SERVER_PROCESS";

export class ServerError extends Error {
  override readonly name = "ServerError";
  readonly sqlState: string | null;
  constructor(
    readonly code: ServerErrorCode,
    message: string,
    options: { readonly sqlState?: string | null; readonly cause?: unknown } = {},
  ) {
    super(message, options.cause === undefined ? {} : { cause: options.cause });
    this.sqlState = options.sqlState ?? null;
  }
}

/** cannot_connect_now: the server is starting up or shutting down. */
export const rejectingState = "57P03";

export function hasSqlState(error: unknown, sqlState: string): boolean {
  return error instanceof ServerError && error.sqlState === sqlState;
}
