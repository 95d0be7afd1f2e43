/**
 * Quorum mode: which nodes must flush a commit before it is acknowledged, and how many positions an election must read
 * to find it. Let S be the set (which includes the primary), N its size and k the number of standby acknowledgements.
 * Every acknowledged commit is on k + 1 nodes of S, so any N - k nodes include one of them.
 *
 * For example, take S = {db1, db2, db3} and k = 1. A commit is on db1 and on one standby. If db1 is lost, an election
 * needs the positions of both db2 and db3, because either may be the only standby that has the commit.
 */

import type { NodeId } from "../../raft/types.js";
import type { ControlState } from "../state/control-state.js";
import type { Durability, SyncList, SyncSet } from "../state/durability.js";
import { noDurability } from "../state/durability.js";
import type { Member } from "../state/member.js";
import {
  type Applied,
  accept,
  type CommandOf,
  note,
  type Place,
  type Refusal,
  refusal,
  refuse,
  staleToken,
  wrongPhase,
} from "../state/outcome.js";
import { currentHolder, isElectable, majorityOf, memberById, nodeName, whyNotElectable } from "../state/queries.js";
import { tokensEqual } from "../values/token.js";

/** True once a set is committed. Elections use it from then on, even before its guarantee is in force. */
export function hasSet(durability: Durability): boolean {
  return durability.members.length > 0;
}

/**
 * Returns k for a set, chosen so that a majority of the voters suffices for an election. It is at least 1 and at most
 * the number of standbys. Safety depends only on reading N - k positions, not on this choice.
 */
export function acksFor(voters: readonly NodeId[], members: readonly NodeId[]): number {
  if (members.length <= 1) return 0;
  const without = voters.filter((id) => !members.includes(id)).length;
  const readable = majorityOf(voters.length) - without;
  return Math.min(members.length - 1, Math.max(1, members.length - readable));
}

/** How many positions of the set an election needs. */
export function neededPositions({ members, acks }: SyncSet): number {
  return members.length - acks;
}

/** Whether a standby may be in the set. A node that is never promoted must not hold the only copy of a commit. */
export function canSync(member: Member | undefined): member is Member {
  return isElectable(member) && !member.tags.nosync;
}

/** Returns the list that the primary must have in force. During a change, this is the target's list. */
export function wantedList(durability: Durability, primary: NodeId): SyncList {
  const { members, acks } = durability.target ?? durability;
  return { members: members.filter((id) => id !== primary), acks };
}

export function sameSet(a: SyncSet, b: SyncSet): boolean {
  return (
    a.acks === b.acks && a.members.length === b.members.length && a.members.every((id, at) => id === b.members[at])
  );
}

/**
 * True if the node must not be removed, because it is in the set and there is no writable primary. It may be the only
 * candidate left, because others may have lost WAL in a rejoin. Removing it would not help, since N does not change.
 */
export function isNeeded(state: ControlState, id: NodeId): boolean {
  if (state.phase.kind === "steady" || !state.durability.members.includes(id)) return false;
  return !isReplaced(state, id);
}

/** Whether a newer disk has joined under the same name. The old ID can never return, even if it is still a member. */
export function isReplaced({ members }: ControlState, id: NodeId): boolean {
  const name = members.find((member) => member.id === id)?.name;
  return members.some((other) => other.name === name && other.id > id);
}

/**
 * Returns the set after `node` is promoted, or null if the node is outside the set and data loss was not accepted.
 * Enforces invariant primary-in-set.
 */
export function promotedIn(durability: Durability, node: NodeId, allowDataLoss: boolean): Durability | null {
  if (!hasSet(durability)) return durability;
  const isMember = durability.members.includes(node);
  if (!isMember && !allowDataLoss) return null;
  // Cancel a pending change that excludes the new primary, which must always be in its set. The union of both sets
  // remains.
  const target = durability.target?.members.includes(node) === true ? durability.target : null;
  const inForce = allowDataLoss ? null : durability.inForce;
  const isSame = isMember && target === durability.target && inForce === durability.inForce;
  if (isSame) return durability;
  const members = union(durability.members, [node]);
  return { ...durability, version: durability.version + 1, members, target, inForce };
}

/** True if a choice of asynchronous mode is not on record yet, and every member could read that record. */
export function canRecordChoice({ durability, protocol = 0 }: ControlState): boolean {
  return protocol >= 6 && !durability.isChosen;
}

/** The record of a new cluster. Asynchronous mode is never the default, so its founder has chosen it. */
export function firstDurability(mode: Durability["mode"]): Durability {
  return { ...noDurability, mode, ...(mode === "async" && { isChosen: true }) };
}

/** Forgets the set, and keeps the mode. */
export function withoutSet({ mode, isChosen, version }: Durability): Durability {
  return { ...noDurability, mode, ...(isChosen && { isChosen }), version: version + 1 };
}

export function durabilityMode(state: ControlState, command: CommandOf<"durabilityMode">, place: Place): Applied {
  const { mode } = command;
  const isChosen = mode === "async" && (canRecordChoice(state) || state.durability.isChosen);
  if (state.durability.mode === mode) {
    return accept(isChosen ? { ...state, durability: { ...state.durability, isChosen } } : state);
  }
  const { isChosen: _, ...before } = state.durability;
  const version = before.version + 1;
  const durability =
    mode === "async" ? { ...noDurability, ...(isChosen && { isChosen }), version } : { ...before, mode, version };
  const next: ControlState = { ...state, durability };
  const text =
    mode === "async"
      ? `Asynchronous mode was requested by ${command.by}. Commits acknowledged from now on may be lost in a failover.`
      : `Quorum mode was requested by ${command.by}. It takes effect when the standbys have caught up.`;
  return accept(note(next, command, place, null, null, text));
}

/**
 * Begins a change of the set. Until the change is settled, elections must cover commits that were acknowledged under
 * either set, so they use the union of the members and the smaller k.
 *
 * For example, while {db1, db2} with k = 1 changes to {db1, db3} with k = 1, an election needs two positions of the
 * three.
 * Enforces invariant set-change-covers-both.
 */
export function changingTo(durability: Durability, target: SyncSet): Durability {
  const isFirst = !hasSet(durability);
  return {
    ...durability,
    version: durability.version + 1,
    members: union(durability.members, target.members),
    acks: isFirst ? target.acks : Math.min(durability.acks, target.acks),
    target,
  };
}

export function beginSetChange(state: ControlState, command: CommandOf<"beginSetChange">, place: Place): Applied {
  const wrong = checkSetChangeAllowed(state, command) ?? checkProposedSet(state, command);
  if (wrong !== null) return { state, outcome: wrong };
  const next = { ...state, durability: changingTo(state.durability, { members: command.members, acks: command.acks }) };
  return accept(note(next, command, place, command.token, null, command.text), { ok: true, token: command.token });
}

export function settleSetChange(state: ControlState, command: CommandOf<"settleSetChange">, place: Place): Applied {
  const { token, lsn } = command;
  const wrong = checkSetChangeAllowed(state, command);
  if (wrong !== null) return { state, outcome: wrong };
  const { durability } = state;
  const { target } = durability;
  if (target === null) {
    return refuse(state, "no-set-change", "settleSetChange: no change of the synchronous set is under way");
  }
  const { members, acks } = target;
  const inForce = durability.inForce ?? { token, lsn };
  const next: ControlState = {
    ...state,
    durability: { ...durability, version: durability.version + 1, members, acks, target: null, inForce },
  };
  const begins = durability.inForce === null ? " Quorum mode is in force from now on." : "";
  const text = `Commits wait for ${describeSet(state, target)}.${begins}`;
  return accept(note(next, command, place, token, null, text), { ok: true, token });
}

function checkSetChangeAllowed(
  state: ControlState,
  command: CommandOf<"beginSetChange"> | CommandOf<"settleSetChange">,
): Refusal | null {
  const { durability } = state;
  const { token, version, type } = command;
  if (!tokensEqual(token, state.current)) return staleToken(state, type, token);
  if (state.phase.kind !== "granted" && state.phase.kind !== "steady") return wrongPhase(state, type);
  if (durability.mode !== "quorum") return refusal("wrong-mode", `${type}: the cluster is in asynchronous mode`);
  if (durability.version !== version) {
    const message = `${type} is for version ${version} of the synchronous set, which is at ${durability.version}`;
    return refusal("stale-version", message);
  }
  return null;
}

/** Enforces invariant primary-in-set. */
function checkProposedSet(
  state: ControlState,
  { members, acks, despiteTags }: CommandOf<"beginSetChange">,
): Refusal | null {
  const holder = currentHolder(state);
  if (holder === null || !members.includes(holder)) {
    return refusal("bad-set", "the primary must be in the synchronous set");
  }
  if (members.some((id, at) => at > 0 && id <= (members[at - 1] as number))) {
    return refusal("bad-set", `the ids of the synchronous set must be in ascending order: ${members.join(", ")}`);
  }
  const mayEnter = (member: Member | undefined) => (despiteTags ? member?.kind === "data" : canSync(member));
  const unfit = members.find((id) => id !== holder && !mayEnter(memberById(state, id)));
  if (unfit !== undefined) {
    const cause = whyNotElectable(memberById(state, unfit)) ?? "is tagged nosync";
    return refusal("bad-set", `${nodeName(state, unfit)} cannot be in the synchronous set: it ${cause}`);
  }
  const isFit = members.length === 1 ? acks === 0 : acks >= 1 && acks < members.length;
  return isFit ? null : refusal("bad-set", `${acks} acknowledgements do not fit a set of ${members.length}`);
}

/** Describes a set for messages, for example as "1 of b, c besides the primary a". */
export function describeSet(state: ControlState, { members, acks }: SyncSet): string {
  const holder = currentHolder(state);
  const others = members.filter((id) => id !== holder).map((id) => nodeName(state, id));
  const primary = holder === null ? "the primary" : `the primary ${nodeName(state, holder)}`;
  if (acks === 0) return `${primary} alone`;
  return `${acks} of ${others.join(", ")} besides ${primary}`;
}

function union(a: readonly NodeId[], b: readonly NodeId[]): readonly NodeId[] {
  return [...new Set([...a, ...b])].sort((x, y) => x - y);
}
