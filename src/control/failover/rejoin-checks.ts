/**
 * Decides what must hold before a server is stopped for a rejoin, which can delete its data. The agent makes the checks in
 * the order of the rules. The first that fails ends the attempt, and a later pass of the reconciler tries again.
 */

import type { Millis } from "../../raft/types.js";
import { tokensEqual } from "../values/token.js";
import type { NodeAction, NodeInput } from "./decisions.js";

export type RejoinAction = Extract<NodeAction, { type: "rejoin" }>;

export interface RejoinInput {
  readonly action: Pick<RejoinAction, "token" | "method" | "hold" | "unpromotedOn" | "otherSources">;
  readonly state: Pick<NodeInput["state"], "current" | "phase">;
  /** True if an operator's `reinit` is pending. */
  readonly isRecloneAsked: boolean;
  /** True if `prepare` abandoned a rejoin under the same token before this agent started. */
  readonly wasGivenUp: boolean;
  /** True if the rejoin that `prepare` abandoned got as far as a re-clone. */
  readonly hasRecloneFailed: boolean;
  readonly uptimeMs: Millis;
}

/** Delay after a rejoin that found no source, because each attempt stops the server. */
const retryRejoinMs = 10_000;
/**
 * If a rewind and the re-clone that replaced it both failed, the next attempt waits until a re-clone is possible. After this
 * long it runs anyway, because the cause of the failed rewind may have been fixed.
 */
const retryRewindMs = 300_000;

/** Each rule says whether its check is required. */
const rules = {
  // 1. The source must not be suspected of damage, because this node may have the last good data
  // (`../server/last-copy.ts`).
  "trusted-source": (input) => isGuarded(input) && !isAwaited(input),
  // A re-clone also needs the facts behind that verdict to be current. A rewind does not wait for them, because a bug in the
  // checks would then leave every former primary out of the cluster.
  "known-facts": (input) => isGuarded(input) && needsReclone(input),
  // 2. A retry must wait. This check always fails, so the attempt is put off for as long as the rule applies.
  "retry-delay": (input) => isRetry(input) && input.uptimeMs < retryRejoinMs,
  // If `prepare` gave up because it could not keep the diverged WAL, that copy must succeed first.
  "kept-wal": (input) => isRetry(input) && !isRequested(input),
  // 3. Neither node may lack a volume, unless an operator asked for the re-clone.
  volumes: ({ isRecloneAsked }) => !isRecloneAsked,

  // 4. The source must accept a login as the primary. Without a source, stopping the server would only disconnect its
  // readers. A standby cluster, which sets `otherSources`, has just checked its source, and that source need not be a
  // primary.
  "source-is-primary": (input) => !input.action.otherSources && logsIn(input),
  // For a restart, the source need only listen. While the primary is down, the server would be just as stuck
  // afterwards. A chosen node that never left recovery is told to rewind, and needs no source.
  "source-listens": (input) => !input.action.otherSources && !logsIn(input) && input.action.method !== "rewind",
  // After a failed re-clone, the cause of the failure must be gone. Until then, the server keeps serving readers.
  "source-can-be-cloned": (input) => isRetry(input) && needsReclone(input),

  // 5. Standbys re-clone one at a time.
  turn: (input) => isGuarded(input) && needsReclone(input),
} satisfies Record<string, (input: RejoinInput) => boolean>;

export type RejoinCheck = keyof typeof rules;

export function checksBeforeRejoin(input: RejoinInput): RejoinCheck[] {
  return (Object.keys(rules) as RejoinCheck[]).filter((check) => rules[check](input));
}

/** True if a failover or a reinit has arrived since the action was decided, so that the next pass must decide again. */
export function isSuperseded({ action, state, isRecloneAsked }: RejoinInput): boolean {
  if (!tokensEqual(state.current, action.token)) return true;
  return isRecloneAsked && action.method !== "rebuild" && state.phase.kind === "steady";
}

export function isRetry({ wasGivenUp, isRecloneAsked }: RejoinInput): boolean {
  return wasGivenUp && !isRecloneAsked;
}

/** True if an operator has agreed to the loss of this node's data, by `reinit` or by starting a restore or upgrade. */
export function isRequested({ action, isRecloneAsked }: RejoinInput): boolean {
  return isRecloneAsked || action.hold !== undefined;
}

export function needsReclone({ action, hasRecloneFailed, uptimeMs }: RejoinInput): boolean {
  return action.method === "rebuild" || (hasRecloneFailed && uptimeMs < retryRewindMs);
}

/**
 * True if the rejoin is automatic and may discard data. A restart discards nothing, unless `prepare` finds the data
 * damaged and turns to a re-clone.
 */
function isGuarded(input: RejoinInput): boolean {
  if (isRequested(input)) return false;
  return input.action.method !== "restart" || (isRetry(input) && input.hasRecloneFailed);
}

/**
 * True for a rewind before the new primary has opened, which skips the check of the source. In quorum mode, that
 * primary may need this standby in order to open, and until then no command could release the node.
 */
function isAwaited({ action, state }: RejoinInput): boolean {
  return action.method === "rewind" && state.phase.kind !== "steady";
}

/**
 * True if the rejoin logs in to its source, as a rewind or a re-clone does. A restart must not wait for a primary that
 * has no free connection.
 */
function logsIn(input: RejoinInput): boolean {
  return isRetry(input) || input.action.unpromotedOn === undefined;
}
