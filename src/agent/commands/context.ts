/** What the commands of SQL, CLI and guests are given, and what they have in common. */

import type { Finding } from "../../control/findings.js";
import { currentHolder, isElectable, majorityOf, nodeName } from "../../control/index.js";
import { candidateHint, whyNotPromoted } from "../../control/progress.js";
import { ruleThatNeeds } from "../../control/sites/sync-set.js";
import type {
  CommandBody,
  ControlState,
  DrainOptions,
  Member,
  NodeView,
  Outcome,
  ScheduledRestart,
} from "../../control/types.js";
import type { RestartProbes } from "../../postgres/types.js";
import type { NodeId } from "../../raft/types.js";
import { CommandError } from "../errors.js";
import type { Clock } from "../runtime/clock.js";

export interface CommandContext {
  readonly clock: Clock;
  readonly view: () => NodeView;
  readonly state: () => ControlState;
  /** The holder of the current token is known to renew its lease. Takes up to a lease when it is alive and does not say so. */
  readonly primaryHealthy: () => Promise<boolean>;
  /** Its standbys can not stream from it, and its commits wait for them. Takes a lease when it is so. */
  readonly primaryStranded: () => Promise<boolean>;
  /** Returns the refusal that `submit` would give because a member is too old for the command, or null. */
  readonly refusalOf?: (command: CommandBody & { atMs: number; by: string }) => Outcome | null;
  readonly submit: (command: CommandBody) => Promise<Outcome>;
  /** Of the Raft configuration as this node knows it. */
  readonly voters: () => readonly NodeId[];
  /** Heard of within a lease, or not missed for one yet; true for this node itself. */
  readonly isAlive: (id: NodeId) => boolean;
  readonly selfId: NodeId;
  /** The local server is down, to be rewound or copied, or about to be. */
  readonly rejoining: () => boolean;
  /** Returns why this node could not take a base backup of `source`, or null. */
  readonly whyNotCopyable: (source: Member) => Promise<string | null>;
  /** Stops the local server in good order; whoever supervises it starts it again. */
  readonly restartServer: () => void;
  /** See `Switchover.drainForRestart`. */
  readonly drainForRestart?: (drain: DrainOptions | undefined, stop: () => Promise<void>) => Promise<void> | null;
  /** See `RestartInPlace`. */
  readonly inPlace: { whyNot(): string | null; plan(waitMs: number): Promise<boolean> };
  /** See `RestartSchedule`. */
  readonly restartSchedule: {
    requireEmpty(): void;
    add(restart: ScheduledRestart): Promise<void>;
    cancel(): Promise<void>;
  };
  readonly restartProbes?: RestartProbes | undefined;
  /** Has the local server read its configuration again; false: it does not run. */
  readonly reloadServer: () => Promise<boolean>;
  /** Stops the local server, to be copied from the primary before it is started again. */
  readonly rebuildServer: (source?: string) => void;
  /** Runs a read-only query on the local server. */
  readonly inspect: (text: string) => Promise<readonly unknown[]>;
  /** Runs this node's readiness checks now; see `ReadinessMonitor.check`. */
  readonly checkReadiness: (loginsTo?: readonly NodeId[]) => Promise<readonly Finding[]>;
  /** The same command, asked of another member's agent. @throws CommandError with its answer, or why there is none */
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

/** The member that `node` names. @throws CommandError when it names none */
export function namedMember(context: CommandContext, node: unknown): Member {
  const state = context.state();
  const id = resolveTarget(state, node);
  const member = state.members.find((one) => one.id === id);
  if (member !== undefined) return member;
  const names = state.members.map(({ name }) => name).join(", ");
  throw new CommandError("no-node", "no node was named", `The nodes are: ${names}.`, "22023");
}

/** The node that is the primary, or was the last one. */
export function primaryId(state: ControlState): NodeId | null {
  return currentHolder(state) ?? state.lastGranted?.holder ?? null;
}

/** What is needed before anything can be decided, by name; null: a majority is reached, its leader is being elected. */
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
  const lonely = outcome.code === "no-leader" || outcome.code === "timeout" ? noMajority(context) : null;
  if (lonely !== null) {
    const hint = "Start the missing nodes. A promotion requires a majority, even with allow_data_loss.";
    throw new CommandError(outcome.code, lonely, hint);
  }
  throw new CommandError(outcome.code, outcome.message, "See pg_replica.status() and history().");
}

/** For a switchover or failover to `target`, or to whoever is best. @throws CommandError when nobody fits */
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
  const hint = `Add a standby that does, or run "pg_replica config unset ${rule}".`;
  throw new CommandError("not-ready", `commits need node "${name}": no other standby satisfies ${rule}`, hint);
}
