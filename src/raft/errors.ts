/** The errors of Raft, each with a stable `code`, and the assertion that stays on in production. */

/** The Raft node, its storage or the cluster violated a safety rule. The process must stop. */
export class RaftInvariantError extends Error {
  readonly code: string = "RAFT_INVARIANT";
  override readonly name: string = "RaftInvariantError";
}

/**
 * This node's disk is older than its peers remember, so it has lost votes or acknowledged entries. It must never vote
 * or acknowledge under its ID again.
 */
export class RolledBackError extends RaftInvariantError {
  override readonly code = "RAFT_ROLLED_BACK";
  override readonly name = "RolledBackError";
  readonly hint =
    "If the other nodes have a majority, move its state directory aside, so that it joins again under a new id.";

  constructor(proof: string) {
    super(`this node's Raft state was rolled back, possibly by restoring a backup or disk snapshot: ${proof}`);
  }
}

/** A peer sent a malformed message. The caller should log and drop it, and keep running. */
export class MalformedMessageError extends Error {
  readonly code = "RAFT_MALFORMED_MESSAGE";
  override readonly name = "MalformedMessageError";
  /** Path of the offending field, such as `entries.2.term`; empty for the message as a whole. */
  readonly field: string;

  constructor(field: string, problem: string) {
    super(`malformed Raft message: ${field === "" ? "the message" : `"${field}"`} ${problem}`);
    this.field = field;
  }
}

/** A membership change that does not lead to a legal configuration. */
export class ConfigurationChangeError extends Error {
  readonly code = "RAFT_CONFIGURATION_CHANGE";
  override readonly name = "ConfigurationChangeError";
}

/** The options or the persistent state are invalid. */
export class RaftOptionsError extends Error {
  readonly code = "RAFT_OPTIONS";
  override readonly name = "RaftOptionsError";
}

/**
 * Asserts a protocol rule, also in production: stopping a node causes at most an outage, but continuing could lose
 * data.
 * @throws RaftInvariantError if `condition` is false
 */
export function invariant(condition: boolean, message: string): asserts condition {
  if (!condition) throw new RaftInvariantError(message);
}
