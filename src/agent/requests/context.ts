/** The context and shared helpers for commands from SQL, the CLI and remote clients. */

import { ruleThatNeeds } from "../../control/failover/quorum/sync-set.js";
import { conflictOf, exclusionOf } from "../../control/operations/conflict.js";
import type { ControlState } from "../../control/state/control-state.js";
import type { CommandBody, Outcome } from "../../control/state/entries.js";
import type { Member } from "../../control/state/member.js";
import type { StepId } from "../../control/state/operations/record.js";
import type { Refusal } from "../../control/state/outcome.js";
import type { DrainOptions, ScheduledRestart } from "../../control/state/planned.js";
import { currentHolder, isElectable, majorityOf, nodeName } from "../../control/state/queries.js";
import type { Finding } from "../../control/values/findings.js";
import type { NodeView } from "../../control/view/node-view.js";
import { candidateHint, whyNotPromoted } from "../../control/view/progress.js";
import type { UnloggedSurvey } from "../../postgres/server/unlogged.js";
import type { RestartProbes } from "../../postgres/types.js";
import type { NodeId } from "../../raft/types.js";
import { CommandError } from "../errors.js";
import type { Clock } from "../runtime/clock.js";

export interface CommandContext {
  readonly clock: Clock;
  readonly view: () => NodeView;
  readonly state: () => ControlState;
  /** True after the agent's start until its log is known to be current, for at most one lease. */
  readonly isCatchingUp: () => boolean;
  /** See `StateCheck.confirm`. */
  readonly confirmState?: () => Promise<boolean>;
  /**
   * True if the current holder is known to renew its lease. Waits up to one lease if it is alive but has not reported
   * that.
   */
  readonly primaryHealthy: () => Promise<boolean>;
  /** True if commits wait for standbys that cannot stream from the primary. Confirming this takes up to one lease. */
  readonly primaryStranded: () => Promise<boolean>;
  /** Returns the refusal that `submit` would give because a member is too old for the command, or null. */
  readonly refusalOf?: (command: CommandBody & { atMs: number; by: string }) => Outcome | null;
  readonly submit: (command: CommandBody) => Promise<Outcome>;
  /** The voters in this node's Raft configuration. */
  readonly voters: () => readonly NodeId[];
  /** True unless the member has been silent for a whole lease period. Always true for this node. */
  readonly isAlive: (id: NodeId) => boolean;
  readonly selfId: NodeId;
  /** True if the local server is stopping or stopped for a rewind or re-clone. */
  readonly rejoining: () => boolean;
  /** Returns why this node could not take a base backup of `source`, or null. */
  readonly whyNotClonable: (source: Member) => Promise<string | null>;
  /** Returns why this node cannot read the backup repository, or null. */
  readonly whyNoRepository?: (() => Promise<string | null>) | undefined;
  /** Shuts the local server down cleanly so that its service manager restarts it. */
  readonly restartServer: () => void;
  /** See `Switchover.drainForRestart`. */
  readonly drainForRestart?: (
    drain: DrainOptions | undefined,
    stop: () => Promise<void>,
    check: () => void,
  ) => Promise<void> | null;
  /** See `RestartInPlace`. */
  readonly inPlace: {
    whyNot(): string | null;
    plan(waitMs: number, survey: UnloggedSurvey | null): Promise<boolean>;
    cancel(): void;
    surveyUnlogged(): Promise<UnloggedSurvey>;
  };
  /** See `RestartSchedule`. */
  readonly restartSchedule: {
    requireEmpty(): void;
    add(restart: ScheduledRestart): Promise<void>;
    cancel(): Promise<void>;
  };
  readonly restartProbes?: RestartProbes | undefined;
  readonly replacedPrograms?: () => Promise<readonly string[]>;
  /** Signals the local server to reload its configuration. Returns false if it is not running. */
  readonly reloadServer: () => Promise<boolean>;
  /** Stops the local server so that it is re-cloned before its next start. */
  readonly recloneServer: (source?: string) => void;
  /** The node whose damaged pages keep this node, which has no usable data, from being cloned; otherwise null. */
  readonly damagedSource?: () => Promise<string | null>;
  /** Lets `prepare` copy those pages. */
  readonly acceptDamage?: () => Promise<void>;
  /** Runs a read-only query on the local server. */
  readonly inspect: (text: string) => Promise<readonly unknown[]>;
  /** Runs this node's readiness checks now; see `ReadinessMonitor.check`. */
  readonly checkReadiness: (loginsTo?: readonly NodeId[]) => Promise<readonly Finding[]>;
  /** Runs a command on another member's agent. @throws CommandError if that agent rejects it or is unreachable */
  readonly askMember: (member: Member, command: string, args: Args) => Promise<unknown>;
}

export type Args = Readonly<Record<string, unknown>>;

export function resolveTarget(state: ControlState, target: unknown): NodeId | null {
  if (target === undefined || target === null || target === "") return null;
  const named = state.members.filter((member) => member.name === target).sort((a, b) => b.id - a.id);
  const [newest] = named;
  if (newest !== undefined) return newest.id;
  const names = state.members.map((member) => member.name).join(", ");
  throw new CommandError("unknown-node", `there is no node "${String(target)}"`, `The nodes are: ${names}.`, "22023");
}

export function targetName(state: ControlState, target: NodeId | null): string {
  return target === null ? "the most advanced standby" : nodeName(state, target);
}

/** Returns the member that `node` names. @throws CommandError if there is none */
export function namedMember(context: CommandContext, node: unknown): Member {
  const state = context.state();
  const id = resolveTarget(state, node);
  const member = state.members.find((member) => member.id === id);
  if (member !== undefined) return member;
  const names = state.members.map(({ name }) => name).join(", ");
  throw new CommandError("no-node", "no node was named", `The nodes are: ${names}.`, "22023");
}

/** Returns the current or most recent primary. */
export function primaryId(state: ControlState): NodeId | null {
  return state.standby === undefined ? (currentHolder(state) ?? state.lastGranted?.holder ?? null) : null;
}

/** Describes which nodes must return to form a majority. Returns null if a majority is reachable. */
export function noMajority({ state, voters, isAlive }: CommandContext): string | null {
  const named = (ids: readonly NodeId[]) => ids.map((id) => nodeName(state(), id)).join(", ");
  const alive = voters().filter(isAlive);
  const missing = voters().filter((id) => !isAlive(id));
  const needed = majorityOf(voters().length) - alive.length;
  if (needed <= 0) return null;
  return (
    `no majority of the members is reachable: of ${named(voters())}, only ${named(alive)} can be reached, ` +
    `and at least ${needed} of ${named(missing)} must come back before anything can be decided`
  );
}

export function accepted(context: CommandContext, outcome: Outcome): void {
  if (outcome.ok) return;
  const missing = outcome.code === "no-leader" || outcome.code === "timeout" ? noMajority(context) : null;
  if (missing !== null) {
    const hint = "Start the missing nodes. A promotion requires a majority, even with allow_data_loss.";
    throw new CommandError(outcome.code, missing, hint);
  }
  throw new CommandError(outcome.code, outcome.message, "See pg_replica.status() and history().");
}

/** Checks that `target`, or any other node if it is null, can be promoted. @throws CommandError */
export function requireCandidate(state: ControlState, holder: NodeId | null, target: NodeId | null): void {
  const others = state.members.filter(({ id }) => id !== holder);
  if (!others.some(isElectable)) {
    throw new CommandError(
      "no-candidate",
      "there is no other node that may become primary",
      "Add a standby, or make an existing one eligible; pg_replica list shows tags and maintenance.",
    );
  }
  const named = others.find(({ id }) => id === target);
  const why = named === undefined ? null : whyNotPromoted(named);
  if (named === undefined || why === null) return;
  throw new CommandError(
    "not-electable",
    `${named.name} may not become primary: ${why}`,
    candidateHint(named),
    "22023",
  );
}

/** @throws CommandError if a quorum rule would never let this standby leave the synchronous set */
export function requireDispensable(state: ControlState, { id, name }: Member): void {
  const rule = ruleThatNeeds(state, id);
  if (rule === null) return;
  const hint = `Add a standby that does, or run "pg_replica config set ${rule}=off".`;
  throw new CommandError("not-ready", `commits need node "${name}": no other standby satisfies ${rule}`, hint);
}

/**
 * Every command that stops a server or moves the primary role as planned calls this.
 * @param step the step of an operation that makes the request, if any
 */
export function requireNoConflict(context: CommandContext, step?: StepId): void {
  refuseConflict(context, conflictOf(context.state(), step), step);
}

/** See `exclusionOf`. */
export function requireNoOperation(context: CommandContext): void {
  refuseConflict(context, exclusionOf(context.state()));
}

function refuseConflict({ view }: CommandContext, conflict: Refusal | null, step?: StepId): void {
  // Without a majority, an operation can neither end nor be canceled, and a restart may be what brings the majority back.
  if (conflict === null || (step === undefined && !view().quorum)) return;
  const hint = step === undefined ? "Wait for it with pg_replica operation show --wait, or cancel it." : "";
  throw new CommandError(conflict.code, conflict.message, hint);
}

/** Describes who has sent a command, for the record of an operation. */
export function requester({ state, selfId }: CommandContext, user: string | undefined): string {
  return `${user ?? "an operator"} on node ${nodeName(state(), selfId)}`;
}

export function requireCaughtUp(context: CommandContext): void {
  if (!context.isCatchingUp()) return;
  throw new CommandError("starting", "this node has not caught up with its cluster yet", "Try again.");
}

/** Refuses a request that was meant for another primary. */
export function requirePrimary(expected: unknown, actual: string | undefined): void {
  if (typeof expected !== "string" || expected === actual) return;
  throw new CommandError(
    "other-primary",
    `${expected} is not the primary: the primary is ${actual ?? "unknown"}`,
    "See pg_replica.status().",
  );
}
